"""The usage of one bucket under each algorithm. The results equal those of the crate `limiter`."""

from __future__ import annotations

import abc
import itertools
from dataclasses import dataclass
from typing import NamedTuple, Optional

from tollgate._memory.rule import Rule
from tollgate._permits import Permit, Permits
from tollgate._window import Uses, freed_at, spend, unexpired

#: Fractions per unit in a paced bucket. A nanosecond refills at least one, even at one unit in 100 years.
FRACTIONS = 2**64
#: Refunds that a paced bucket tracks. Beyond it, the oldest two are merged, which can only lower later refunds.
MAX_REFUNDS = 32


class Status(NamedTuple):
    """The state of a bucket in a response."""

    limit: int
    remaining: int
    #: Time until the request fits: 0 if it does, None if it never will.
    wait: Optional[int]
    #: Time until the bucket is full.
    reset: int


@dataclass
class Conversion:
    """The move of a bucket's usage between a paced algorithm and a window."""

    successor: Bucket
    at: int
    #: The successor's receipt for the whole usage, and the units of it that no refund has claimed.
    receipt: int
    unclaimed: int


class Bucket(abc.ABC):
    """Usage under a rule. A new bucket is full."""

    __slots__ = ("_conversion", "rule")

    def __init__(self, rule: Rule) -> None:
        self.rule = rule
        self._conversion: Optional[Conversion] = None

    @abc.abstractmethod
    def status(self, units: int, ahead: int, now: int) -> Status:
        """The state for a request of `units`, behind queued requests of `ahead` units."""

    @abc.abstractmethod
    def take(self, units: int, now: int) -> int:
        """Charges units, even beyond the capacity. Returns a receipt for `refund`."""

    @abc.abstractmethod
    def refund(self, receipt: int, units: int, now: int) -> int:
        """Refunds up to `units` that have not refilled yet, and returns their number."""

    def adopt(self, rule: Rule, _now: int, /) -> None:
        """Switches to another rule for the same kind of bucket, preserving the usage."""
        self.rule = rule

    def converted(self, rule: Rule, now: int) -> Bucket:
        """Returns a bucket of another kind, in which the units that still count are spent at `now`."""
        successor, used = bucket_type(rule)(rule), self.used(now)
        self._conversion = Conversion(successor, now, successor.take(used, now) if used else 0, used)
        return successor

    def latest(self) -> Bucket:
        """The bucket that has this one's usage after all conversions."""
        return self._conversion.successor.latest() if self._conversion else self

    def refund_latest(self, receipt: int, units: int, now: int) -> int:
        """Like `refund`, for the units that still counted at each conversion."""
        if (conversion := self._conversion) is None:
            return self.refund(receipt, units, now)
        units = self.refund(receipt, units, conversion.at)
        conversion.unclaimed -= units
        # As on a node, the units count as the first to refill.
        receipt = conversion.successor._receipt_before(conversion.receipt, conversion.unclaimed)
        return units and conversion.successor.refund_latest(receipt, units, now)

    def _receipt_before(self, receipt: int, _units: int, /) -> int:
        """The receipt for a charge without its last units."""
        return receipt

    @abc.abstractmethod
    def used(self, now: int) -> int:
        """The units that count, including debt, rounded up."""

    def is_idle(self, now: int) -> bool:
        """True if the bucket is full."""
        return not self.status(0, 0, now).reset


def bucket_type(rule: Rule) -> type[Bucket]:
    """The kind of bucket that an algorithm uses."""
    return Paced if rule.is_paced else Permitted if rule.is_of_permits else Windowed


