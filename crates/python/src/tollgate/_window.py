"""Usage of a window, counted in time slices as a node does. Times are in the unit of the caller's clock."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

#: Slices per sliding window. A unit can count for up to 1/32 of the window too long, but never expires early.
SLICES = 32


class Use(NamedTuple):
    """Units spent in one slice."""

    #: Expiry of the slice's most recent unit. All its units count until then.
    until: float
    units: int
    #: Identifies the slice.
    slot: float


#: The slices that still count, in order of expiry.
Uses = tuple[Use, ...]


def unexpired(uses: Uses, now: float) -> Uses:
    """Drops the expired slices."""
    return tuple(use for use in uses if use.until > now) if uses and uses[0].until <= now else uses


def spend(uses: Uses, new: Use) -> Uses:
    """Adds units to their slice."""
    for use in uses:
        if use.slot == new.slot:
            new = Use(max(use.until, new.until), use.units + new.units, new.slot)
    return tuple(sorted([*(use for use in uses if use.slot != new.slot), new]))


def freed_at(expiries: Iterable[tuple[float, int]], excess: int, now: float) -> float:
    """Time at which `excess` units have expired, or all if there are fewer. Takes times and units in order."""
    for until, units in expiries:
        if excess <= 0:
            break
        now, excess = until, excess - units
    return now
