"""`memory://` and the `tollgate_clock` fixture: time, queues, threads and bounds."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from flask import Flask
from processes import PATIENCE, free_port

from tollgate import AsyncClient, Client, NotServed, RateLimiter, Refused
from tollgate._memory.registry import registry
from tollgate.flask import RateLimit
from tollgate.models import AcquireRequest, LimitDocument
from tollgate.testing import Clock

#: Created at import time, for an address without a node.
URL = f"http://127.0.0.1:{free_port()}"
CLIENT, ASYNC_CLIENT, APP = Client(URL), AsyncClient(URL), Flask(__name__)
APP.add_url_rule("/", "index", lambda: "")
RateLimit(APP, identify=lambda _: {}, url=URL, limits={"*": 2})

PACED = LimitDocument(rate=1, per="10s")
PERMIT = LimitDocument(algorithm="concurrency", burst_limit=1, ttl="1h")


def admitted(limit: LimitDocument | None = None) -> int:
    return sum(CLIENT.acquire("a", limit=limit).allowed for _ in range(20))


@pytest.mark.parametrize("repetition", range(2))
def test_an_existing_application_starts_each_test_with_full_buckets(tollgate_clock: Clock, repetition: int) -> None:
    for _ in range(1 + repetition):
        tollgate_clock.advance(timedelta(minutes=1))
        assert [APP.test_client().get("/").status_code for _ in range(3)] == [200, 200, 429]


@pytest.mark.parametrize(
    ("algorithm", "expected"),
    [
        ("token_bucket", [3, 1, 1, 1]),
        ("leaky_bucket", [1, 1, 1, 0]),
        ("fixed_window", [3, 3, 0, 0]),
        ("sliding_window", [3, 0, 0, 3]),
        ("concurrency", [3, 0, 0, 3]),
    ],
)
def test_units_return_exactly_on_time(tollgate_clock: Clock, algorithm: Any, expected: list[int]) -> None:
    for seconds, count in zip((0.5, 0.5, 0.5 - 1e-9, 1e-9), expected):
        tollgate_clock.advance(seconds)
        assert admitted(LimitDocument(algorithm=algorithm, rate=3, per="1s")) == count


@pytest.mark.parametrize(("per", "zone", "hours"), [("1d", "Europe/Berlin", 22), ("1w", "utc", 24), ("1mo", "UTC", 24)])
def test_calendar_windows_end_at_midnight(tollgate_clock: Clock, per: str, zone: str, hours: int) -> None:
    tollgate_clock.advance(timedelta(days=90))
    assert tollgate_clock.now.isoformat() == "2024-03-31T00:00:00+00:00"
    limit = LimitDocument(algorithm="fixed_window", rate=1, per=per, calendar=zone)
    assert CLIENT.acquire("a", limit=limit).reset_after_ms == hours * 3_600_000


def test_a_new_rate_applies_from_the_change(tollgate_clock: Clock) -> None:
    CLIENT.put_limit("quota", algorithm="token_bucket", rate=10, per="100s")
    assert admitted() == 10
    tollgate_clock.advance(20)
    CLIENT.put_limit("quota", rate=10, per="10s")
    tollgate_clock.advance(3)
    assert admitted() == 5


def test_refilled_units_are_not_refunded(tollgate_clock: Clock) -> None:
    limit = LimitDocument(rate=10, per="10s")
    first, second = (CLIENT.reserve("a", cost=5, limit=limit).answer.reservation or "" for _ in range(2))
    tollgate_clock.advance(2)
    assert CLIENT.settle(first, actual=0).returned == 3
    tollgate_clock.advance(4)
    assert admitted(limit) == 9
    assert CLIENT.settle(second, actual=0).returned == 1


def test_a_permit_lasts_while_it_is_renewed(tollgate_clock: Clock) -> None:
    reservation = CLIENT.reserve("a", limit=PERMIT)
    for _ in range(3):
        reservation.renew()
        tollgate_clock.advance(3000)
        assert admitted(PERMIT) == 0
    tollgate_clock.advance(600)
    with pytest.raises(Refused, match="expired"):
        reservation.renew()
    assert admitted(PERMIT) == 1


def test_waits_advance_the_clock(tollgate_clock: Clock) -> None:
    assert [CLIENT.acquire("a", limit=PACED, wait_ms=each).allowed for each in (0, 9999, 10_000)] == [True, False, True]
    assert CLIENT.acquire_batch("a", count=5, limits=[PACED], max_wait_ms=25_000).granted == 2
    results = CLIENT.acquire_many([AcquireRequest("a", limit=PACED, wait_ms=20_000)] * 3).results
    assert [result.status for result in results] == [200, 200, 429]
    assert tollgate_clock.elapsed == 50


def test_tasks_pass_in_order_and_a_cancelled_one_leaves_the_queue(tollgate_clock: Clock) -> None:
    async def passes_at() -> float:
        assert await ASYNC_CLIENT.acquire("a", limits=[PACED, replace(PACED, per="7s")], wait_ms=60_000)
        return tollgate_clock.elapsed

    async def main() -> list[float]:
        tasks = [asyncio.create_task(passes_at()) for _ in range(5)]
        await asyncio.sleep(0)
        tasks.pop(1).cancel()
        return await asyncio.gather(*tasks)

    assert asyncio.run(main()) == [0, 10, 20, 30]


def test_concurrent_sleeps_overlap(tollgate_clock: Clock) -> None:
    async def wakes_at(seconds: float) -> float:
        await ASYNC_CLIENT._sleep(seconds)
        return tollgate_clock.elapsed

    async def main() -> list[float]:
        return await asyncio.gather(*map(wakes_at, (300, 100, 200)))

    assert asyncio.run(main()) == [300, 100, 200]


def test_threads_of_several_clients_share_the_limits(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOLLGATE_URL", "memory://")
    holders: list[int] = []

    def work(number: int) -> int:
        client = Client()
        for _ in range(20):
            with client.reserve(endpoint, limit=PERMIT, wait_ms=600_000):
                holders.append(number)
                client._sleep(0.0001)
                assert holders == [number]
                holders.pop()
        return sum(client.acquire(endpoint, limit=LimitDocument(rate=500, per="500d")).allowed for _ in range(100))

    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(work, range(8))) == 500


def test_a_full_table_rejects_new_buckets_and_keeps_all_usage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tollgate._memory.limiter.MAX_BUCKETS", 3)
    with registry.capture() as clock:
        assert all(CLIENT.acquire(each, limit=PACED) for each in "abc")
        with pytest.raises(NotServed, match="maximum of 3 buckets"):
            CLIENT.acquire("d", limit=PACED)
        assert not any(CLIENT.acquire(each, limit=PACED) for each in "abc")
        Clock(clock).advance(10)
        assert all(CLIENT.acquire(each, limit=PACED) for each in "def")


def test_the_breaker_and_the_mode_recover(tollgate_clock: Clock) -> None:
    for is_isolating in [True] * 9 + [False] * 5:
        CLIENT.report(CLIENT.acquire_batch("a", count=1).batch_id or "", 1, 0, failed=1, isolating=is_isolating)
    assert CLIENT.mode().mode == "reduced"
    for seconds, has_failed in ((60, True), (120, False)):
        assert CLIENT.acquire("a").retry_after_ms == 1000 * seconds
        tollgate_clock.advance(seconds)
        assert CLIENT.acquire_batch("a", count=50).granted == 10
        CLIENT.report_outcomes("a", [has_failed])
    tollgate_clock.advance(120)
    assert (CLIENT.mode().mode, CLIENT.acquire_batch("a", count=50).granted) == ("normal", 50)


@pytest.mark.usefixtures("tollgate_clock")
def test_a_legacy_class_needs_no_server(endpoint: str) -> None:
    async def main() -> list[bool]:
        limiter = RateLimiter(requests_per_minute=1, nodes="memory://", fallback_enabled=False)
        return [await limiter.acquire(endpoint) for _ in range(2)]

    assert asyncio.run(main()) == [True, False]


def test_the_optimiser_and_a_forked_child_need_no_server() -> None:
    program = """
import os, tollgate, tollgate.llm

client = tollgate.Client()
client.put_limit("quota", rate=2, per="2d")
assert client.ready() and client.health().status == "ok" and client.acquire("a")
if not os.fork():
    os._exit(sum(client.acquire("a").allowed for _ in range(5)) + 10)
assert os.waitstatus_to_exitcode(os.wait()[1]) == 11

@tollgate.llm.optimize_api_call(func_name="shout")
def shout(text):
    return text.upper()

assert shout("a") == shout("a") == "A"
assert client.bucket("quota", prefix="llm").remaining == 1
"""
    environment = {"TOLLGATE_URL": "memory://", "PYTHONPATH": ":".join(sys.path), "RATE_LIMIT_DELAY": "0"}
    run = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, timeout=PATIENCE
    )
    assert (run.returncode, run.stderr) == (0, "")


def test_mistakes_are_errors(tollgate_clock: Clock) -> None:
    with pytest.raises(Refused, match="GET /v1/queues needs a Tollgate server"):
        CLIENT.queues()
    with pytest.raises(ValueError, match="seconds"):
        tollgate_clock.advance(-1)
    for url in ("memory://other", f"memory://,{URL}"):
        with pytest.raises(ValueError, match="url"):
            Client(url)
