"""Tests clients that serve requests locally from slices."""

from __future__ import annotations

import asyncio
import inspect
import re
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Optional

import httpx
import pytest
from processes import PATIENCE, answers, free_port, running, start_cluster, wait_until
from test_processes import in_fork

from tollgate import AsyncClient, Client, Refused, calls
from tollgate._slices import Bucket, Slice, Slices
from tollgate.models import AcquireAnswer, LimitDocument, SliceAnswer, SlicesDocument

QUOTA = 2000


def put_limit(client: Client, endpoint: str, ttl: str = "5s", **others: Any) -> None:
    """A limit of which nothing refills during a test."""
    slices = SlicesDocument(max_share=0.1, ttl=ttl)
    figures: dict[str, Any] = {"algorithm": "sliding_window", "rate": QUOTA, "per": "1d", **others}
    client.put_limit(endpoint, match={"endpoint": endpoint}, slices=slices, **figures)


def spent(client: Client, endpoint: str, **labels: str) -> int:
    return QUOTA - client.bucket(endpoint, labels=labels).remaining


def allowed_by_node(client: Client) -> int:
    return int(re.findall(r'^tollgate_requests_total\{outcome="allowed"\} (\d+)', client.metrics(), re.MULTILINE)[0])


def until_sliced(client: Client, endpoint: str, **request: Any) -> int:
    """Asks until the client holds a slice, or fails when the quota is spent. Returns the number of requests."""
    count = 0
    while not client._slices._open:
        assert client.acquire(endpoint, **request)
        count += 1
    return count


def a_slice(requests: int, ttl_ms: int = 200, remaining: int = 100) -> Slice:
    answer = AcquireAnswer(allowed=True, degraded=False, limits=[], remaining=remaining, reset_after_ms=0)
    grant = SliceAnswer(requests=requests, reservation="r", ttl_ms=ttl_ms)
    return Slice({"cost": 2, "costs": {"tokens": 7}}, answer, grant, sent=0.0)


@pytest.mark.parametrize(
    ("times", "remaining", "used"),
    [([0.0, 0.197, 0.199, 9.0], [98, 96, None, None], 2), ([0.0] * 4, [98, 96, 94, None], None), ([], [], 0)],
)
def test_a_slice_is_used_until_it_ends_and_settled_with_what_was_used(
    times: list[float], remaining: list[Optional[int]], used: Optional[int]
) -> None:
    granted = a_slice(3)
    assert [answer.remaining if answer else None for answer in map(granted.take, times)] == remaining
    expected = None if used is None else calls.settle("r", actuals={"requests": 2 * used, "tokens": 7 * used})
    assert granted.end() == expected
    assert granted.take(0.0) is None


def test_what_remains_of_a_large_bucket_is_rounded_down() -> None:
    answers = map(a_slice(4, remaining=4000).take, [0.0] * 5)
    assert [answer.remaining if answer else None for answer in answers] == [3994, 3994, 3994, 3988, None]


def test_slices_are_sized_by_the_request_rate() -> None:
    bucket = Bucket(None, (), 0.0)
    assert not any(bucket.miss(second) for second in range(10)), "rare requests ask for none"
    assert [bucket.miss(10.0) for _ in range(6)] == [0, 0, 0, 5, 0, 0], "one request at a time asks"
    bucket.count = 1000
    assert bucket.miss(10.25) == 1000, "a quarter more than 800 requests in 200 ms"
    bucket.granted(a_slice(1, ttl_ms=0), 0.0)
    assert bucket.miss(10.25) == 500, "a slice that was cut short is not the last"


def test_slices_that_arrive_too_late_are_seldom_asked_for() -> None:
    bucket, asked = Bucket(None, (), 0.0), 0
    for now in (number / 40 for number in range(400)):
        if bucket.miss(now):
            bucket.granted(a_slice(4, ttl_ms=0), now)
            asked += 1
    assert 4 <= asked <= 8


def test_slices_know_every_parameter_of_a_request() -> None:
    assert list(inspect.signature(Slices.take).parameters)[1:] == list(inspect.signature(calls.acquire).parameters)


@pytest.mark.parametrize("slices", [True, False])
def test_a_busy_client_decides_by_itself_and_gives_back_the_rest(client: Client, endpoint: str, slices: bool) -> None:
    put_limit(client, endpoint)
    before = allowed_by_node(client)
    with Client(timeout=PATIENCE, slices=slices) as busy:
        decided = [busy.acquire(endpoint) for _ in range(300)]
    assert all(answer and answer.slice is None and "ratelimit" in answer.headers for answer in decided)
    assert (allowed_by_node(client) - before < 300) == slices
    wait_until("the rest is back", lambda: spent(client, endpoint) == 300)


def test_a_slice_is_settled_at_its_end_although_its_event_loop_is_gone(client: Client, endpoint: str) -> None:
    put_limit(client, endpoint, ttl="500ms", unit="tokens")
    busy, before = AsyncClient(timeout=PATIENCE), allowed_by_node(client)

    async def ask() -> None:
        for _ in range(100):
            assert await busy.acquire(endpoint, costs={"tokens": 3})

    asyncio.run(ask())
    assert allowed_by_node(client) - before < 100
    wait_until("the rest is back", lambda: spent(client, endpoint) == 300)


