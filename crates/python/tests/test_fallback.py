"""The local fallback resumes from the cluster's responses, with a simulated clock and node."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from scene import ACQUIRE, QUOTA, Scene, decided, impatient, state

from tollgate import _local_limits, calls
from tollgate._acquire import acquire_call
from tollgate._call import Call
from tollgate._local_limits import LocalLimits, Observation
from tollgate._web.responses import denial_of
from tollgate.models import AcquireRequest, LimitAnswer, LimitDocument

pytestmark = pytest.mark.usefixtures("sole_process")


@pytest.mark.parametrize("is_listed_first", [True, False])
@pytest.mark.parametrize(
    ("algorithm", "reported", "expected"),
    [
        ("token_bucket", state(3), [3, 2, 10]),
        ("token_bucket", state(0, 100_000), [0, 2, 10]),
        ("token_bucket", state(0, 3_000_000), [0, 0, 1]),
        ("token_bucket", state(0, None, limit=0), [0, 0, 0]),
        ("fixed_window", state(3), [3, 0, 10]),
        ("sliding_window", state(0, 500_000), [0, 0, 10]),
        ("concurrency", state(0, 500_000), [0, 0, 10]),
    ],
)
def test_the_fallback_resumes_from_the_reported_usage(
    algorithm: Any, reported: LimitAnswer, expected: list[int], is_listed_first: bool
) -> None:
    limit = replace(QUOTA, algorithm=algorithm)
    scene = impatient().learn(limit) if is_listed_first else impatient()
    scene.run(calls.acquire("another"), decided(reported))
    scene.learn(limit)
    for seconds, admitted in zip((0, 200, 3000), expected):
        scene.now = seconds
        assert scene.admitted() == admitted


@pytest.mark.parametrize(("reported", "expected"), [(state(3), 3), (state(0, None, limit=0), 0)])
def test_a_response_holds_without_the_definition_of_its_limit(reported: LimitAnswer, expected: int) -> None:
    scene = impatient()
    scene.run(ACQUIRE, decided(reported))
    assert scene.admitted() == expected


@pytest.mark.parametrize(
    ("call", "fields"),
    [
        (ACQUIRE, {"slice": {"requests": 6, "ttl_ms": 1, "reservation": ""}}),
        (calls.acquire_many([AcquireRequest("search")]), {"results": [{"status": 200, "limits": [state(3)]}]}),
        (
            calls.acquire_batch("search", count=7),
            {"allowed_items": [], "batch_size": 7, "granted": 7, "queue_length": 0},
        ),
    ],
)
def test_slices_and_batches_count_as_usage(call: Call[Any], fields: dict[str, object]) -> None:
    scene = impatient().learn(QUOTA)
    replies = [decided(state(3)), decided(state(9), **fields)]
    scene.run(call, lambda _: replies.pop())
    assert scene.admitted() == 3


def test_a_late_response_refills_nothing() -> None:
    local = LocalLimits()
    local.learn([QUOTA])
    for received, remaining in ((1, 0), (2, 5)):
        local.observe(Observation({"endpoint": "search"}, [state(remaining)], 0, received))
    assert not local.acquire({"endpoint": "search"}, 2)


def test_idle_usage_is_evicted_and_an_active_denial_is_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_local_limits, "MAX_BUCKETS", 4)
    local = LocalLimits()
    local.learn([replace(QUOTA, by=["endpoint"])])
    for number in range(10):
        local.observe(Observation({"endpoint": str(number)}, [state(0)], 0, 0))
        assert not local.acquire({"endpoint": "0"}, 0)
    assert local.acquire({"endpoint": "1"}, 0)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"rate": 12}, 2),
        ({"per": 1000, "algorithm": None, "burst_limit": 10, "shadow": False}, 0),
        ({"algorithm": None}, 0),
        ({"algorithm": "sliding_window"}, 10),
        ({"per": "1d"}, 10),
        ({"name": "other"}, 10),
        ({"algorithm": "fixed_window"}, 10),
    ],
)
def test_inline_limits_share_a_bucket_only_across_rate_and_burst(change: dict[str, Any], expected: int) -> None:
    scene, limit = impatient(), replace(QUOTA, name=None)
    scene.run(calls.acquire("search", limit=limit), decided(state(0, name="request/limit")))
    assert scene.admitted(calls.acquire("search", limit=replace(limit, **change))) == expected


def test_a_middleware_has_its_fallback_with_a_client_that_has_none() -> None:
    assert (
        Scene(None).admitted(acquire_call("search", {}, {"limit": LimitDocument(requests_per_minute=2)}, "local")) == 2
    )


def test_retry_after_is_the_longest_wait_in_the_header() -> None:
    local = LocalLimits()
    rates = {"1m": 2, "1h": 2, "1d": 3}
    local.learn([LimitDocument(name=per, rate=rate, per=per, burst_limit=rate) for per, rate in rates.items()])
    denial = denial_of([local.acquire({"endpoint": "search"}, 0) for _ in range(3)][-1], 0)
    assert denial.headers["ratelimit"] == '"1m";r=0;t=30, "1h";r=0;t=1800, "1d";r=1;t=1800'
    assert denial.headers["retry-after"] == "1800"


def test_the_fallback_continues_each_of_several_inline_limits() -> None:
    hourly, daily = LimitDocument(rate=10, per="1h"), LimitDocument(rate=10, per="1d")
    states = [state(7, name="request/limit"), state(3, name="request/limit")]
    scene, both = impatient().learn(), calls.acquire("search", limits=[daily, hourly])
    scene.run(both, decided(states[1], limits=states))
    assert scene.admitted(both) == 3
    assert scene.admitted(calls.acquire("search", limit=hourly)) == 4
