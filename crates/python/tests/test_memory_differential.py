"""Sends the same seeded calls to a real node and to `memory://`, and compares every response."""

from __future__ import annotations

import dataclasses
import os
import re
import time
from collections.abc import Iterator
from random import Random
from typing import Any, Callable

import pytest
from processes import PATIENCE, Node, running

from tollgate import Client, Refused, calls
from tollgate._call import Call
from tollgate._local_limits import LocalLimits
from tollgate._memory.buckets import Paced, Permitted, Windowed
from tollgate._memory.clock import SystemClock
from tollgate._memory.node import MemoryNode
from tollgate.models import AcquireRequest, LimitDocument

SEEDS = range(int(os.environ.get("MEMORY_SEEDS", "4")))
#: Limits with their period in hours. No unit refills during a test, and the current fixed window ends in 2069.
SHAPES: list[tuple[dict[str, Any], int]] = [
    ({}, 873_600),
    ({"algorithm": "token_bucket"}, 24_000),
    ({"burst_limit": 7}, 24_000),
    ({"algorithm": "leaky_bucket"}, 24_000),
    ({"algorithm": "sliding_window"}, 873_600),
    ({"algorithm": "fixed_window"}, 876_000),
    ({"algorithm": "concurrency", "ttl": None}, 24),
]
#: Fields that depend on the node's layout, its wording or its learned batch size.
IGNORED = {"shard", "detail", "title", "batch_size", "batch_size_reason", "concurrency", "history", "since_ms"}
#: Seconds in headers.
SECONDS = re.compile(r"(?<=;t=)\d+|^\d+$")


class Pair:
    """A real node and an in-process one."""

    def __init__(self, client: Client) -> None:
        self._sides: list[Callable[[Call[Any]], Any]] = [client.send, MemoryNode(SystemClock()).send]
        self._started = time.monotonic()

    def send(self, *each: Call[Any]) -> list[Any]:
        """Sends one call to both, or one to each, and returns the equal responses."""
        answers = [outcome(send, call) for send, call in zip(self._sides, each * 2)]
        assert self._agree("", *answers), f"responses differ: {each[0]}\nnode:   {answers[0]}\nmemory: {answers[1]}"
        return answers

    def _agree(self, name: str, real: Any, ours: Any) -> bool:
        if name in IGNORED or real is None or ours is None:
            return name in IGNORED or real is ours
        if isinstance(real, dict):
            return real.keys() == ours.keys() and all(self._agree(key, real[key], ours[key]) for key in real)
        if isinstance(real, list):
            return len(real) == len(ours) and all(self._agree(name, *pair) for pair in zip(real, ours))
        if name in ("ratelimit", "retry-after"):
            waits = [[1000 * int(each) for each in SECONDS.findall(text)] for text in (real, ours)]
            return SECONDS.sub("", real) == SECONDS.sub("", ours) and self._agree("retry_after_ms", *waits)
        if name.endswith(("_after_ms", "_until_ms")):
            # The two decide at different instants, and a lower rate multiplies that difference.
            return bool(abs(real - ours) <= 1000 + 100_000 * (time.monotonic() - self._started))
        return name in ("reservation", "batch_id") or bool(real == ours)


def outcome(send: Callable[[Call[Any]], Any], call: Call[Any]) -> dict[str, Any]:
    try:
        answer = send(call)
    except Refused as error:
        return {"status": error.status, "field": error.field, "detail": str(error)}
    return {"value": answer} if answer is None or answer is True else dataclasses.asdict(answer)


