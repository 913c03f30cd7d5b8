"""Opens, renews and settles reservations."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Optional

from tollgate._matching import INLINE, RESERVATION_TTL
from tollgate._memory.buckets import Permitted
from tollgate._memory.clock import SECOND, millis
from tollgate._memory.ids import Ids
from tollgate._memory.limiter import Limiter, Match, Ruling
from tollgate._memory.rule import Rule
from tollgate._memory.table import Table
from tollgate._memory.validation import Body, amounts, require, unit_field
from tollgate.errors import Refused
from tollgate.models import RenewAnswer, SettleAnswer, SettledUnits

#: Maximum number of reservations that are neither settled nor expired. Beyond it, new ones are rejected.
MAX_RESERVATIONS = 1_000_000
DEFAULT_TTL = RESERVATION_TTL * SECOND


class _Reservation(NamedTuple):
    costs: Mapping[str, int]
    #: The limits that were charged.
    parts: Sequence[Ruling]
    expires: int

    def is_idle(self, now: int) -> bool:
        held = (part.bucket.permit(part.receipt, now) for part in self.parts if isinstance(part.bucket, Permitted))
        return self.expires <= now and not any(held)

    def has_excess(self, actuals: Mapping[str, int]) -> bool:
        """Whether a limit must be charged beyond the reservation."""
        rules = (part.match.rule for part in self.parts)
        return any(not rule.is_of_permits and actuals[rule.unit] > self.costs[rule.unit] for rule in rules)


def _check_reserved(reservation: _Reservation, actuals: Mapping[str, int]) -> None:
    for unit, reserved in reservation.costs.items():
        if actuals[unit] and not reserved:
            problem = f"the reservation has no {unit}: reserve at least 1 to charge more at settlement"
            raise Refused(422, problem, unit_field("actual", unit))


def lifetime(rules: Sequence[Rule], requested: Optional[int]) -> int:
    """The lifetime of a reservation. It covers the longest permit."""
    of_permits = max((rule.ttl for rule in rules if rule.is_of_permits), default=0)
    if of_permits and all(rule.is_of_permits and not rule.is_shadow for rule in rules):
        return of_permits
    configured = (rule.ttl for rule in rules if not rule.is_of_permits and rule.ttl != DEFAULT_TTL)
    return max(requested or min(configured, default=DEFAULT_TTL), of_permits)


class Reservations:
    """The open reservations."""

    def __init__(self, limiter: Limiter) -> None:
        self._limiter = limiter
        self._ids = Ids("reservation", "reservation", "settled")
        self._open: Table[_Reservation] = Table("open reservations", MAX_RESERVATIONS)

    def make_room(self, now: int) -> None:
        """Raises `NotServed` if no further reservation fits. Call it before charging the request."""
        self._open.make_room(1, now)

    def open(self, costs: Mapping[str, int], rulings: Sequence[Ruling], expires: int) -> str:
        """Records an admitted request and returns its ID."""
        name = self._ids.issue(expires)
        self._open.entries[name] = _Reservation(costs, [ruling for ruling in rulings if ruling.bucket], expires)
        return name

    def renew(self, body: Body, now: int) -> RenewAnswer:
        """Restarts the lifetime of every permit that has not expired."""
        name = _name(body)
        if reservation := self._open.entries.get(name):
            permits = [(part, part.bucket) for part in reservation.parts if isinstance(part.bucket, Permitted)]
            if not permits:
                raise Refused(422, "the reservation holds no permit that can be renewed", "reservation")
            renewed = [self._is_current(part) and bucket.renew(part.receipt, now) for part, bucket in permits]
            if all(renewed):
                return RenewAnswer(name, millis(min(part.match.rule.ttl for part, _ in permits)))
        elif (error := self._ids.not_open(name, now)).status == 404:
            raise error
        raise Refused(410, "a permit of the reservation has expired or was released", "reservation")

    def settle(self, body: Body, now: int) -> SettleAnswer:
        """Releases permits, refunds unused units and charges debt."""
        actuals, name = amounts(body, "actual"), _name(body)
        require(actuals, "actual", "is missing: report the usage in `actual` or `actuals`")
        reservation = self._open.entries.get(name)
        if reservation is None:
            raise self._ids.not_open(name, now)
        actuals, is_late = {**reservation.costs, **actuals}, reservation.is_idle(now)
        _check_reserved(reservation, actuals)
        if is_late and not reservation.has_excess(actuals):
            raise self._ids.not_open(name, now)
        del self._open.entries[name]

        units = {}
        for unit, reserved in reservation.costs.items():
            parts = [part for part in reservation.parts if part.match.rule.unit == unit]
            unused = 0 if is_late else reserved - actuals[unit]
            returned = min((self.refund(part, unused, now) for part in parts), default=0)
            charged = max((self._charge(part, actuals[unit] - reserved, now) for part in parts), default=0)
            units[unit] = SettledUnits(actual=actuals[unit], charged=charged, reserved=reserved, returned=returned)
        requests = units.pop("requests")
        return SettleAnswer(reservation=name, units=units or None, **vars(requests))

    def refund(self, part: Ruling, unused: int, now: int) -> int:
        """Refunds unused units, or releases a permit. Returns the number of units."""
        rule, key, cost = part.match
        units = cost if rule.is_of_permits else unused
        if part.bucket is None or units <= 0 or not self._is_current(part):
            return 0
        current = part.bucket.latest()
        has_changed = current is not part.bucket or (rule.rate, rule.capacity) != (
            current.rule.rate,
            current.rule.capacity,
        )
        if has_changed and rule.name.startswith(INLINE) and not rule.is_of_permits:
            return 0
        self._limiter.queues.wake(key)
        return part.bucket.refund_latest(part.receipt, units, now)

    def _charge(self, part: Ruling, debt: int, now: int) -> int:
        rule = self._debt_rule(part)
        if rule is None or min(debt, rule.max_debt) <= 0:
            return 0
        return self._limiter.charge(Match(rule, part.match.key, min(debt, rule.max_debt)), now).match.cost

    def _debt_rule(self, part: Ruling) -> Optional[Rule]:
        """The current form of the limit that a part's debt goes to; None if it takes no debt."""
        rule = part.match.rule
        if rule.is_of_permits:
            return None
        if rule.name.startswith(INLINE):
            return rule
        current = self._limiter.rules.get(rule.name)
        return current.scaled(self._limiter.permille) if current and not current.is_of_permits else None

    def _is_current(self, part: Ruling) -> bool:
        """False if the bucket was reset or evicted after the charge."""
        return part.bucket is not None and self._limiter.stored(part.match.key) is part.bucket.latest()


def _name(body: Body) -> str:
    name = body.get("reservation")
    require(name and isinstance(name, str), "reservation", "must be the `reservation` returned by a reserve request")
    return str(name)
