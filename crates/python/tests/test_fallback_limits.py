"""The local fallback with sliding windows, guards, resets, and large tables."""

from __future__ import annotations

import contextlib
import sys
from dataclasses import replace
from fnmatch import fnmatchcase
from random import Random
from typing import Any

import pytest
from scene import ACQUIRE, DOWN, QUOTA, decided, impatient, problem, state

from tollgate import TollgateError, calls
from tollgate._limit_index import LimitIndex
from tollgate._local_limits import LocalLimits, Observation
from tollgate._steps import Outcome, Reply
from tollgate.models import LimitDocument

pytestmark = pytest.mark.usefixtures("sole_process")

SLIDING = replace(QUOTA, algorithm="sliding_window")


@pytest.mark.parametrize("seed", range(5))
def test_no_span_of_a_sliding_window_exceeds_the_limit(seed: int) -> None:
    random, local, now = Random(seed), LocalLimits(), 0.0
    spent: list[float] = []
    for _ in range(500):
        now, cost = now + random.expovariate(1 / 80), random.randint(1, 3)
        if local.acquire({"endpoint": "a", "cost": cost, "limit": SLIDING}, now):
            spent += [now] * cost
            assert sum(now - each < 1000 for each in spent) <= 10
        else:
            assert sum(now - each < 1000 * 33 / 32 for each in spent) + cost > 10


def test_reported_and_local_usage_of_a_sliding_window_expire_separately() -> None:
    scene = impatient().learn(SLIDING)
    scene.run(ACQUIRE, decided(state(7)))
    for scene.now, expected in ((290, 7), (330, 3), (1280, 0), (1300, 7)):
        assert scene.admitted() == expected


def test_a_partly_denied_batch_does_not_shorten_a_sliding_window() -> None:
    scene, batch = impatient(), calls.acquire_batch("search", count=20, limits=[SLIDING])
    grant = {"allowed_items": [], "batch_size": 9, "granted": 9, "queue_length": 0, "reason": "rate_limited"}
    scene.run(batch, decided(state(0), retry_after_ms=1000, **grant))
    for scene.now, expected in ((2, 0), (1001, 10)):
        answer = scene.run(batch, DOWN)
        assert (answer.granted, answer.reason) == (expected, "rate_limited")


def test_an_inline_limit_with_match_spans_endpoints() -> None:
    scene, shared = impatient(), replace(QUOTA, match={"endpoint": "*"})
    scene.run(calls.acquire("a", limit=shared), decided(state(4, name="request/quota")))
    assert [scene.admitted(calls.acquire(each, limit=shared)) for each in "bc"] == [4, 0]
    assert scene.admitted(calls.acquire("a", limit=QUOTA)) == 10


@pytest.mark.parametrize("limit", [SLIDING, replace(QUOTA, algorithm="concurrency")])
@pytest.mark.parametrize(("reply", "expected"), [(Reply(200, {}, b'{"buckets":1}'), 10), (DOWN, 10), (problem(403), 0)])
def test_a_reset_clears_the_bucket_unless_it_is_rejected(limit: LimitDocument, reply: Outcome, expected: int) -> None:
    scene, call = impatient(), calls.acquire("a", limit=limit)
    assert scene.admitted(call) == 10
    with contextlib.suppress(TollgateError):
        scene.run(calls.reset("a", limit=limit), reply)
    assert scene.admitted(call) == expected


@pytest.mark.parametrize(("name", "of_other_user"), [("guard/breaker_open", 0), ("guard/penalty", 20)])
def test_a_guard_holds_until_its_end_and_is_not_a_limit(name: str, of_other_user: int) -> None:
    scene, call = impatient(), calls.acquire("a", labels={"user": "1"})
    scene.run(call, decided(state(0, 60_000, name=name, limit=1)))
    assert scene.admitted(call) == 0
    assert scene.admitted(calls.acquire("a", labels={"user": "2"})) == of_other_user
    assert scene.run(calls.acquire("a", labels={"user": "1"}, cost=0), DOWN)
    scene.now = 61
    assert scene.admitted(call) == 20


