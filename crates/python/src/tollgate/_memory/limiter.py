"""Matches requests to buckets, and charges all of them or none."""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import NamedTuple, Optional

from tollgate._limit_index import LimitIndex
from tollgate._lockout import REPEAT, Block
from tollgate._matching import Request, bucket_key, cost_in, inline_key
from tollgate._memory.buckets import Bucket, Status, Windowed, bucket_type
from tollgate._memory.clock import SECOND, Wait
from tollgate._memory.queues import Queues
from tollgate._memory.rule import Rule
from tollgate._memory.table import Table

#: Maximum number of buckets that are not full. Beyond it, requests for new buckets are rejected.
MAX_BUCKETS = 1_000_000


class Match(NamedTuple):
    """A limit that applies to a request."""

    rule: Rule
    key: int
    cost: int

    @property
    def never_fits(self) -> bool:
        """True if the cost exceeds the capacity of an enforced limit in every mode."""
        return self.cost > self.rule.full_capacity and not self.rule.is_ban and not self.rule.is_shadow


class Ruling(NamedTuple):
    """The result of one limit for a request."""

    match: Match
    status: Status
    #: The bucket that was charged, if any, and its receipt.
    bucket: Optional[Bucket] = None
    receipt: int = 0

    @property
    def fits(self) -> bool:
        """True if the bucket has capacity for the request."""
        return self.status.wait == 0 and self.match.cost <= self.match.rule.capacity

    @property
    def denies(self) -> bool:
        """True if the limit stops the request."""
        return self.status.wait != 0 and not self.match.rule.is_shadow

    @property
    def delay(self) -> float:
        """Time until the limit stops denying the request; infinite if it never does."""
        return 0 if not self.denies else math.inf if self.status.wait is None else self.status.wait


class _Blocked(NamedTuple):
    """A block, and the name of its limit."""

    name: str
    block: Block

    def is_idle(self, now: int) -> bool:
        return self.block.is_idle(now)


def longest_denial(rulings: Sequence[Ruling]) -> Optional[Ruling]:
    """The limit that delays a request most; None if the request is allowed."""
    return max((ruling for ruling in rulings if ruling.denies), key=lambda ruling: ruling.delay, default=None)


