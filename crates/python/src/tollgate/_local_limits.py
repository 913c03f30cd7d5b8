"""Local rate limiter that resumes from the cluster's last responses."""

from __future__ import annotations

import logging
import math
from collections import Counter, OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple, Optional, TypeVar, get_args

from tollgate._arrears import Arrears, Terms
from tollgate._ledger import Ledger, local_id
from tollgate._limit_index import LimitIndex
from tollgate._local_bucket import Bucket, Refill
from tollgate._local_response import UNAVAILABLE_RETRY, Ruling, response
from tollgate._lockout import REPEAT, Block
from tollgate._matching import (
    GUARD,
    INLINE,
    MAX_DEBT_BURSTS,
    MAX_UNITS,
    Request,
    algorithm_of,
    bucket_key,
    cost_in,
    inline_key,
    inline_limits,
    is_peek,
    period,
    prefix_of,
    request_key,
    seconds,
    selected_quota,
)
from tollgate._permits import Permit
from tollgate._shares import Shares
from tollgate.models import AcquireAnswer, Algorithm, LimitAnswer, LimitDocument

logger = logging.getLogger("tollgate")
T = TypeVar("T")

#: Maximum number of buckets, about 450 bytes each plus 150 per slice of a sliding window.
#: Beyond it, the least recently used one is evicted.
MAX_BUCKETS = 100_000
#: Maximum number of responses that name limits without a known definition; evicted in the same way.
MAX_UNLISTED = 10_000
#: Seconds between refreshes of the limit definitions.
REFRESH_INTERVAL = 10.0
#: Maximum number of open circuit breakers and penalties. Beyond it, the oldest one is evicted.
MAX_GUARDS = 10_000


class Observation(NamedTuple):
    """Bucket states that a node reported for a request."""

    request: Request
    states: Sequence[LimitAnswer]
    sent: float
    received: float
    reservation: Optional[str] = None
    #: Debt by unit that was charged after the response, while its limits had no known definition.
    debts: Optional[Mapping[str, int]] = None
    #: Number of requests that the response admitted: 0 for a denial, and more than 1 with a slice.
    admitted: int = 0


class _Match(NamedTuple):
    """A limit that applies to a request, and its bucket."""

    name: str
    limit: LimitDocument
    key: int
    refill: Refill

    @property
    def max_debt(self) -> int:
        return MAX_DEBT_BURSTS * self.refill.capacity if self.limit.max_debt is None else self.limit.max_debt


