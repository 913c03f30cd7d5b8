"""Seeded histories of decisions, settlements and outages, checked against an independent model of the limits."""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from random import Random

import pytest
from scene import DOWN, SETTLED, decided, impatient

from tollgate import calls
from tollgate._ledger import Ledger
from tollgate._local_bucket import Bucket
from tollgate._local_limits import LocalLimits
from tollgate._steps import Outcome
from tollgate.models import LimitAnswer, LimitDocument

pytestmark = pytest.mark.usefixtures("sole_process")

SEEDS = range(40)
CAPACITY = 10
#: Seconds in which a bucket refills, a window ends, and a permit expires.
PERIOD = 200
#: Limits by name, which is also their endpoint.
LIMITS = {
    "bucket": LimitDocument(algorithm="token_bucket", rate=CAPACITY, per=f"{PERIOD}s"),
    "window": LimitDocument(algorithm="fixed_window", rate=CAPACITY, per=f"{PERIOD}s"),
    "permits": LimitDocument(algorithm="concurrency", burst_limit=CAPACITY, ttl=f"{PERIOD}s"),
    "deny": LimitDocument(rate=CAPACITY, per=f"{PERIOD}s", on_unavailable="deny"),
}


@dataclass
class Allowance:
    """The oracle for one bucket: the last known remaining units, less later usage, plus refill."""

    name: str
    user: str
    remaining: float = CAPACITY
    known_at: float = 0
    #: Units and expiry of each permit, by reservation. The key `others` stands for other clients.
    permits: dict[str, tuple[int, float]] = field(default_factory=dict)

    def left(self, now: float) -> float:
        if self.name == "permits":
            return CAPACITY - sum(units for units, expires in self.permits.values() if now < expires)
        periods = (now - self.known_at) / PERIOD
        return self.remaining + CAPACITY * (math.floor(periods) if self.name == "window" else periods)


class History:
    """One client, and a cluster in which other clients use arbitrary parts of each bucket."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        limits = [replace(each, name=name, match={"endpoint": name}, by=["user"]) for name, each in LIMITS.items()]
        self.scene = impatient().learn(*limits)
        self.buckets = [Allowance(name, user) for name in LIMITS for user in "ab"]
        self.unsettled: list[tuple[str, Allowance, int]] = []
        self.is_down = False
        self.admitted_locally = 0

    def run(self) -> int:
        for step in range(300):
            self.scene.now += self.random.expovariate(0.5)
            self.is_down ^= self.random.random() < 0.03
            # This cluster reports arbitrary usage, so a charge would make no difference.
            self.scene.exchange._decider.repayment.accounts.clear()
            if self.unsettled and self.random.random() < 0.2:
                self.settle(*self.unsettled.pop(self.random.randrange(len(self.unsettled))))
            else:
                self.decide(f"node-{step}", self.random.choice(self.buckets), self.random.randint(1, 4))
        return self.admitted_locally

    def decide(self, reservation: str, bucket: Allowance, cost: int) -> None:
        call = calls.reserve(bucket.name, labels={"user": bucket.user}, cost=cost, ttl_ms=10**7)
        answer = self.scene.run(call, DOWN if self.is_down else lambda _: self.respond(reservation, bucket, cost))
        if answer and answer.degraded:
            assert bucket.name != "deny", "admitted despite `deny`"
            assert cost <= bucket.left(self.scene.now) + 1e-6, f"over-admitted: {bucket}"
            bucket.remaining -= cost
            self.admitted_locally += 1
        if answer.reservation:
            bucket.permits[answer.reservation] = cost, self.scene.now + PERIOD
            self.unsettled.append((answer.reservation, bucket, cost))

    def respond(self, reservation: str, bucket: Allowance, cost: int) -> Outcome:
        now, free = self.scene.now, CAPACITY
        if bucket.name == "permits":
            free -= sum(units for name, (units, end) in bucket.permits.items() if name.startswith("node") and now < end)
        available = self.random.randint(0, free)
        is_allowed = cost <= available
        remaining = available - cost * is_allowed
        bucket.remaining, bucket.known_at = remaining, now
        bucket.permits["others"] = free - available, now + PERIOD

        def wait_ms(units: int) -> int:
            return 1000 * PERIOD * (units - remaining if bucket.name == "bucket" else CAPACITY) // CAPACITY

        retry_ms = 0 if is_allowed else wait_ms(cost)
        state = LimitAnswer(is_allowed, CAPACITY, bucket.name, remaining, wait_ms(CAPACITY), 0, retry_ms)
        return decided(state, reservation=reservation, ttl_ms=10**7) if is_allowed else decided(state)

    def settle(self, reservation: str, bucket: Allowance, cost: int) -> None:
        actual = self.random.randint(0, CAPACITY)
        self.scene.settle(reservation, actual, DOWN if self.is_down else SETTLED)
        bucket.remaining -= max(actual - cost, 0)
        del bucket.permits[reservation]


@pytest.mark.parametrize("seed", SEEDS)
def test_the_fallback_admits_at_most_the_last_known_remaining_plus_refill(seed: int) -> None:
    assert History(seed).run() > 0


@pytest.mark.parametrize(
    ("owner", "method", "result"),
    [
        pytest.param(Bucket, "reported", Bucket(), id="starts from full buckets"),
        pytest.param(LocalLimits, "charge", {}, id="ignores debt"),
        pytest.param(Ledger, "permits", [], id="ignores permits"),
    ],
)
def test_the_oracle_finds_a_planted_bug(
    owner: type, method: str, result: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, method, lambda *_: result)
    with pytest.raises(AssertionError, match="over-admitted"):
        sum(History(seed).run() for seed in SEEDS)