def test_the_index_finds_exactly_the_matching_limits() -> None:
    random = Random(1)

    def texts(alphabet: str) -> dict[str, Any]:
        labels = random.sample("xy", random.randint(0, 2))
        return {label: "".join(random.choices(alphabet, k=random.randint(0, 4))) for label in labels}

    patterns = {str(number): texts("ab*") for number in range(200)}
    index = LimitIndex(LimitDocument(name=name, match=match) for name, match in patterns.items())
    for labels in (texts("ab") for _ in range(200)):
        assert index.matching({"endpoint": "a", "labels": labels}) == [
            name
            for name, match in patterns.items()
            if all(label in labels and fnmatchcase(labels[label], match[label]) for label in match)
        ]


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/Api/items", ["api"]),
        ("/API/items", ["all", "api"]),
        ("/Api/login", ["all"]),
        ("/Api/Login", ["all", "api"]),
    ],
)
def test_another_case_of_a_path_can_add_a_limit_but_lifts_none(path: str, expected: list[str]) -> None:
    api = LimitDocument(name="api", match={"path": "/Api/*"}, except_={"path": "/Api/login"}, replaces=["all"])
    index = LimitIndex([LimitDocument(name="all"), api])
    assert index.matching({"endpoint": "web", "labels": {"path": path}}) == expected


def test_every_case_of_a_path_has_the_same_bucket() -> None:
    scene = impatient()
    limit: Any = {"rate": "3/hour", "by": "path"}
    requests = [calls.acquire("a", labels={"path": path}, limit=limit) for path in ("/login", "/Login")]
    assert [scene.admitted(request) for request in requests] == [3, 0]


def test_shorthands_of_an_inline_limit_share_its_bucket() -> None:
    scene = impatient()
    limits: list[Any] = [{"rate": "3/hour", "by": "user"}, LimitDocument(rate=5, per="hour", by=["user"])]
    assert [scene.admitted(calls.acquire("a", labels={"user": "1"}, limit=limit)) for limit in limits] == [3, 2]


@pytest.mark.parametrize("change", [{"algorithm": "from_the_future"}, {"per": "1eon"}])
def test_an_unreadable_limit_is_logged_once_and_enforced_from_responses(
    change: dict[str, Any], caplog: pytest.LogCaptureFixture
) -> None:
    limits = [replace(QUOTA, **change), replace(QUOTA, name="other", rate=5, by=["endpoint"])]
    scene = impatient().learn(*limits)
    scene.run(ACQUIRE, decided(state(3)))
    scene.now = 60
    scene.learn(*limits, replace(QUOTA, name="new", prefix="unused"))
    assert [scene.admitted(), scene.admitted(calls.acquire("b"))] == [3, 5]
    assert caplog.text.count("cannot read the limit 'quota'") == 1


def steps_per_decision(size: int) -> int:
    """Counts the interpreter's trace events, with `size` users, limits and permits."""
    local, events = LocalLimits(), []
    permits = LimitDocument(name="permits", algorithm="concurrency", burst_limit=10**6)
    own = [replace(SLIDING, name=f"u{each}", match={"endpoint": "a", "user": str(each)}) for each in range(size)]
    networks = [f"10.{each // 256}.{each % 256}.0/24" for each in range(size)]
    own += [replace(QUOTA, name=f"n{each}", match={"ip": networks[each]}, replaces=["all"]) for each in range(size)]
    own += [replace(QUOTA, name=f"r{each}", match={"endpoint": f"/{each}/{{id}}"}) for each in range(size)]
    own += [replace(QUOTA, name=f"s{each}", match={"user": f"*@{each}.example"}) for each in range(size)]
    local.learn([permits, replace(QUOTA, name="all", match={"ip": networks}, except_={"peer": networks}), *own])
    for user in range(size):
        request = {"endpoint": "a", "labels": {"user": str(user), "ip": networks[user][:-3], "peer": "192.0.2.1"}}
        local.acquire(request, 0)

    def trace(*event: object) -> Any:
        events.append(event[1])
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        local.acquire(request, 1)
        local.observe(Observation(request, [state(5, name="permits")], 2, 3, "r"))
    finally:
        sys.settrace(previous)
    return len(events)


def test_the_work_of_a_decision_does_not_grow_with_the_tables() -> None:
    assert steps_per_decision(2000) < 2 * steps_per_decision(5)


@pytest.mark.parametrize(("bursts", "admitted"), [((None, 4), [0, 1, 1]), ((4, None), [0, 0, 0])])
def test_an_inline_limit_keeps_its_usage_with_and_without_a_burst(bursts: Any, admitted: list[int]) -> None:
    local = LocalLimits()
    before, after = ({"endpoint": "a", "limit": LimitDocument(rate=4, per="4m", burst_limit=each)} for each in bursts)
    assert all(local.acquire(before, 0) for _ in range(4))
    assert [sum(bool(local.acquire(after, now)) for _ in range(4)) for now in (1, 62, 122)] == admitted
