"""Local rate limiter, used while no node answers."""

from __future__ import annotations

import ipaddress
import math
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, NamedTuple, Optional, Union

from tollgate._json import dumps
from tollgate.models import AcquireAnswer, LimitAnswer, LimitDocument

#: Seconds in the units of a period. A month counts as its shortest, so that nothing is admitted that it would not
#: admit.
UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800, "mo": 28 * 86_400}
#: Maximum number of buckets. Beyond it, full buckets are evicted first, then the oldest.
MAX_BUCKETS = 100_000


@dataclass(frozen=True)
class Pace:
    """Parameters of the generic cell rate algorithm (GCRA, ITU-T I.371)."""

    #: Seconds per unit.
    interval: float
    #: Maximum number of units at once.
    burst: int

    @classmethod
    def of(cls, limit: LimitDocument) -> Optional[Pace]:
        """Parameters of a limit; None if its rate is 0."""
        rate = limit.rate if limit.requests_per_minute is None else limit.requests_per_minute
        if not rate:
            return None
        period = 60.0 if limit.per is None else _seconds(limit.per)
        return cls(interval=period / rate, burst=limit.burst_limit or rate)


class LocalLimits:
    """The last known limits, counted by each process for itself.

    It admits what one node alone would: with `n` processes up to `n` times a limit, until a node answers again. Windows
    count as token buckets of the same size; permits of `concurrency` are not counted, because nothing would release
    them.
    """

    def __init__(self) -> None:
        self._limits: list[LimitDocument] = []
        #: Time at which each bucket is full again.
        self._full_at: dict[Hashable, float] = {}

    def learn(self, limits: Sequence[LimitDocument]) -> None:
        """Replaces the limits by those of the cluster."""
        self._limits = [limit for limit in limits if limit.algorithm != "concurrency" and not limit.shadow]

    def acquire(self, request: Mapping[str, Any], now: float) -> AcquireAnswer:
        """Decides a request. All matching limits are charged, or none."""
        labels = {"endpoint": request["endpoint"], **(request.get("labels") or {})}
        matching = [
            (key, limit, cost, self._full_at.get(key, now))
            for limit, key in self._matching(request, labels)
            if (cost := _cost(request, limit.unit or "requests")) is not None
        ]
        decided = [_decide(limit, cost, full_at, now) for _, limit, cost, full_at in matching]
        if all(each.answer.allowed for each in decided):
            self._full_at.update((key, each.full_at) for (key, *_), each in zip(matching, decided))
            self._forget(now)
            return _summary(decided, is_allowed=True)

        # Nothing is charged, so the limits that allowed the request report their current state.
        untouched = [_decide(limit, 0, full_at, now) for _, limit, _, full_at in matching]
        pairs = zip(decided, untouched)
        return _summary([left if taken.answer.allowed else taken for taken, left in pairs], is_allowed=False)

    def _matching(self, request: Mapping[str, Any], labels: Mapping[str, str]) -> list[tuple[LimitDocument, Hashable]]:
        prefix = request.get("prefix", "app")
        found: list[tuple[LimitDocument, Hashable]] = [
            (limit, (limit.name, prefix, *(_grouped(labels, label) for label in limit.by or ())))
            for limit in self._limits
            if limit.prefix in (None, prefix) and _matches(limit, labels)
        ]
        own = request.get("limit")
        if own:
            found.append((LimitDocument(**own), (dumps(own), prefix, *sorted(labels.items()))))
        return found

    def _forget(self, now: float) -> None:
        if len(self._full_at) > MAX_BUCKETS:
            self._full_at = {key: full_at for key, full_at in self._full_at.items() if full_at > now}
        for key in list(self._full_at)[: max(len(self._full_at) - MAX_BUCKETS, 0)]:
            del self._full_at[key]


class _Decided(NamedTuple):
    """Decision of one limit on a request."""

    answer: LimitAnswer
    #: Time at which the bucket is full again.
    full_at: float
    #: Seconds until an empty bucket is full.
    window: float


