"""A bounded table that evicts only entries that no longer matter."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, Protocol, TypeVar

from tollgate.errors import NotServed

#: Entries that are checked for each new one. More than one lets the table shrink.
SWEEP = 2
#: Entries that are checked before a full table rejects a new one.
SWEEP_WHEN_FULL = 256


class Entry(Protocol):
    """A value that expires."""

    def is_idle(self, now: int) -> bool:
        """True if the entry can be removed without loss."""


E = TypeVar("E", bound=Entry)


class Table(Generic[E]):
    """Entries by key. Call `make_room` before adding one."""

    def __init__(self, noun: str, bound: int) -> None:
        self.entries: OrderedDict[Hashable, E] = OrderedDict()
        self._noun = noun
        self._bound = bound

    def make_room(self, count: int, now: int) -> None:
        """Evicts some idle entries. Raises `NotServed`, as a full node does, if `count` new ones do not fit."""
        if not count:
            return
        checks = SWEEP * count + (SWEEP_WHEN_FULL if len(self.entries) + count > self._bound else 0)
        for _ in range(min(checks, len(self.entries))):
            key = next(iter(self.entries))
            if self.entries[key].is_idle(now):
                del self.entries[key]
            else:
                self.entries.move_to_end(key)
        if len(self.entries) + count > self._bound:
            raise NotServed(503, f"memory:// has reached its maximum of {self._bound} {self._noun}", retry_after=1.0)