def test_a_slice_serves_only_the_requests_that_it_was_granted_for(client: Client, endpoint: str) -> None:
    put_limit(client, endpoint, by=["user"])
    until_sliced(client, endpoint, labels={"user": "a"})
    assert client._slices.take(endpoint, labels={"user": "a"})
    others: list[dict[str, Any]] = [
        {"labels": {"user": "b"}},
        {"cost": 2},
        {"cost": 0},
        {"costs": {"tokens": 1}},
        {"prefix": "other"},
        {"limit": LimitDocument(requests_per_minute=1)},
    ]
    for other in others:
        request: dict[str, Any] = {"labels": {"user": "a"}, **other}
        assert client._slices.take(endpoint, **request) is None, other
    with pytest.raises(Refused, match="cost"):
        client.acquire(endpoint, labels={"user": "a"}, cost=[1])  # type: ignore[arg-type]


def test_threads_of_several_clients_admit_exactly_the_limit(client: Client, endpoint: str) -> None:
    put_limit(client, endpoint)

    def drain(busy: Client) -> int:
        return sum(iter(lambda: bool(busy.acquire(endpoint)), False))

    with Client(timeout=PATIENCE) as one, Client(timeout=PATIENCE) as other, ThreadPoolExecutor(8) as threads:
        allowed = sum(threads.map(drain, [one, other] * 4))
    assert QUOTA / 2 < allowed <= QUOTA
    wait_until("the rest is back", lambda: spent(client, endpoint) == allowed)


def test_a_forked_process_neither_uses_nor_settles_the_slice_of_its_parent(client: Client, endpoint: str) -> None:
    put_limit(client, endpoint)
    count = until_sliced(client, endpoint)

    def ask() -> None:
        assert client.acquire(endpoint)
        client.close()

    assert in_fork(ask) == 0
    assert client.acquire(endpoint)
    client.close()
    wait_until("both requests count", lambda: spent(client, endpoint) == count + 2)


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_process_settles_at_its_exit_and_loses_one_slice_if_it_is_killed(
    client: Client, endpoint: str, is_killed: bool
) -> None:
    put_limit(client, endpoint)
    program = f"""
import os, tollgate
client = tollgate.Client(timeout={PATIENCE})
assert all(client.acquire("{endpoint}") for _ in range(100))
if {is_killed}:
    os.kill(os.getpid(), 9)
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (-signal.SIGKILL if is_killed else 0, "")
    assert spent(client, endpoint) in (range(101, 101 + QUOTA // 10) if is_killed else [100])


def test_workers_of_gunicorn_use_slices_and_settle_them_when_they_stop(
    client: Client, endpoint: str, tmp_path: Path
) -> None:
    put_limit(client, endpoint)
    # The master holds a slice when it forks.
    (tmp_path / "shop.py").write_text(f"""
from flask import Flask
from tollgate.flask import RateLimit
app = Flask(__name__)
RateLimit(app, identify=lambda request: {{}}, timeout={PATIENCE}, excluded=["/health"])
for name in ("health", "{endpoint}"):
    app.add_url_rule("/" + name, name, lambda: "ok")
assert all(app.test_client().get("/{endpoint}").status_code == 200 for _ in range(20))
""")
    address, before = f"127.0.0.1:{free_port()}", allowed_by_node(client)
    command = [sys.executable, "-m", "gunicorn", "--preload", "--workers", "2", "--bind", address, "shop:app"]
    with subprocess.Popen(command, cwd=tmp_path) as server, httpx.Client(trust_env=False, timeout=PATIENCE) as http:
        try:
            wait_until("gunicorn answers", lambda: answers(f"http://{address}/health"))
            assert all(http.get(f"http://{address}/{endpoint}").status_code == 200 for _ in range(200))
        finally:
            server.terminate()
    assert allowed_by_node(client) - before < 200
    assert spent(client, endpoint) == 220


def test_a_slice_counts_as_spent_when_its_leader_is_killed(endpoint: str, tmp_path: Path) -> None:
    with running(start_cluster(tmp_path, 3)) as nodes:
        urls = [node.url for node in nodes]
        with Client(urls, timeout=PATIENCE, attempts=10) as busy, Client(urls, fallback="deny") as other:
            put_limit(busy, endpoint, on_unavailable="deny")
            # The second slice is a large one.
            allowed = until_sliced(busy, endpoint) + sum(bool(busy.acquire(endpoint)) for _ in range(20))
            shard = busy.acquire(endpoint, cost=0).limits[0].shard
            nodes[(busy.cluster().shards[shard].leader or 1) - 1].kill()
            while busy._slices.take(endpoint):
                allowed += 1

            def is_decided() -> bool:
                peek = other.acquire(endpoint, cost=0)
                assert peek.degraded or (peek.remaining or 0) <= QUOTA - allowed
                return not peek.degraded

            wait_until("another node leads", is_decided)


def test_a_ban_holds_once_the_slice_has_ended(client: Client, endpoint: str) -> None:
    put_limit(client, endpoint, ttl="200ms")
    until_sliced(client, endpoint)
    client.put_limit(endpoint, match={"endpoint": endpoint}, rate=0, per="1d")
    time.sleep(0.2)
    assert not client.acquire(endpoint)