class History:
    """Random calls on a few limits, users and endpoints."""

    def __init__(self, pair: Pair, seed: int, prefix: str) -> None:
        self.pair, self.random, self.prefix = pair, Random(seed), prefix
        # Periods differ, because timing would decide which of two equal waits is the longest.
        self.extra_hours = iter(range(1, 100, 6))
        self.inline: list[dict[str, Any]] = [
            self.fields() | self.some(match={"endpoint": "*"}) | {"name": f"n{each}"} for each in range(6)
        ]
        self.configured = {f"{prefix}-{each}": self.fields() for each in range(3)}
        self.reservations: list[list[str]] = []
        self.batches: list[list[str]] = []

    def run(self) -> None:
        steps = [self.acquire] * 4 + [self.settle, self.settle, self.many, self.batch, self.report, self.manage]
        for _ in range(200):
            self.random.choice(steps)()

    def some(self, **options: Any) -> dict[str, Any]:
        return {name: value for name, value in options.items() if self.random.random() < 0.25}

    def fields(self) -> dict[str, Any]:
        by = self.random.choice([["user"], ["ip/64"], ["user", "endpoint"]])
        options = self.some(by=by, unit="tokens", shadow=True, max_debt=2, ttl="2h")
        shape, hours = self.random.choice(SHAPES)
        return {**options, **shape, "per": f"{hours + next(self.extra_hours)}h", "rate": self.random.randint(4, 12)}

    def request(self) -> dict[str, Any]:
        choice = self.random.choice
        limits = self.random.sample(self.inline, self.random.randint(0, 2))
        return {
            "endpoint": choice(["a/x", "a/y", "b"]),
            "prefix": self.prefix,
            "labels": {"user": choice([1, "1", "2"]), **self.some(ip=choice(["2001:DB8::1", "2001:db8::2"]))},
            "limits": [LimitDocument(**each) for each in sorted(limits, key=lambda each: each["name"])],
            **self.some(costs={"tokens": choice([0, 2, 5])}),
        }

    def acquire(self) -> None:
        request = self.request() | self.some(cost=self.random.choice([0, 2, 3, 9]))
        reserve = calls.reserve(**request, **self.some(ttl_ms=3_600_000))
        answers = self.pair.send(self.random.choice([calls.acquire(**request), reserve]))
        if answers[0].get("reservation"):
            self.reservations.append([answer["reservation"] for answer in answers])

    def settle(self) -> None:
        if self.reservations:
            names = self.reservations.pop(self.random.randrange(len(self.reservations)))
            actuals = {"requests": self.random.choice([0, 0, 1, 2, 5]), **self.some(tokens=3)}
            self.pair.send(*map(calls.renew, names))
            for _ in range(2):
                self.pair.send(*(calls.settle(name, actuals=actuals) for name in names))

    def many(self) -> None:
        # A node decides the entries concurrently, so they must not share buckets.
        requests = [self.request(), self.request() | {"prefix": f"{self.prefix}-b"}, {"endpoint": "?"}]
        self.pair.send(calls.acquire_many([AcquireRequest(**request) for request in requests]))

    def batch(self) -> None:
        options = self.some(item_costs=[1, 9, 2, 1], keys=["k", "l", "k", "m"])
        answers = self.pair.send(calls.acquire_batch(**self.request(), items=["w", "x", "y", "z"], **options))
        if answers[0].get("batch_id"):
            self.batches.append([answer["batch_id"] for answer in answers])

    def report(self) -> None:
        if self.batches:
            succeeded = self.random.choice([1, 2, 4])
            self.pair.send(*(calls.report(name, 5, succeeded) for name in self.batches[-1]))

    def manage(self) -> None:
        name, fields = self.random.choice(list(self.configured.items()))
        changed = fields | self.some(rate=self.random.choice([0, 6, 20]))
        put = calls.put_limit(name, prefix=self.prefix, match={"endpoint": ["a/*"]}, **changed)
        bucket: dict[str, Any] = {"prefix": self.prefix, "labels": self.some(user=1)}
        changes: list[Call[Any]] = [put, put, put, calls.delete_limit(name), calls.reset_bucket(name, **bucket)]
        self.pair.send(self.random.choice(changes))
        self.pair.send(calls.bucket(name, **bucket))
        self.pair.send(calls.limit(name))
        self.pair.send(calls.reset(**self.request()))


