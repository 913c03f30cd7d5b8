"""Elections, outages and rejections, with a simulated clock and node."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from scene import ACQUIRE, DOWN, QUOTA, Scene, decided, problem, state

from tollgate import ConnectionLost, DeadlineExceeded, Refused, _local_limits, calls
from tollgate._acquire import acquire_call
from tollgate._call import Call, Policy
from tollgate._local_limits import LocalLimits, Observation
from tollgate._steps import Outcome, Reply, Send
from tollgate._web.responses import denial_of
from tollgate.models import AcquireRequest, LimitAnswer, LimitDocument


@pytest.mark.parametrize("fallback", ["local", "allow", "deny"])
@pytest.mark.parametrize("dead", [DOWN, problem(503), Reply(502, {}, b""), DeadlineExceeded("")])
def test_a_request_waits_for_an_election(fallback: Policy, dead: Outcome, caplog: pytest.LogCaptureFixture) -> None:
    scene = Scene(fallback)
    assert not scene.run(ACQUIRE, scene.electing(dead)).degraded
    assert not caplog.records


def test_a_client_without_a_fallback_waits_for_an_election() -> None:
    scene = Scene(None, timeout=5)
    assert scene.run(ACQUIRE, scene.electing(DOWN))


def test_a_node_that_keeps_hanging_is_not_an_outage() -> None:
    scene = Scene()
    while scene.now < 20:
        assert not scene.run(ACQUIRE, scene.electing(DeadlineExceeded(""))).degraded
        scene.now += 0.05


def test_a_request_whose_connection_breaks_is_sent_again() -> None:
    outcomes: list[Outcome] = [decided(state(5)), ConnectionLost("")]
    assert not Scene().run(ACQUIRE, lambda _: outcomes.pop()).degraded


def test_a_short_timeout_admits_nothing_and_leaves_the_breaker_closed_during_an_election() -> None:
    scene = Scene(timeout=0.1, failover=0.1).learn(QUOTA)
    assert scene.admitted(node=problem(503)) == 0
    assert scene.now <= 20 * 0.1
    assert not scene.run(ACQUIRE, decided(state(5))).degraded


@pytest.mark.parametrize("failure", [DOWN, problem(503)])
def test_an_outage_is_logged_when_it_starts_and_ends(failure: Outcome, caplog: pytest.LogCaptureFixture) -> None:
    scene = Scene().learn(QUOTA)
    assert scene.admitted(node=failure) == 10
    scene.now += 60
    assert scene.admitted(node=decided(state(5))) == 20
    assert [message.split()[2] for message in caplog.messages] == ["started", "ended"]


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
    scene = Scene().learn(limit) if is_listed_first else Scene()
    scene.run(calls.acquire("another"), decided(reported))
    scene.learn(limit)
    for seconds, admitted in zip((0, 200, 3000), expected):
        scene.now = seconds
        assert scene.admitted() == admitted


@pytest.mark.parametrize(("reported", "expected"), [(state(3), 3), (state(0, None, limit=0), 0)])
def test_a_response_holds_without_the_definition_of_its_limit(reported: LimitAnswer, expected: int) -> None:
    scene = Scene()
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
    scene = Scene().learn(QUOTA)
    scene.run(call, decided(state(9), **fields))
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
        ({"per": 1000, "algorithm": "token_bucket", "shadow": False}, 0),
        ({"per": "1d"}, 10),
        ({"name": "other"}, 10),
        ({"algorithm": "fixed_window"}, 10),
    ],
)
def test_inline_limits_share_a_bucket_only_across_rate_and_burst(change: dict[str, Any], expected: int) -> None:
    scene, limit = Scene(), replace(QUOTA, name=None)
    scene.run(calls.acquire("search", limit=limit), decided(state(0, name="request/limit")))
    assert scene.admitted(calls.acquire("search", limit=replace(limit, **change))) == expected


@pytest.mark.parametrize("status", [400, 401, 403, 409, 422])
def test_a_rejected_call_of_a_middleware_is_decided_by_the_known_limits(status: int) -> None:
    scene = Scene().learn(QUOTA)
    assert scene.admitted(acquire_call("search", {}, {}, "local"), problem(status)) == 10
    with pytest.raises(Refused):
        scene.run(ACQUIRE, problem(status))


@pytest.mark.parametrize("fallback", ["local", "allow"])
@pytest.mark.parametrize(("configured", "expected"), [(state(9), 2), (state(0, None, limit=0), 0)])
def test_all_limits_hold_when_the_cluster_has_no_capacity_for_an_inline_limit(
    fallback: Policy, configured: LimitAnswer, expected: int, caplog: pytest.LogCaptureFixture
) -> None:
    def node(step: Send) -> Outcome:
        return problem(409) if b'"limit"' in (step.content or b"") else decided(configured)

    scene, call = Scene(fallback), acquire_call("search", {}, {"limit": LimitDocument(requests_per_minute=2)}, fallback)
    assert sum(bool(scene.run(call, node)) for _ in range(20)) == expected
    assert len(caplog.records) <= 3


def test_a_middleware_has_its_fallback_with_a_client_that_has_none() -> None:
    assert (
        Scene(None).admitted(acquire_call("search", {}, {"limit": LimitDocument(requests_per_minute=2)}, "local")) == 2
    )


def test_retry_after_is_the_longest_wait_in_the_header() -> None:
    local = LocalLimits()
    rates = {"1m": 2, "1h": 2, "1d": 3}
    local.learn([LimitDocument(name=per, rate=rate, per=per) for per, rate in rates.items()])
    denial = denial_of([local.acquire({"endpoint": "search"}, 0) for _ in range(3)][-1], 0)
    assert denial.headers["ratelimit"] == '"1m";r=0;t=30, "1h";r=0;t=1800, "1d";r=1;t=1800'
    assert denial.headers["retry-after"] == "1800"


def test_the_fallback_continues_each_of_several_inline_limits() -> None:
    hourly, daily = LimitDocument(rate=10, per="1h"), LimitDocument(rate=10, per="1d")
    states = [state(7, name="request/limit"), state(3, name="request/limit")]
    scene, both = Scene().learn(), calls.acquire("search", limits=[daily, hourly])
    scene.run(both, decided(states[1], limits=states))
    assert scene.admitted(both) == 3
    assert scene.admitted(calls.acquire("search", limit=hourly)) == 4
