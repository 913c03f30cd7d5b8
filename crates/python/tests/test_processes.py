"""Tests clients across forks, threads, signals and multiple event loops."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from types import FrameType
from typing import Callable

import pytest
from bad_servers import never_answers, serving
from processes import Node

from tollgate import AsyncClient, Client, ConnectionFailed


def in_fork(act: Callable[[], object]) -> int:
    """Runs something in a forked process; 0 if it ended well."""
    child = os.fork()
    if child == 0:
        try:
            act()
        except BaseException:  # noqa: BLE001 - a child that went on would run the other tests
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def test_processes_that_were_forked_count_together(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=100, per="1d")
    assert client.acquire(endpoint)

    def take() -> None:
        assert all(client.acquire(endpoint) for _ in range(10))

    assert [in_fork(take) for _ in range(3)] == [0, 0, 0]
    # The parent's connection is as it was.
    assert client.acquire(endpoint, cost=0).remaining == 100 - 1 - 30


def test_a_fork_is_not_held_up_by_locks_of_the_parents_threads(client: Client) -> None:
    client.acquire("users")
    held = threading.Event()
    over = threading.Event()

    def hold() -> None:
        with client._exchange._lock:
            held.set()
            over.wait()

    holder = threading.Thread(target=hold)
    holder.start()
    held.wait()
    try:
        assert in_fork(lambda: client.acquire("users")) == 0
    finally:
        over.set()
        holder.join()


def test_threads_share_a_client(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=50, per="1d")
    with ThreadPoolExecutor(8) as pool:
        answers = list(pool.map(lambda _: bool(client.acquire(endpoint)), range(80)))
    assert answers.count(True) == 50


def test_event_loops_share_a_client_one_after_the_other_and_at_once(node: Node, endpoint: str) -> None:
    client = AsyncClient(node.url)

    async def take(times: int) -> int:
        return sum([bool(await client.acquire(endpoint)) for _ in range(times)])

    assert [asyncio.run(take(3)) for _ in range(3)] == [3, 3, 3]
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda times: asyncio.run(take(times)), [5] * 4)) == [5] * 4


def test_the_blocking_client_works_inside_an_event_loop(client: Client) -> None:
    async def handler() -> bool:
        return bool(client.acquire("users"))

    assert asyncio.run(handler())


def test_a_signal_whose_handler_returns_does_not_disturb_a_call(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=10, per="1s", algorithm="leaky_bucket", burst_limit=1)
    seen: list[int] = []
    before = signal.signal(signal.SIGALRM, lambda number, _: seen.append(number))
    signal.setitimer(signal.ITIMER_REAL, 0.01, 0.01)
    try:
        # The second has to wait for its turn, so signals come while it does.
        assert all(client.acquire(endpoint, wait_ms=10_000) for _ in range(3))
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
    assert seen


def test_a_signal_whose_handler_raises_ends_the_call_and_not_the_client(node: Node) -> None:
    def interrupt(_: int, __: FrameType | None) -> None:
        raise KeyboardInterrupt

    before = signal.signal(signal.SIGALRM, interrupt)
    try:
        with serving(never_answers) as silent, Client([silent, node.url], timeout=60, discover=False) as client:
            signal.setitimer(signal.ITIMER_REAL, 0.1)
            with pytest.raises(KeyboardInterrupt):
                # One of the two nodes is the silent one.
                [client.acquire("users") for _ in range(2)]
            client._exchange._view.observe(silent, ConnectionFailed(""), client._exchange._clock())
            assert client.acquire("users")
    finally:
        signal.signal(signal.SIGALRM, before)


def test_a_client_that_is_not_closed_leaves_no_connections(node: Node) -> None:
    program = f"""
import asyncio
from tollgate import AsyncClient

async def use(times):
    client = AsyncClient("{node.url}")
    for _ in range(times):
        assert await client.acquire("users")

for times in (1, 2, 3):
    asyncio.run(use(times))
"""
    run = subprocess.run([sys.executable, "-W", "default", "-c", program], capture_output=True, text=True, check=False)
    assert (run.returncode, run.stderr) == (0, "")