@pytest.fixture(scope="module")
def own_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node with no limits from other tests, whose mode may change."""
    with running([Node(tmp_path_factory.mktemp("differential"))]) as (started,):
        yield started


@pytest.fixture
def pair(own_node: Node) -> Iterator[Pair]:
    with Client(own_node.url, timeout=PATIENCE, slices=False) as client:
        yield Pair(client)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_history_gives_the_same_responses(pair: Pair, seed: int, endpoint: str) -> None:
    History(pair, seed, endpoint).run()


def test_the_comparison_finds_a_planted_bug(pair: Pair, endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for kind in (Paced, Windowed, Permitted):
        monkeypatch.setattr(kind, "refund", lambda _self, _receipt, units, _now: units)
    with pytest.raises(AssertionError, match="responses differ"):
        History(pair, 0, endpoint).run()


def test_the_tiers_are_the_same(pair: Pair) -> None:
    for tier in ("basic", "pro", "enterprise", "none"):
        pair.send(calls.limit(tier))
        pair.send(calls.acquire("search", labels={"tier": tier, "user": "1"}, cost=0))


def test_the_same_spellings_share_a_bucket(pair: Pair, endpoint: str) -> None:
    changes: list[dict[str, Any]] = [
        *({}, {"name": "limit"}, {"per": "2400h"}, {"ttl": "10m"}, {"ttl": "9m"}, {"adaptive": True}, {"rate": 30}),
        *({"unit": "requests"}, {"by": ["user"]}, {"match": {}}, {"max_debt": 0}, {"on_unavailable": "deny"}),
        *({"on_unavailable": "error"}, {"on_unavailable": "local"}),
        *({"match": {"endpoint": "*"}}, {"match": {"endpoint": ["*"]}}, {"burst_limit": 50}),
        *({}, {"algorithm": "sliding_window"}, {"algorithm": "token_bucket"}, {}),
    ]
    for change in changes:
        limit = dataclasses.replace(LimitDocument(rate=20, per="100d"), **change)
        for labels in ({"user": "1"}, {"user": "1", "endpoint": endpoint}):
            pair.send(calls.acquire(endpoint, labels=labels, limit=limit))


@pytest.mark.parametrize("shadow", [False, True])
@pytest.mark.parametrize(
    "shape", [{"per": "1d"}, {"per": "1d", "algorithm": "token_bucket"}, {"ttl": "1d", "algorithm": "concurrency"}]
)
def test_a_lockout_gives_the_same_denials(pair: Pair, endpoint: str, shape: dict[str, Any], shadow: bool) -> None:
    fields: dict[str, Any] = {"rate": 3, "lockout": ["720h", "1h"], "shadow": shadow, **shape}
    pair.send(calls.put_limit(endpoint, match={"endpoint": endpoint}, **fields))
    for cost in (2, 9, 0, 2, 1, 0):
        pair.send(calls.acquire(endpoint, cost=cost))
        pair.send(calls.bucket(endpoint))
    edits: list[dict[str, Any]] = [{}, {"lockout": []}, {"lockout": "1h"}]
    for edit in edits:
        pair.send(calls.put_limit(endpoint, rate=9, **shape, **edit))
        pair.send(calls.acquire(endpoint))
    pair.send(calls.reset_bucket(endpoint))
    pair.send(calls.acquire(endpoint))

    inline, other = LimitDocument(**fields), f"{endpoint}-inline"
    for change in ({}, {}, {"rate": 9}, {"lockout": None}, {"lockout": ["1h"]}):
        pair.send(calls.acquire(other, cost=2, wait_ms=10, limit=dataclasses.replace(inline, **change)))
    pair.send(calls.reset(other, limit=inline))
    pair.send(calls.acquire_batch(other, count=5, limit=inline))
    pair.send(calls.acquire(other, cost=0, limit=inline))
    assert (
        pair.send(calls.acquire(other, limits=[inline, dataclasses.replace(inline, lockout=None)]))[0]["status"] == 400
    )


def test_modes_scale_adaptive_limits_and_shed_priorities(pair: Pair, endpoint: str) -> None:
    pair.send(calls.put_limit(endpoint, match={"endpoint": endpoint}, rate=40, per="100d", adaptive=True))
    inline = LimitDocument(rate=50, per="100d", algorithm="sliding_window", adaptive=True)
    for mode in ("reduced", "emergency", "normal"):
        pair.send(calls.set_mode(mode))
        pair.send(calls.acquire(endpoint, limit=inline))
        pair.send(calls.acquire(endpoint, cost=30))
        pair.send(calls.acquire_batch(endpoint, count=2, priority=3))


def test_an_open_breaker_gives_the_same_denials(pair: Pair, endpoint: str) -> None:
    for failed in ([True] * 4 + [False], [True] * 4, [True]):
        pair.send(calls.report_outcomes(endpoint, failed))
        pair.send(calls.acquire(endpoint, cost=0))
        pair.send(calls.acquire_batch(endpoint, count=2))
        real, _ = pair.send(calls.reserve(endpoint))
    assert not real["allowed"]


def test_invalid_calls_name_the_same_field(pair: Pair) -> None:
    good = {"rate": 1, "per": "1s"}
    invalid: dict[str, list[Any]] = {
        "endpoint": ["", "a b", 7],
        "prefix": ["-", 1],
        "labels": [{"a b": "c"}, {"a": "\n"}, {"a": "é" * 129}, {"a": None}, {"a": 1.5}, {"endpoint": "b"}],
        "cost": [-1, 1.5, "1", True],
        "costs": [{"": 1}, {"tokens": -1}, {f"u{each}": 1 for each in range(17)}],
        "wait_ms": [600_001],
        "ttl_ms": [999],
        "limit": [{"rate": 1}, {"rate": 1, "per": "fortnight"}, good | {"prefix": "a"}, good | {"brust": 1}, "5/m"],
        "limits": [
            [good | {"except": {"a": "b"}}],
            [good | {"replaces": "basic"}],
            [good, good],
            [good] * 17,
            [good, {}],
        ],
    }
    of_batches: dict[str, Any] = {"count": 0, "items": [1], "item_costs": [1], "keys": [], "tile": 0, "priority": 6}
    rejected: list[Call[Any]] = [
        *(calls.reserve(**{"endpoint": "a", field: value}) for field, values in invalid.items() for value in values),
        *(calls.acquire_batch("a", **{"count": 2, field: value}) for field, value in of_batches.items()),
        *(calls.settle("x"), calls.settle("x", actual=1), calls.renew("x"), calls.report("x", 1, 1)),
        *(calls.report("x", -1, 1), calls.report_outcomes("a", []), calls.put_limit("a b", rate=0)),
    ]
    for call in rejected:
        assert pair.send(call)[0]["status"] in (400, 404)


#: For each label: patterns, and values of requests.
CONDITIONS = {
    "endpoint": (
        ["/", "/a", "a", "/a/*", "*/b", "/a/{id}", "a/<int:id>/", "/a/:id", "/a/[...id]", "^a/(?P<id>[0-9]+)/$"],
        ["/", "a", "/a", "//a", "a/b", "/b", "a/_id", "/a/_id", "a/_id/"],
    ),
    "ip": (
        [
            "10.0.0.9/24",
            "10.0.0.0/8",
            "0.0.0.0/0",
            "::ffff:10.0.1.0/120",
            "2001:DB8::/32",
            "::/0",
            "2001:DB8::1",
            "10.*",
        ],
        [
            "10.0.0.1",
            "10.0.1.1",
            "11.0.0.1",
            "::ffff:10.0.0.1",
            "[2001:db8:0::1]",
            "[::1",
            "::1%eth0",
            "010.0.0.1",
            "no",
        ],
    ),
    "peer": (["10.0.0.0/8", "[2001:db8::]/32", "a*"], ["10.0.0.1", "10.0.0.0/8", "2001:DB8::1", "ab"]),
}


def random_conditions(random: Random) -> dict[str, list[str]]:
    labels = random.sample(list(CONDITIONS), random.choice([1, 1, 2]))
    return {label: random.sample(CONDITIONS[label][0], random.randint(1, 2)) for label in labels}


@pytest.mark.parametrize("seed", SEEDS)
def test_the_same_limits_apply_in_memory_and_in_the_fallback(
    pair: Pair, own_node: Node, seed: int, endpoint: str
) -> None:
    random, names = Random(seed), [f"{endpoint}-{each}" for each in range(12)]
    for _ in range(60):
        options: dict[str, Any] = {
            "except_": random.choice([random_conditions(random), [random_conditions(random) for _ in range(2)]]),
            "shadow": True,
            "unit": "tokens",
            "by": "ip",
        }
        fields = {name: value for name, value in options.items() if random.random() < 0.25}
        fields |= random.choice([{}, {"replaces": random.choice(names)}, {"replaces": random.sample(names, 2)}])
        scope: dict[str, Any] = {"prefix": endpoint, "match": random_conditions(random)}
        name = random.choice(names)
        if "status" not in pair.send(calls.put_limit(name, rate="9000 per 50 years", **scope, **fields))[0]:
            # Without a scope, a limit keeps that of its previous definition.
            edits: list[dict[str, Any]] = [{}, {"except_": {}}, {"replaces": []}, {"except_": {"peer": "ab"}}]
            pair.send(calls.put_limit(name, rate="8000/50y", **random.choice(edits)))
            pair.send(random.choice([calls.limit(name)] * 9 + [calls.delete_limit(name)]))

    fallback = LocalLimits()
    with Client(own_node.url, timeout=PATIENCE) as client:
        fallback.learn(client.limits().limits)
    for _ in range(200):
        labels = {label: random.choice(CONDITIONS[label][1]) for label in ("ip", "peer") if random.random() < 0.8}
        request: dict[str, Any] = {"prefix": endpoint, "labels": labels, "costs": {"tokens": 1}}
        request["endpoint"] = random.choice(CONDITIONS["endpoint"][1])
        real, _ = pair.send(calls.acquire(**request))
        enforced = [limit["name"] for limit in real["limits"] if not limit["shadow"]]
        assert [limit.name for limit in fallback.acquire(request, 0).limits] == enforced, request


@pytest.mark.parametrize(
    "stored",
    [
        {"rate": "9/s"},
        {"rate": "9/s", "burst_limit": 3},
        {"rate": "9/hour", "algorithm": "token_bucket"},
        {"rate": "9/hour", "unit": "tokens", "shadow": True, "ttl": "2h"},
        {"rate": "9/hour", "burst_limit": 3},
        {"rate": "9/day", "algorithm": "fixed_window", "calendar": "utc"},
    ],
)
def test_an_edit_keeps_the_same_fields(pair: Pair, endpoint: str, stored: dict[str, Any]) -> None:
    edits: list[dict[str, Any]] = [{}, {"burst_limit": 5}, {"algorithm": "sliding_window"}, {"rate": "0/day"}]
    for edit in edits:
        pair.send(calls.put_limit(endpoint, prefix=endpoint, **stored))
        pair.send(calls.put_limit(endpoint, **{"rate": "20/day", **edit}))


WINDOW: dict[str, Any] = {"rate": 20, "per": "1000d"}
BUCKET: dict[str, Any] = {**WINDOW, "burst_limit": 20}


@pytest.mark.parametrize("is_inline", [False, True])
@pytest.mark.parametrize(
    "versions", [[WINDOW, BUCKET], [BUCKET, WINDOW], [BUCKET, WINDOW, BUCKET], [BUCKET, {**WINDOW, "rate": 0}, WINDOW]]
)
def test_a_conversion_keeps_the_same_usage_and_refunds(
    pair: Pair, endpoint: str, versions: list[dict[str, Any]], is_inline: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A node counts converted usage until the end of its slice of the window, which is up to 3% longer.
    monkeypatch.setitem(globals(), "IGNORED", {*IGNORED, "reset_after_ms", "ratelimit"})
    reservations = []
    for fields in versions:
        if not is_inline:
            pair.send(calls.put_limit(endpoint, match={"endpoint": endpoint}, **fields))
        limit = LimitDocument(**fields) if is_inline else None
        pair.send(calls.acquire(endpoint, limit=limit))
        for cost in (2, 3):
            answers = pair.send(calls.reserve(endpoint, cost=cost, limit=limit))
            reservations += [[answer["reservation"] for answer in answers]] if answers[0]["allowed"] else []
    for names in reservations:
        pair.send(*(calls.settle(name, actual=1) for name in names))
        pair.send(calls.acquire(endpoint, cost=0, limit=limit))


def test_the_same_inline_limits_are_duplicates(pair: Pair, endpoint: str) -> None:
    for other, status in ((BUCKET, 400), ({**WINDOW, "algorithm": "sliding_window"}, None)):
        real, _ = pair.send(calls.acquire(endpoint, limits=[LimitDocument(**WINDOW), LimitDocument(**other)]))
        assert real.get("status") == status


def test_shorthands_give_the_same_limits(pair: Pair, endpoint: str) -> None:
    rates = ["100/min", "5/Minute", "10/s", "10r/s", "100 per 15 minutes", "100/15m", "7 requests per month", "0/day"]
    written: list[dict[str, Any]] = [{"rate": rate} for rate in rates]
    written += [{"rate": 3, "per": "2 weeks"}, {"rate": "3/month", "algorithm": "fixed_window", "calendar": "utc"}]
    for number, fields in enumerate(written):
        real, _ = pair.send(calls.put_limit(f"{endpoint}-{number}", prefix="unused", by="user", **fields))
        assert real["by"] == ["user"]
    assert pair.send(calls.put_limit(f"{endpoint}-0", replace=True, rate="1/s", unit="unused"))[0]["by"] is None

    inline: list[Any] = [{"rate": "5/year", "by": "user"}, {"rate": 5, "per": "360d", "by": ["user"]}]
    answers = [pair.send(calls.acquire(endpoint, labels={"user": "1"}, limit=limit))[0] for limit in inline]
    assert [answer["remaining"] for answer in answers] == [4, 3]