class Limiter:
    """The configured limits, and the buckets of all limits."""

    def __init__(self) -> None:
        self.rules: dict[str, Rule] = {}
        self.queues = Queues()
        #: Share of adaptive limits in the current mode.
        self.permille = 1000
        self._index: Optional[LimitIndex] = None
        self._buckets: Table[Bucket] = Table("buckets in use", MAX_BUCKETS)
        self._blocks: Table[_Blocked] = Table("blocked keys", MAX_BUCKETS)

    def put(self, rule: Rule, now: int) -> None:
        """Adds or replaces a limit. Usage is preserved unless the limit changes to or from permits."""
        old = self.rules.get(rule.name)
        if old and rule.is_ban and old.algorithm == rule.algorithm:
            # Buckets refill at their previous rate during a ban.
            rule = replace(rule, capacity=old.capacity, rate=old.rate, period=old.period, zone=old.zone)
        if old and old.is_of_permits != rule.is_of_permits:
            self.delete(rule.name)
        self.rules[rule.name], self._index = rule, None
        if old and old != rule:
            self._apply({rule.name: rule}, now)

    def delete(self, name: str) -> None:
        """Removes a limit and its usage."""
        del self.rules[name]
        self._index = None
        for key in [key for key, bucket in self._buckets.entries.items() if bucket.rule.name == name]:
            del self._buckets.entries[key]
        for key in [key for key, blocked in self._blocks.entries.items() if blocked.name == name]:
            del self._blocks.entries[key]
        self.queues.wake_all()

    def scale(self, permille: int, now: int) -> None:
        """Sets the share of adaptive limits. An inline limit follows with its next request."""
        if permille != self.permille:
            self.permille = permille
            self._apply({name: rule for name, rule in self.rules.items() if rule.document.adaptive}, now)

    def _apply(self, changed: dict[str, Rule], now: int) -> None:
        scaled = {name: rule.scaled(self.permille) for name, rule in changed.items()}
        for key, bucket in list(self._buckets.entries.items()) if scaled else ():
            # Buckets wait unchanged for a ban to end.
            if (rule := scaled.get(bucket.rule.name)) and not rule.is_ban:
                self._adopt(key, rule, now)
        self.queues.wake_all()

    def _adopt(self, key: Hashable, rule: Rule, now: int) -> Bucket:
        """Returns the bucket of a key under a rule, with the usage that it has under an earlier one."""
        kind = bucket_type(rule)
        bucket = self._buckets.entries.get(key) or kind(rule)
        if isinstance(bucket, kind):
            bucket.adopt(rule, now)
        else:
            bucket = self._buckets.entries[key] = bucket.converted(rule, now)
        return bucket

    def matching(self, request: Request, inline: Sequence[Rule]) -> list[Match]:
        """The limits of a request, in the order of a response. All its costs must be in `costs`."""
        if self._index is None:
            self._index = LimitIndex(rule.document for rule in self.rules.values())
        configured = (self.rules[name] for name in self._index.matching(request))
        costs = {unit: cost for unit in request["costs"] if (cost := cost_in(request, unit)) is not None}
        keyed = [(rule, bucket_key(rule.document, request)) for rule in configured]
        keyed += [(rule, inline_key(rule.document, request)) for rule in inline]
        found = [Match(rule.scaled(self.permille), key, costs[rule.unit]) for rule, key in keyed if rule.unit in costs]
        return sorted(found, key=lambda match: (match.rule.name, match.rule.fill_time))

    def check(self, match: Match, now: int, ticket: float = math.inf) -> Ruling:
        """Decides one limit without charging it. A cost of 0 is decided like one unit."""
        rule, key, cost = match
        if rule.is_shadow and cost > rule.capacity:
            cost = 0
        if rule.is_ban or cost > rule.capacity:
            return Ruling(match, Status(0 if rule.is_ban else rule.capacity, 0, None, 0))
        status = self._adopt(key, rule, now).status(max(cost, 1), self.queues.ahead(key, ticket), now)
        if rule.lockout and now < (until := self._block(key).until):
            left = int(until) - now
            status = Status(status.limit, 0, max(status.wait or 0, left), max(status.reset, left))
        return Ruling(match, status)

    def _block(self, key: int) -> Block:
        blocked = self._blocks.entries.get(key)
        return blocked.block if blocked else Block()

    def _check_and_block(self, match: Match, now: int, ticket: float) -> Ruling:
        """Like `check`, but a denial starts a block, unless it is that of a peek or can never end."""
        ruling, (rule, key, cost) = self.check(match, now, ticket), match
        if not (rule.lockout and ruling.status.wait and 0 < cost <= rule.capacity):
            return ruling
        self._blocks.make_room(key not in self._blocks.entries, now)
        self._blocks.entries[key] = _Blocked(
            rule.name, self._block(key).after_denial(rule.lockout, REPEAT * SECOND, now)
        )
        return self.check(match, now, ticket)

    def decide(
        self, matches: Sequence[Match], now: int, ticket: float = math.inf, *, is_final: bool = True
    ) -> list[Ruling]:
        """Charges every limit that has capacity, unless one denies the request. Only a final denial starts a block."""
        check = self._check_and_block if is_final else self.check
        rulings = [check(match, now, ticket) for match in matches]
        if longest_denial(rulings):
            return rulings
        self._buckets.make_room(sum(1 for match in matches if match.cost and not self.stored(match.key)), now)
        return [self.charge(each.match, now) if each.match.cost and each.fits else each for each in rulings]

    def charge(self, match: Match, now: int) -> Ruling:
        """Charges a bucket, even beyond its capacity."""
        bucket = self._buckets.entries[match.key] = self.stored(match.key) or bucket_type(match.rule)(match.rule)
        receipt = bucket.take(match.cost, now)
        return Ruling(match, bucket.status(0, 0, now)._replace(wait=0), bucket, receipt)

    def queue(self, denial: Ruling, ticket: int, until: int, now: int) -> Optional[Wait]:
        """Queues a denied request if its turn can come by `until`."""
        (rule, key, cost), wait = denial.match, denial.status.wait
        ahead = self.queues.ahead(key, ticket)
        if wait is None or (now + wait > until and not (rule.is_of_permits and now < until)):
            return None
        if rule.algorithm == "leaky_bucket" and ahead + cost > rule.capacity:
            return None
        wake = self.queues.join(key, ticket, cost)
        if wake is None:
            return None
        if ahead:
            return Wait(until, wake, "turn")
        return Wait(min(now + wait, until), wake, "permit" if rule.is_of_permits else "time")

    def stored(self, key: int) -> Optional[Bucket]:
        """The bucket of a key; None if it has no usage."""
        return self._buckets.entries.get(key)

    def used(self, match: Match, now: int) -> int:
        """The units that count against a bucket, whatever its block or ban. Only a window reports its debt."""
        rule = replace(match.rule, is_ban=False, lockout=())
        bucket = self.stored(match.key)
        if isinstance(bucket, Windowed) and bucket_type(rule) is Windowed:
            return bucket.used(now)
        status = self.check(match._replace(rule=rule), now).status
        return status.limit - status.remaining

    def reset(self, key: int) -> None:
        """Clears the usage of a bucket, including its permits and its blocks."""
        self._blocks.entries.pop(key, None)
        self._buckets.entries.pop(key, None)
        self.queues.wake(key)
