"""Local rate limiter that resumes from the cluster's last responses."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Sequence
from typing import NamedTuple, Optional, TypeVar

from tollgate._local_bucket import Bucket, Refill
from tollgate._local_response import UNAVAILABLE_RETRY, Ruling, response
from tollgate._matching import Request, bucket_key, cost_in, inline_key, inline_limits, matches, request_key
from tollgate.models import AcquireAnswer, LimitAnswer, LimitDocument

T = TypeVar("T")

#: Maximum number of buckets, about 300 bytes each. Beyond it, the least recently used one is evicted.
MAX_BUCKETS = 100_000
#: Maximum number of responses that name limits without a known definition; evicted in the same way.
MAX_UNLISTED = 10_000
#: Seconds between refreshes of the limit definitions.
REFRESH_INTERVAL = 10.0
#: Start of the names of inline limits in responses.
INLINE = "request/"


class Observation(NamedTuple):
    """Bucket states that a node reported for a request."""

    request: Request
    states: Sequence[LimitAnswer]
    sent: float
    received: float


class _Match(NamedTuple):
    """A limit that applies to a request, and its bucket."""

    name: str
    limit: LimitDocument
    key: int
    refill: Refill


class LocalLimits:
    """The last known limits and usage, which each process continues to count by itself.

    A sliding window counts as a fixed one. Permits of `concurrency` are not charged: nothing would release them.
    """

    def __init__(self) -> None:
        #: True once the limit definitions have been read.
        self.is_loaded = False
        self._limits: dict[str, LimitDocument] = {}
        self._buckets: OrderedDict[int, Bucket] = OrderedDict()
        self._unlisted: OrderedDict[int, Observation] = OrderedDict()

    def learn(self, limits: Sequence[LimitDocument], now: float = 0.0) -> None:
        """Replaces the limit definitions, and applies the responses that arrived before them."""
        self._limits = {limit.name or "": limit for limit in limits}
        self.is_loaded = True

        unlisted, self._unlisted = self._unlisted, OrderedDict()
        for seen in unlisted.values():
            # A limit that is still missing was deleted, unless it is newer than this list.
            is_recent = now - seen.received < REFRESH_INTERVAL
            self.observe(seen._replace(states=[each for each in seen.states if is_recent or each.name in self._limits]))

    def observe(self, seen: Observation) -> None:
        """Records the bucket states in a response."""
        request, unlisted = seen.request, []
        # A node lists inline limits of one name by the time in which they refill.
        inline = sorted(self._inline(request), key=lambda match: match.refill.delay(match.refill.capacity))
        for state in (state for state in seen.states if not state.shadow):
            match = (
                _pop_described(inline, state) if state.name.startswith(INLINE) else self._listed(state.name, request)
            )
            if match is None:
                match = _inferred(state, request)
                unlisted.append(state)

            bucket = Bucket.reported(state, match.refill, cost_in(request, state.unit) or 0, seen.received)
            known = self._bucket(match, seen.received)
            # Responses to concurrent requests arrive in any order, so the highest usage wins.
            if match.refill.capacity and (seen.sent >= known.observed_at or bucket.used >= known.used):
                _store(self._buckets, match.key, bucket, MAX_BUCKETS)

        if unlisted:
            _store(self._unlisted, request_key(request), seen._replace(states=unlisted), MAX_UNLISTED)
        elif self._unlisted:
            self._unlisted.pop(request_key(request), None)

    def observe_batch(self, request: Request, retry_after_ms: Optional[int], now: float) -> None:
        """Charges the total cost of a granted batch, whose response has no bucket states.

        `retry_after_ms` is set if a limit denied further items. The limit with the fewest units left is taken for it.
        """
        states = []
        for match, cost in self._matching(request, is_inline_only=False):
            bucket = self._bucket(match, now)
            bucket = bucket.take(match.refill, max(min(cost, match.refill.capacity - bucket.used), 0), now)
            _store(self._buckets, match.key, bucket, MAX_BUCKETS)
            states.append((match.refill.capacity - bucket.used, match))
        if states and retry_after_ms:
            _, match = min(states, key=lambda state: state[0])
            _store(self._buckets, match.key, Bucket(match.refill.capacity, now + retry_after_ms / 1000), MAX_BUCKETS)

    def acquire(
        self, request: Request, now: float, *, is_dry_run: bool = False, is_inline_only: bool = False
    ) -> AcquireAnswer:
        """Decides a request. All matching limits are charged, or none."""
        matching = list(self._matching(request, is_inline_only=is_inline_only))
        rulings = [self._rule(match, cost, now) for match, cost in matching]
        if is_dry_run or any(ruling.wait for ruling in rulings):
            return response(rulings, now)

        for index, (match, cost) in enumerate(matching):
            if match.limit.algorithm != "concurrency":
                bucket = rulings[index].bucket.take(match.refill, cost, now)
                rulings[index] = rulings[index]._replace(bucket=bucket)
                _store(self._buckets, match.key, bucket, MAX_BUCKETS)
        return response(rulings, now)

    def _rule(self, match: _Match, cost: int, now: float) -> Ruling:
        name, limit, _, refill = match
        if limit.on_unavailable == "deny" and refill.capacity:
            return Ruling(name, refill, Bucket(refill.capacity, now + UNAVAILABLE_RETRY), UNAVAILABLE_RETRY)
        bucket = self._bucket(match, now)
        # A peek (cost 0) is decided like a request for one unit.
        return Ruling(name, refill, bucket, bucket.wait(refill, max(cost, 1), now))

    def _bucket(self, match: _Match, now: float) -> Bucket:
        if match.key not in self._buckets:
            return Bucket()
        self._buckets.move_to_end(match.key)
        return self._buckets[match.key].at(match.refill, now)

    def _matching(self, request: Request, *, is_inline_only: bool) -> Iterator[tuple[_Match, int]]:
        """The limits that can deny a request, each with the cost in its unit."""
        found: list[Optional[_Match]] = []
        if not is_inline_only:
            found += [self._listed(name, request) for name, limit in self._limits.items() if matches(limit, request)]
            if seen := self._unlisted.get(request_key(request)):
                found += [_inferred(state, request) for state in seen.states]

        for match in filter(None, [*found, *self._inline(request)]):
            cost = cost_in(request, match.limit.unit)
            # As on a node, a ban holds whatever its `on_unavailable` is.
            is_waived = match.limit.on_unavailable == "allow" and match.refill.capacity
            if cost is not None and not match.limit.shadow and not is_waived:
                yield match, cost

    def _listed(self, name: str, request: Request) -> Optional[_Match]:
        limit = self._limits.get(name)
        return None if limit is None else _Match(name, limit, bucket_key(limit, request), Refill.of(limit))

    @staticmethod
    def _inline(request: Request) -> Iterator[_Match]:
        """The inline limits that can deny a request."""
        for limit in inline_limits(request):
            if not limit.shadow and cost_in(request, limit.unit) is not None:
                yield _Match(INLINE + (limit.name or "limit"), limit, inline_key(limit, request), Refill.of(limit))


def _pop_described(inline: list[_Match], state: LimitAnswer) -> Optional[_Match]:
    """Removes and returns the inline limit that a state describes: the first of its name, unit and capacity."""
    named = [match for match in inline if match.name == state.name]
    of_unit = [match for match in named if (match.limit.unit or "requests") == (state.unit or "requests")]
    found = min(of_unit, key=lambda match: match.refill.capacity != state.limit, default=None)
    if found is not None:
        inline.remove(found)
    return found


def _inferred(state: LimitAnswer, request: Request) -> _Match:
    """A limit that is known only from a response. It applies to requests with the same endpoint and labels."""
    key = hash((state.name, request_key(request)))
    return _Match(state.name, LimitDocument(unit=state.unit), key, Refill.inferred(state))


def _store(table: OrderedDict[int, T], key: int, value: T, bound: int) -> None:
    table[key] = value
    table.move_to_end(key)
    if len(table) > bound:
        table.popitem(last=False)
