"""A bucket of the local fallback, which can resume from the state that a node reported."""

from __future__ import annotations

import math
from typing import NamedTuple

from tollgate._matching import algorithm_of, period, permit_ttl
from tollgate._window import SLICES, Use, Uses, freed_at, spend, unexpired
from tollgate.models import LimitAnswer, LimitDocument


class Refill(NamedTuple):
    """How a bucket refills: one unit at a time for a token bucket, all at once for a fixed window."""

    #: Units in a full bucket; 0 for a ban.
    capacity: int
    #: Units per refill.
    step: int
    #: Seconds between refills.
    interval: float
    #: True if each unit refills one interval after its own use.
    is_sliding: bool = False

    @classmethod
    def of(cls, limit: LimitDocument) -> Refill:
        """Derives the refill schedule from a limit definition."""
        rate = limit.rate if limit.requests_per_minute is None else limit.requests_per_minute
        if limit.algorithm == "concurrency" and rate is None:
            rate = limit.burst_limit
        if not rate:
            return cls(0, 1, period(limit))
        if limit.algorithm == "concurrency":
            return cls(rate, rate, permit_ttl(limit))
        if (algorithm := algorithm_of(limit)) in ("fixed_window", "sliding_window"):
            return cls(rate, rate, period(limit), is_sliding=algorithm == "sliding_window")
        return cls(limit.burst_limit or rate, 1, period(limit) / rate)

    @classmethod
    def inferred(cls, state: LimitAnswer) -> Refill:
        """Infers the schedule of an unknown limit: all reported usage refills at the reported reset time."""
        wait_ms = max(state.reset_after_ms, state.retry_after_ms or 0, 1)
        return cls(state.limit, max(state.limit - state.remaining, 1), wait_ms / 1000)

    def delay(self, units: int) -> float:
        """Seconds from the next refill to the one that completes this many units."""
        return max(math.ceil(units / self.step) - 1, 0) * self.interval


class Bucket(NamedTuple):
    """Usage of one bucket. The default value is a full bucket."""

    used: int = 0
    #: Time of the next refill; infinite under a ban.
    refills_at: float = -math.inf
    #: Time of the response that the usage is based on.
    observed_at: float = -math.inf
    #: Usage of a sliding window by slice. If empty, all usage expires at `refills_at`.
    uses: Uses = ()

    @classmethod
    def reported(cls, state: LimitAnswer, refill: Refill, cost: int, now: float) -> Bucket:
        """The bucket that a response describes."""
        if state.limit == 0:
            return cls(refill.capacity, math.inf, now)

        cost = max(cost, 1)
        remaining = state.remaining if state.allowed else min(state.remaining, cost - 1)
        used = max(refill.capacity - remaining, 0)
        wait = state.reset_after_ms / 1000 - refill.delay(used)
        if not state.allowed:
            wait = max(wait, (state.retry_after_ms or 0) / 1000 - refill.delay(cost - remaining))
        return cls(used, now + (wait if wait > 0 else refill.interval), now)

    def at(self, refill: Refill, now: float) -> Bucket:
        """The bucket after the refills that are due."""
        if not self.used or now < self.refills_at:
            return self
        if refill.is_sliding:
            return self._with(unexpired(self.uses, now))
        count = 1 + int((now - self.refills_at) / refill.interval)
        used = max(self.used - count * refill.step, 0)
        return Bucket(used, self.refills_at + count * refill.interval, self.observed_at)

    def take(self, refill: Refill, cost: int, now: float) -> Bucket:
        """The bucket after a charge."""
        if not cost:
            return self
        if refill.is_sliding:
            return self._with(spend(self._slices(), Use(now + refill.interval, cost, now * SLICES // refill.interval)))
        return Bucket(self.used + cost, self.refills_at if self.used else now + refill.interval, self.observed_at)

    def wait(self, refill: Refill, units: int, now: float) -> float:
        """Seconds until this many units are available; infinite if they never are."""
        missing = self.used + units - refill.capacity
        if missing <= 0:
            return 0.0
        if units > refill.capacity:
            return math.inf
        if refill.is_sliding:
            return freed_at((use[:2] for use in self._slices()), missing, now) - now
        return self.refills_at - now + refill.delay(missing)

    def exhausted(self, refill: Refill, wait: float, now: float) -> Bucket:
        """The bucket after a denial that reported only the wait for one more request."""
        if refill.is_sliding:
            # Other clients may have spent the remaining units just now.
            return self.take(refill, max(refill.capacity - self.used, 0), now)
        return Bucket(refill.capacity, now + wait)

    def _slices(self) -> Uses:
        return self.uses if self.uses or not self.used else (Use(self.refills_at, self.used, -math.inf),)

    def _with(self, uses: Uses) -> Bucket:
        return Bucket(sum(use.units for use in uses), uses[0].until if uses else -math.inf, self.observed_at, uses)