class Paced(Bucket):
    """A token bucket or leaky bucket: GCRA on an axis of units, so that a change of rate moves no receipt."""

    __slots__ = ("_refilled_before", "_refunds", "_since", "_taken")

    def __init__(self, rule: Rule) -> None:
        super().__init__(rule)
        self._taken = 0
        #: Start of the uninterrupted refill, and the fractions that had refilled by then.
        self._since = self._refilled_before = 0
        #: Receipts and refunded fractions. A refund moves all later units down the axis.
        self._refunds: tuple[tuple[int, int], ...] = ()

    def status(self, units: int, ahead: int, now: int) -> Status:
        capacity, used = self.rule.capacity, self._taken - self._refilled(now)
        reset = self._time_to(self._taken + ahead * FRACTIONS, now)
        if self.rule.algorithm == "leaky_bucket":
            return Status(capacity, 0 if reset else capacity, reset, reset)
        wait = self._time_to(self._taken + (ahead + units - capacity) * FRACTIONS, now)
        remaining = (capacity * FRACTIONS - used) // FRACTIONS - ahead
        return Status(capacity, max(remaining, 0), max(wait, min(ahead, 1)), reset)

    def take(self, units: int, now: int) -> int:
        self._refilled(now)
        self._taken += units * FRACTIONS
        return self._taken + sum(back for _, back in self._refunds)

    def refund(self, receipt: int, units: int, now: int) -> int:
        end = receipt - sum(back for other, back in self._refunds if other < receipt)
        back = min(units * FRACTIONS, end - self._refilled(now))
        if back <= 0:
            return 0
        self._taken -= back
        refunds = sorted([*self._refunds, (receipt, back)])
        if len(refunds) > MAX_REFUNDS:
            refunds[:2] = [(refunds[0][0], refunds[0][1] + refunds[1][1])]
        self._refunds = tuple(refunds)
        return (back + FRACTIONS // 2 - 1) // FRACTIONS

    def adopt(self, rule: Rule, now: int, /) -> None:
        if (rule.rate, rule.period) != (self.rule.rate, self.rule.period):
            self._refilled_before, self._since = self._refilled(now), now
        self.rule = rule

    def _receipt_before(self, receipt: int, units: int, /) -> int:
        return receipt - units * FRACTIONS

    def used(self, now: int) -> int:
        return -((self._refilled(now) - self._taken) // FRACTIONS)

    def _refilled(self, now: int) -> int:
        refilled = self._refilled_before + (now - self._since) * self.rule.rate * FRACTIONS // self.rule.period
        if refilled < self._taken:
            return refilled
        self._refilled_before, self._since = self._taken, now
        return self._taken

    def _time_to(self, position: int, now: int) -> int:
        span = -((self._refilled_before - position) * self.rule.period // (self.rule.rate * FRACTIONS))
        return max(self._since + span - now, 0)


class Windowed(Bucket):
    """A sliding, fixed or calendar window."""

    __slots__ = ("_uses",)

    def __init__(self, rule: Rule) -> None:
        super().__init__(rule)
        self._uses: Uses = ()

    def status(self, units: int, ahead: int, now: int) -> Status:
        uses = self._uses = unexpired(self._uses, now)
        free = self.rule.capacity - sum(use.units for use in uses) - ahead
        wait = int(freed_at((use[:2] for use in uses), units - free, now)) - now
        full_at = self.rule.use(ahead, now).until if ahead else uses[-1].until if uses else now
        return Status(self.rule.capacity, max(free, 0), max(wait, min(ahead, 1)), int(full_at) - now)

    def take(self, units: int, now: int) -> int:
        use = self.rule.use(units, now)
        self._uses = spend(unexpired(self._uses, now), use)
        return int(use.slot)

    def refund(self, receipt: int, units: int, now: int) -> int:
        for use in unexpired(self._uses, now):
            if use.slot == receipt:
                back = min(units, use.units)
                self._uses = tuple(each for each in spend(self._uses, use._replace(units=-back)) if each.units)
                return back
        return 0

    def adopt(self, rule: Rule, now: int, /) -> None:
        old, self.rule = self.rule, rule
        if (old.algorithm, old.period, old.zone) != (rule.algorithm, rule.period, rule.zone):
            used = self.used(now)
            self._uses = (rule.use(used, now),) if used else ()

    def used(self, now: int) -> int:
        return sum(use.units for use in unexpired(self._uses, now))


class Permitted(Bucket):
    """A concurrency limit."""

    __slots__ = ("_permits",)
    _receipts = itertools.count()

    def __init__(self, rule: Rule) -> None:
        super().__init__(rule)
        self._permits = Permits()

    def status(self, units: int, ahead: int, now: int) -> Status:
        permits = self._permits
        free = self.rule.capacity - self.used(now) - ahead
        expiries = ((permit.expires, permit.units) for permit in permits.by_holder.values())
        wait = max(int(freed_at(expiries, units - free, now)) - now, 1) if units > free else 0
        reset = int(permits.last_expiry()) - now if permits.units else 0
        return Status(self.rule.capacity, max(free, 0), wait, max(reset, self.rule.ttl if ahead else 0))

    def take(self, units: int, now: int) -> int:
        receipt = next(self._receipts)
        self._permits.add(receipt, Permit(units, self.rule.ttl, now + self.rule.ttl))
        return receipt

    def refund(self, receipt: int, units: int, now: int) -> int:
        held = self.permit(receipt, now)
        self._permits.remove(receipt)
        return min(held.units, units) if held else 0

    def used(self, now: int) -> int:
        self._permits.prune(now)
        return self._permits.units

    def permit(self, receipt: int, now: int) -> Optional[Permit]:
        """The permit of a receipt, unless it has expired or was released."""
        self._permits.prune(now)
        return self._permits.by_holder.get(receipt)

    def renew(self, receipt: int, now: int) -> bool:
        """Restarts the lifetime of a permit. Returns False if it has expired or was released."""
        if permit := self.permit(receipt, now):
            permit.expires = now + permit.ttl
            self._permits.add(receipt, permit)
        return permit is not None