def _decide(limit: LimitDocument, cost: int, full_at: float, now: float) -> _Decided:
    name, pace = limit.name or "request/limit", Pace.of(limit)
    if pace is None or limit.on_unavailable == "deny":
        answer = LimitAnswer(name=name, allowed=False, limit=0, remaining=0, reset_after_ms=0, shard=0)
        return _Decided(answer, full_at, 0)
    if limit.on_unavailable == "allow":
        cost, full_at = 0, now

    full_at = max(full_at, now)
    window = pace.interval * pace.burst
    # A peek (cost 0) is answered like a request of one unit, and charges nothing.
    wait = full_at + pace.interval * max(cost, 1) - window - now
    is_allowed = wait <= 1e-9
    after = full_at + pace.interval * cost if is_allowed else full_at
    answer = LimitAnswer(
        name=name,
        allowed=is_allowed,
        limit=pace.burst,
        remaining=math.floor((window - (after - now)) / pace.interval + 1e-9),
        reset_after_ms=math.ceil((after - now) * 1000),
        retry_after_ms=0 if is_allowed else math.ceil(wait * 1000),
        shard=0,
    )
    return _Decided(answer, after, window)


def _summary(decided: list[_Decided], *, is_allowed: bool) -> AcquireAnswer:
    """Builds the answer of the most restrictive limit, as a node does."""
    answers = [each.answer for each in decided]
    if not answers:
        return AcquireAnswer(allowed=True, degraded=True, limits=[], remaining=None, reset_after_ms=0, retry_after_ms=0)
    strictest = min(answers, key=lambda answer: (answer.allowed, answer.remaining))
    policies = [f'"{each.answer.name}";q={each.answer.limit};w={math.ceil(each.window)}' for each in decided]
    states = [f'"{answer.name}";r={answer.remaining};t={math.ceil(answer.reset_after_ms / 1000)}' for answer in answers]
    return AcquireAnswer(
        allowed=is_allowed,
        degraded=True,
        limits=answers,
        remaining=strictest.remaining,
        reset_after_ms=strictest.reset_after_ms,
        retry_after_ms=strictest.retry_after_ms,
        headers={"ratelimit-policy": ", ".join(policies), "ratelimit": ", ".join(states)},
    )


def _cost(request: Mapping[str, Any], unit: str) -> Optional[int]:
    """Cost of a request in a unit; None if it has no cost in this unit."""
    costs = request.get("costs") or {}
    default = request.get("cost", 1) if unit == "requests" else None
    cost = costs.get(unit, default)
    return None if cost is None else int(cost)


def _matches(limit: LimitDocument, labels: Mapping[str, str]) -> bool:
    return all(
        _fits(labels.get(label), patterns) or _fits(_grouped(labels, label), patterns)
        for label, patterns in (limit.match or {}).items()
    )


def _fits(value: Optional[str], patterns: Union[str, list[str]]) -> bool:
    several = [patterns] if isinstance(patterns, str) else patterns
    # Only `*` is a wildcard here, while `fnmatch` has others, too.
    escaped = (pattern.replace("[", "[[]").replace("?", "[?]") for pattern in several)
    return value is not None and any(fnmatchcase(value, pattern) for pattern in escaped)


def _grouped(labels: Mapping[str, str], label: str) -> Optional[str]:
    """Value of a label in `by`; `ip` is normalised, and `ip/64` groups addresses by network."""
    name, _, bits = label.partition("/")
    value = labels.get(name)
    if name != "ip" or value is None:
        return value
    try:
        address = ipaddress.ip_address(value.strip("[]"))
    except ValueError:
        return value
    address = getattr(address, "ipv4_mapped", None) or address
    length = min(int(bits or 128), address.max_prefixlen)
    return str(ipaddress.ip_network((address, length), strict=False).network_address)


def _seconds(period: Union[str, int]) -> float:
    if isinstance(period, int):
        return period
    figure = period.rstrip("abcdefghijklmnopqrstuvwxyz")
    return int(figure) * UNITS[period[len(figure) :]]
