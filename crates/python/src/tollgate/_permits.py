"""The outstanding permits of one bucket of a concurrency limit."""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass


@dataclass
class Permit:
    """Units of a concurrency limit that this process holds. Times are in the unit of the owner's clock."""

    units: int
    #: Lifetime, which a renewal restarts.
    ttl: float
    expires: float
    #: Time from which the cluster is known to count the permit. Infinite if this process granted it.
    counted_from: float = math.inf


class Permits:
    """Permits in order of expiry, with running totals, so that a decision does not visit them all."""

    def __init__(self) -> None:
        self.by_holder: OrderedDict[Hashable, Permit] = OrderedDict()
        self.units = 0
        self._local_units = 0

    def add(self, holder: Hashable, permit: Permit) -> None:
        """Adds or replaces the permit of a holder."""
        self.remove(holder)
        is_in_order = not self.by_holder or permit.expires >= self.last_expiry()
        self.by_holder[holder] = permit
        self._count(permit, permit.units)
        if not is_in_order:
            # Permits of a bucket have the same lifetime, except after a change of the limit.
            self.by_holder = OrderedDict(sorted(self.by_holder.items(), key=lambda item: item[1].expires))

    def remove(self, holder: Hashable) -> None:
        """Releases the permit of a holder, if it has one."""
        if permit := self.by_holder.pop(holder, None):
            self._count(permit, -permit.units)

    def prune(self, now: float) -> None:
        """Removes the expired permits."""
        while self.by_holder and self.first_expiry() <= now:
            self.remove(next(iter(self.by_holder)))

    def first_expiry(self) -> float:
        """The earliest expiry. There must be a permit."""
        return next(iter(self.by_holder.values())).expires

    def last_expiry(self) -> float:
        """The latest expiry. There must be a permit."""
        return next(reversed(self.by_holder.values())).expires

    def counted(self, sent: float, holder: Hashable) -> int:
        """Units that the cluster is known to count in its response to the request that `holder` sent at `sent`."""
        units = self.units - self._local_units
        for other, permit in reversed(self.by_holder.items()):
            if permit.expires < sent + permit.ttl:
                break
            if other != holder and sent < permit.counted_from < math.inf:
                units -= permit.units
        return units

    def _count(self, permit: Permit, units: int) -> None:
        self.units += units
        if permit.counted_from == math.inf:
            self._local_units += units