class LocalLimits:
    """Enforces the last known limits in this process, starting from the last known usage.

    A bucket models the cluster's bucket: with a share of a quarter, each local admission takes four times its cost.
    The bucket of a concurrency limit stores the permits of other clients, and the ledger stores those of this one.
    """

    def __init__(self) -> None:
        #: True once the limit definitions have been read.
        self.is_loaded = False
        self.ledger = Ledger()
        self.arrears = Arrears()
        self._shares = Shares()
        #: The cluster's list. A newer node may list limits that this release cannot read, and `_limits` omits them.
        self._listing: dict[str, LimitDocument] = {}
        self._limits: dict[str, LimitDocument] = {}
        self._refills: dict[str, Refill] = {}
        self._index = LimitIndex()
        #: End of each open circuit breaker and penalty.
        self._guards: OrderedDict[int, float] = OrderedDict()
        #: Each bucket, with the schedule that it was last used under.
        self._buckets: OrderedDict[int, tuple[Bucket, Refill]] = OrderedDict()
        self._blocks: OrderedDict[int, Block] = OrderedDict()
        #: Reported quotas that are below what the request's label selects, because its token binds that label.
        self._lower_quotas: OrderedDict[int, int] = OrderedDict()
        self._unlisted: OrderedDict[int, Observation] = OrderedDict()

    def learn(self, limits: Sequence[LimitDocument], now: float = 0.0) -> None:
        """Replaces the limit definitions, and applies the responses that arrived before them."""
        by_name = {limit.name or "": limit for limit in limits}
        if by_name != self._listing:
            self._define(by_name)
        self.is_loaded = True

        for reservation, entry in self.ledger.entries.items():
            for name in tuple(entry.unlisted):
                if match := self._listed(name, entry.request):
                    entry.unlisted.remove(name)
                    self._hold(reservation, match, entry.granted)

        unlisted, self._unlisted = self._unlisted, OrderedDict()
        for seen in unlisted.values():
            # A limit that is still missing was deleted, unless it is newer than this list.
            is_recent = now - seen.received < REFRESH_INTERVAL
            self._apply(seen._replace(states=[each for each in seen.states if is_recent or each.name in by_name]))
        for seen in unlisted.values():
            for match in filter(None, (self._listed(state.name, seen.request) for state in seen.states)):
                self._charge(match, seen.debts or {}, now)

    def _define(self, listing: dict[str, LimitDocument]) -> None:
        refills = {}
        for name, limit in listing.items():
            if refill := _known_refill(limit):
                refills[name] = refill
            elif limit != self._listing.get(name):
                logger.warning(
                    "the local fallback cannot read the limit %r, and enforces it only where a response named it; "
                    "upgrade the tollgate package",
                    name,
                )
        self._listing, self._refills = listing, refills
        self._limits = {name: listing[name] for name in refills}
        self._index = LimitIndex(self._limits.values())

    def observe(self, seen: Observation) -> None:
        """Records the bucket states and the reservation in a response."""
        if seen.states and seen.states[0].name.startswith(GUARD):
            self.observe_guard(seen.request, seen.states[0].name, seen.states[0].retry_after_ms, seen.received)
            return
        if self._guards and not is_peek(seen.request):
            self.observe_guard(seen.request, None, None, seen.received)

        if seen.reservation is not None:
            entry = self.ledger.open(seen.reservation, seen.request, seen.received)
            configured = (state.name for state in seen.states if not state.name.startswith(INLINE))
            entry.unlisted = {name for name in configured if name not in self._limits}
            listed = [self._listed(state.name, seen.request) for state in seen.states]
            for match in filter(None, [*listed, *self._inline(seen.request)]):
                self._hold(seen.reservation, match, seen.received)
        self._apply(seen)

    def observe_guard(self, request: Request, name: Optional[str], retry_after_ms: Optional[int], now: float) -> None:
        """Records the guard that denied a request. `name` is None if no guard did."""
        for guard, key in _guard_keys(request).items():
            if guard == name:
                _store(self._guards, key, now + (retry_after_ms or 0) / 1000, MAX_GUARDS)
            elif name is None:
                self._guards.pop(key, None)

    def reset(self, request: Request) -> None:
        """Clears the buckets of a request's inline limits."""
        for limit in inline_limits(request):
            key = inline_key(limit, request)
            self._buckets.pop(key, None)
            self._blocks.pop(key, None)
            self.ledger.reset(key)
        self.arrears.forgive(request, inline_limits(request))

    def _apply(self, seen: Observation) -> None:
        request, unlisted = seen.request, []
        inline = list(self._inline(request)) if "limit" in request or "limits" in request else []
        if len(inline) > 1:
            # A node orders inline limits with the same name by refill time.
            inline.sort(key=lambda match: match.refill.delay(match.refill.capacity) + match.refill.interval)
        for state in [state for state in seen.states if not state.shadow]:
            self._observe_quota(state, request)
            match = (
                _pop_described(inline, state) if state.name.startswith(INLINE) else self._listed(state.name, request)
            )
            if match is None:
                match = _inferred(state, request)
                unlisted.append(state)

            if match.refill.capacity:
                self._resume(match, state, seen)

        if unlisted:
            _store(self._unlisted, request_key(request), seen._replace(states=unlisted), MAX_UNLISTED)
        elif self._unlisted:
            self._unlisted.pop(request_key(request), None)

    def _observe_quota(self, state: LimitAnswer, request: Request) -> None:
        limit = self._limits.get(state.name)
        if limit is None or limit.rate_by is None:
            return
        if state.limit < selected_quota(limit, limit.rate_by, request):
            _store(self._lower_quotas, bucket_key(limit, request), state.limit, MAX_BUCKETS)
        else:
            self._lower_quotas.pop(bucket_key(limit, request), None)

    def _observe_block(self, match: _Match, state: LimitAnswer, cost: int, now: float) -> None:
        """Counts the cluster's blocks, so that a repeat during an outage takes the next duration."""
        if cost and state.retry_after_ms:
            self._block(match, now)
        if block := self._blocks.get(match.key):
            # The cluster's block may have started earlier, or may have been lifted.
            self._blocks[match.key] = block._replace(until=min(block.until, now + (state.retry_after_ms or 0) / 1000))

    def _block(self, match: _Match, now: float) -> None:
        """Records a denial by a limit that may have a lockout."""
        if durations := [seconds(duration) for duration in match.limit.lockout or ()]:
            block = self._blocks.get(match.key, Block()).after_denial(durations, REPEAT, now)
            _store(self._blocks, match.key, block, MAX_BUCKETS)

    def _resume(self, match: _Match, state: LimitAnswer, seen: Observation) -> None:
        """Updates a bucket and this process's share of it from a reported state."""
        cost = cost_in(seen.request, state.unit) or 0
        if match.limit.lockout:
            self._observe_block(match, state, cost, seen.received)
        bucket = total = Bucket.reported(state, match.refill, cost, seen.received)
        if match.limit.algorithm == "concurrency":
            own = self._own_permits(match, seen)
            bucket = bucket._replace(used=max(bucket.used - own, 0))
            self._shares.hold(match.key, own, cost * seen.admitted)
        else:
            self._shares.admit(match.key, match.refill, cost * seen.admitted, seen.received)

        # Responses to concurrent requests arrive in any order, so the highest usage wins.
        known, current = self._buckets.get(match.key), self._bucket(match, seen.received)
        # A smaller plan hides the usage beyond its quota, which counts again under a larger one.
        is_capped = match.limit.rate_by is not None and not state.remaining
        if known is None or (seen.sent >= known[0].observed_at and not is_capped) or bucket.used >= current.used:
            self._save(match, bucket)
        elif match.limit.algorithm != "concurrency":
            total = current
        self._shares.report(match.key, total, seen.received)

    def _own_permits(self, match: _Match, seen: Observation) -> int:
        """Returns the units of this client's permits that a response is known to include."""
        held = self.ledger.permits(match.key, seen.received)
        return held.counted(seen.sent, seen.reservation) if held else 0

    def _hold(self, reservation: str, match: _Match, counted_from: float) -> None:
        entry, ttl = self.ledger.entries[reservation], match.refill.interval
        if match.limit.algorithm == "concurrency" and (units := cost_in(entry.request, match.limit.unit)):
            self.ledger.hold(reservation, match.key, Permit(units, ttl, entry.granted + ttl, counted_from))

    def charge(
        self, request: Request, debts: Mapping[str, int], now: float, earlier: Optional[Mapping[int, Bucket]] = None
    ) -> dict[int, Bucket]:
        """Charges debts by unit to the buckets of a request, and returns these buckets by key.

        `earlier` is the result of a previous call for the same debts. A bucket is then charged again only if its usage
        has dropped below that result.
        """
        if not debts:
            return {}
        if earlier is None and (seen := self._unlisted.get(request_key(request))):
            total = Counter(seen.debts) + Counter(debts)
            self._unlisted[request_key(request)] = seen._replace(debts=total)

        charged = {}
        for match, _ in self._matching(request):
            expected = (earlier or {}).get(match.key, Bucket()).at(match.refill, now)
            is_due = earlier is None or self._bucket(match, now).used < expected.used
            charged[match.key] = self._charge(match, debts, now, is_due=is_due)
        return charged

    def _charge(self, match: _Match, debts: Mapping[str, int], now: float, *, is_due: bool = True) -> Bucket:
        _, limit, _, refill = match
        debt = min(debts.get(limit.unit or "requests", 0), match.max_debt)
        if not debt or limit.algorithm == "concurrency":
            return Bucket()
        # Responses to requests that are already in flight must not lower the usage.
        bucket = self._bucket(match, now).take(refill, debt if is_due else 0, now)
        self._save(match, bucket._replace(observed_at=math.nextafter(now, math.inf)))
        return bucket

    def observe_batch(self, request: Request, retry_after_ms: Optional[int], now: float) -> None:
        """Charges the total cost of a granted batch, whose response has no bucket states.

        `retry_after_ms` is set if a limit denied further items. The limit with the fewest remaining units is assumed to
        be the cause.
        """
        states = []
        for match, cost in self._matching(request):
            bucket = self._bucket(match, now)
            # Units in a sliding window outlast the older ones, so all of them must count.
            room = cost if match.refill.is_sliding else max(match.refill.capacity - bucket.used, 0)
            bucket = bucket.take(match.refill, min(cost, room), now)
            self._save(match, bucket)
            self._shares.admit(match.key, match.refill, cost, now)
            states.append((match.refill.capacity - bucket.used, match))
        if states and retry_after_ms:
            _, match = min(states, key=lambda state: state[0])
            bucket = self._bucket(match, now).exhausted(match.refill, retry_after_ms / 1000, now)
            self._save(match, bucket)

    def is_stale(self, request: Request, now: float) -> bool:
        """True if the share of one of a request's buckets needs a new report."""
        return any(self._shares.is_stale(match.key, match.refill, now) for match, _ in self._matching(request))

    def acquire(self, request: Request, now: float, *, reservation: Optional[str] = None) -> AcquireAnswer:
        """Decides a request. All matching limits are charged, or none.

        An admitted request is recorded under `reservation`, or under a new id if there is none and it takes permits.
        """
        matching = list(self._matching(request))
        rulings = self._guarded(request, now) or [self._rule(match, cost, now) for match, cost in matching]
        if not rulings or any(ruling.wait for ruling in rulings):
            return response(rulings, now, is_peek=is_peek(request))

        if reservation is None and any(cost and match.limit.algorithm == "concurrency" for match, cost in matching):
            reservation = local_id()
        if reservation is not None:
            self.ledger.open(reservation, request, now)

        for index, (match, cost) in enumerate(matching):
            is_of_permits = match.limit.algorithm == "concurrency"
            units = cost if is_of_permits else self._shares.weight(match.key, cost)
            bucket = rulings[index].bucket.take(match.refill, units, now)
            rulings[index] = rulings[index]._replace(bucket=bucket)
            if not is_of_permits:
                self._save(match, bucket)
                self._shares.admit(match.key, match.refill, cost, now)
            elif reservation is not None:
                self._hold(reservation, match, math.inf)
        self._owe(request, matching, now)
        answer = response(rulings, now, is_peek=is_peek(request))
        return answer if reservation is None else replace(answer, reservation=reservation)

    def correct_arrears(self, request: Request, differences: Mapping[str, int], now: float) -> None:
        """Records by how much the actual usage of a local reservation differs from its estimate, by unit."""
        matching = [(match, differences.get(match.limit.unit or "requests", 0)) for match, _ in self._matching(request)]
        self._owe(request, matching, now)

    def _owe(self, request: Request, matching: Sequence[tuple[_Match, int]], now: float) -> None:
        """Records usage for the cluster. Permits are not usage: they end with their request."""
        by_unit: dict[tuple[str, int], list[_Match]] = {}
        for match, units in matching:
            if units and match.limit.algorithm != "concurrency":
                by_unit.setdefault((match.limit.unit or "requests", units), []).append(match)

        for (unit, units), matches in by_unit.items():
            # A call charges every configured limit of its unit. Each inline limit can be charged separately.
            is_inline = all(match.name.startswith(INLINE) for match in matches)
            for group in [[match] for match in matches] if is_inline else [matches]:
                self.arrears.add(request, _terms(unit, group), units, now)

    def _guarded(self, request: Request, now: float) -> list[Ruling]:
        """The denial by an open circuit breaker or a penalty, if there is one."""
        if self._guards and not is_peek(request):
            for name, key in _guard_keys(request).items():
                if (wait := self._guards.get(key, now) - now) > 0:
                    return [Ruling(name, Refill(0, 1, wait), Bucket(), wait)]
        return []

    def _rule(self, match: _Match, cost: int, now: float) -> Ruling:
        name, limit, _, refill = match
        if limit.on_unavailable == "deny" and refill.capacity:
            return Ruling(name, refill, Bucket(refill.capacity, now + UNAVAILABLE_RETRY), UNAVAILABLE_RETRY)
        bucket = self._bucket(match, now)
        if held := self.ledger.permits(match.key, now):
            expires = min(bucket.refills_at if bucket.used else math.inf, held.first_expiry())
            bucket = Bucket(max(bucket.used + held.units, int(held.units / self._shares.of(match.key))), expires)
        # A peek (cost 0) is decided like a request for one unit.
        units = max(cost, 1)
        if limit.algorithm != "concurrency":
            # A full bucket admits one request however small the share is, and then owes the rest of its weight.
            units = max(units, min(self._shares.weight(match.key, units), refill.capacity))
        ruling = Ruling(name, refill, bucket, bucket.wait(refill, units, now))
        return self._with_lockout(match, ruling, cost, now) if limit.lockout else ruling

    def _with_lockout(self, match: _Match, ruling: Ruling, cost: int, now: float) -> Ruling:
        if cost and 0 < ruling.wait < math.inf:
            self._block(match, now)
        blocked = max(self._blocks.get(match.key, Block()).until - now, 0)
        return ruling._replace(wait=max(ruling.wait, blocked), blocked=blocked)

    def _bucket(self, match: _Match, now: float) -> Bucket:
        if match.key not in self._buckets:
            return Bucket()
        self._buckets.move_to_end(match.key)
        bucket, earlier = self._buckets[match.key]
        if earlier.is_sliding != match.refill.is_sliding:
            # As on a node, the units that still count are spent now.
            bucket = Bucket(observed_at=bucket.observed_at).take(match.refill, bucket.at(earlier, now).used, now)
            self._save(match, bucket)
        return bucket.at(match.refill, now)

    def _save(self, match: _Match, bucket: Bucket) -> None:
        _store(self._buckets, match.key, (bucket, match.refill), MAX_BUCKETS)

    def _matching(self, request: Request) -> Iterator[tuple[_Match, int]]:
        """The limits that can deny a request, each with the cost in its unit."""
        found = [self._listed(name, request) for name in self._index.matching(request)]
        if seen := self._unlisted.get(request_key(request)):
            found += [_inferred(state, request) for state in seen.states]

        for match in filter(None, [*found, *self._inline(request)]):
            cost = cost_in(request, match.limit.unit)
            # `error` is enforced like `local`, because the application chose this fallback. A ban always applies.
            is_waived = match.limit.on_unavailable == "allow" and match.refill.capacity
            if cost is not None and not match.limit.shadow and not is_waived:
                yield match, cost

    def _listed(self, name: str, request: Request) -> Optional[_Match]:
        limit = self._limits.get(name)
        if limit is None:
            return None
        key = bucket_key(limit, request)
        if limit.rate_by is None:
            return _Match(name, limit, key, self._refills[name])
        quota = min(selected_quota(limit, limit.rate_by, request), self._lower_quotas.get(key, MAX_UNITS))
        is_sliding = algorithm_of(limit) == "sliding_window"
        return _Match(name, limit, key, Refill(quota, max(quota, 1), period(limit), is_sliding))

    @staticmethod
    def _inline(request: Request) -> Iterator[_Match]:
        """The inline limits that can deny a request."""
        for limit in inline_limits(request):
            if not limit.shadow and cost_in(request, limit.unit) is not None:
                yield _Match(INLINE + (limit.name or "limit"), limit, inline_key(limit, request), Refill.of(limit))


def _terms(unit: str, matches: Sequence[_Match]) -> Terms:
    # A charge that has to wait for capacity must not start a block.
    inline = [_without_lockout(match.limit) for match in matches if match.name.startswith(INLINE)]
    lifetime = max(match.refill.delay(match.refill.capacity) + match.refill.interval for match in matches)
    return Terms(unit, inline, lifetime, min(match.max_debt for match in matches))


def _without_lockout(limit: LimitDocument) -> LimitDocument:
    return replace(limit, lockout=None) if limit.lockout else limit


def _known_refill(limit: LimitDocument) -> Optional[Refill]:
    """None if this release does not know the algorithm or the period of a limit."""
    try:
        return Refill.of(limit) if limit.algorithm in (None, *get_args(Algorithm)) else None
    except (KeyError, TypeError, ValueError):
        return None


def _guard_keys(request: Request) -> dict[str, int]:
    """Keys by guard name. A breaker covers an endpoint, and a penalty covers one of its users."""
    lane = prefix_of(request), request["endpoint"]
    user = (request.get("labels") or {}).get("user", request_key(request))
    return {GUARD + "penalty": hash((*lane, user)), GUARD + "breaker_open": hash(lane)}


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
