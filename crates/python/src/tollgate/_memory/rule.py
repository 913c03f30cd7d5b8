"""A valid limit with its defaults resolved."""

from __future__ import annotations

import functools
import zoneinfo
from dataclasses import dataclass, replace
from datetime import datetime, timedelta, timezone, tzinfo
from typing import Optional

from tollgate._clock import Moment
from tollgate._limit_validation import UNIT_MS, InvalidLimit
from tollgate._local_bucket import Refill
from tollgate._matching import (
    MAX_DEBT_BURSTS,
    RESERVATION_TTL,
    Conditions,
    algorithm_of,
    exception_fields,
    patterns_of,
    period,
    permit_ttl,
    seconds,
)
from tollgate._memory.clock import MILLISECOND, SECOND
from tollgate._window import SLICES, Use
from tollgate.models import Algorithm, LabelPatterns, LimitDocument, SlicesDocument

DAY = 86_400 * SECOND


@dataclass(frozen=True)
class Rule:
    """The parameters that decisions use."""

    #: The name in responses.
    name: str
    document: LimitDocument
    algorithm: Algorithm
    unit: str
    #: Burst, quota or number of permits.
    capacity: int
    #: The capacity before a mode reduces it.
    full_capacity: int
    #: Units per `period`.
    rate: int
    #: For a concurrency limit, the lifetime of a permit.
    period: int
    #: Lifetime of a reservation.
    ttl: int
    #: Time zone of a calendar window.
    zone: Optional[tzinfo]
    is_ban: bool
    #: Durations of a key's first block and its repeats.
    lockout: tuple[int, ...]

    @classmethod
    def of(cls, name: str, limit: LimitDocument) -> Rule:
        """Resolves a validated document."""
        is_of_permits, allowed = limit.algorithm == "concurrency", Refill.of(limit).capacity
        capacity = int(allowed or limit.burst_limit or 1)
        length = _nanos(permit_ttl(limit) if is_of_permits else period(limit))
        return cls(
            name=name,
            document=limit,
            algorithm=algorithm_of(limit),
            unit=limit.unit or "requests",
            capacity=capacity,
            full_capacity=capacity,
            rate=int(limit.rate or limit.requests_per_minute or capacity),
            period=length,
            ttl=length if is_of_permits else _nanos(seconds(limit.ttl or RESERVATION_TTL)),
            zone=_zone(limit.calendar.lower()) if limit.calendar else None,
            is_ban=not allowed,
            lockout=tuple(_nanos(seconds(duration)) for duration in limit.lockout or ()),
        )

    @property
    def is_paced(self) -> bool:
        """True for token buckets and leaky buckets."""
        return self.algorithm in ("token_bucket", "leaky_bucket")

    @property
    def is_of_permits(self) -> bool:
        """True for concurrency limits."""
        return self.algorithm == "concurrency"

    @property
    def is_shadow(self) -> bool:
        """True if the limit counts but never denies."""
        return bool(self.document.shadow)

    @property
    def fill_time(self) -> int:
        """The time in which an empty bucket fills."""
        return -(-self.capacity * self.period // self.rate) if self.is_paced else self.period

    @property
    def max_debt(self) -> int:
        """The most that a settlement can charge beyond its reservation."""
        return MAX_DEBT_BURSTS * self.capacity if self.document.max_debt is None else int(self.document.max_debt)

    def scaled(self, permille: int) -> Rule:
        """The rule in a mode that reduces adaptive limits to `permille`."""
        if permille == 1000 or not self.document.adaptive:
            return self
        cut = replace(self, capacity=max(self.capacity * permille // 1000, 1))
        return replace(cut, rate=self.rate * permille, period=self.period * 1000) if self.is_paced else cut

    def use(self, units: int, now: int) -> Use:
        """Places units in the current slice of a window."""
        if self.algorithm == "sliding_window":
            return Use(now + self.period, units, now // (self.period // SLICES))
        skew = now.skew if isinstance(now, Moment) else 0
        date = now - skew
        end = skew + (self._calendar_end(date) if self.zone else date - date % self.period + self.period)
        return Use(end, units, end)

    def _calendar_end(self, now: int) -> int:
        midnight = datetime.fromtimestamp(now // SECOND, self.zone).replace(hour=0, minute=0, second=0)
        if self.period > 7 * DAY:
            end = (midnight.replace(day=1) + timedelta(days=31)).replace(day=1)
        else:
            end = midnight + timedelta(days=1 if self.period == DAY else 7 - midnight.weekday())
        return int(end.timestamp()) * SECOND

    def canonical(self) -> LimitDocument:
        """The document in the form that a node returns."""
        limit, rate = self.document, 0 if self.is_ban else self.rate
        exceptions = [_canonical_conditions(each) for each in exception_fields(limit).values()]
        slices = limit.slices and SlicesDocument(
            max_share=limit.slices.max_share or 0.1, ttl=_period_text(_nanos(seconds(limit.slices.ttl or 0.2)))
        )
        common = replace(
            limit,
            adaptive=limit.adaptive or None,
            algorithm=self.algorithm,
            burst_limit=self.capacity if self.is_paced or self.is_of_permits else None,
            by=list(limit.by or ()) or None,
            calendar=None if self.zone is None else getattr(self.zone, "key", "utc"),
            consistency=limit.consistency or "exact",
            except_=exceptions[0] if len(exceptions) == 1 else exceptions or None,
            lockout=[_period_text(duration) for duration in self.lockout] or None,
            match=_canonical_conditions(limit.match or {}) or None,
            on_unavailable=limit.on_unavailable or "error",
            per=None,
            rate=None,
            record=None,
            replaces=list(limit.replaces or ()) or None,
            requests_per_minute=None,
            scope="region" if limit.scope == "region" else None,
            shadow=self.is_shadow,
            shared_strict=None,
            slices=slices,
            source=None,
            ttl=_period_text(self.ttl),
            unit=None if self.unit == "requests" else self.unit,
            warn_at=None,
        )
        if self.is_of_permits:
            return replace(common, rate=0 if self.is_ban else None)
        if self.period == 60 * SECOND:
            return replace(common, requests_per_minute=rate)
        return replace(common, rate=rate, per=limit.per if self.zone else _period_text(self.period))


def _canonical_conditions(conditions: Conditions) -> dict[str, LabelPatterns]:
    patterns = {label: patterns_of(conditions, label) for label in conditions}
    return {label: each[0] if len(each) == 1 else each for label, each in patterns.items()}


def _nanos(length_seconds: float) -> int:
    return round(length_seconds * 1000) * MILLISECOND


def _period_text(length: int) -> str:
    length_ms = length // MILLISECOND
    return next(f"{length_ms // unit_ms}{unit}" for unit, unit_ms in UNIT_MS.items() if length_ms % unit_ms == 0)


@functools.cache
def _zone(lowercase: str) -> tzinfo:
    if lowercase == "utc":
        return timezone.utc
    for name in zoneinfo.available_timezones():
        if name.lower() == lowercase:
            return zoneinfo.ZoneInfo(name)
    raise InvalidLimit("calendar", "needs a time zone database: install the `tzdata` package")
