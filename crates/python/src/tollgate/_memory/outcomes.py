"""Counts recent upstream calls and their failures."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from tollgate._memory.clock import SECOND

SLOT = 10 * SECOND
#: Slots in 15 minutes, the longest span that a rule reads.
SLOTS = 90
#: Minimum number of calls for an error rate to count.
MIN_CALLS = 20


class Calls(NamedTuple):
    """Calls within a span."""

    made: int = 0
    failed: int = 0

    @property
    def error_rate(self) -> float:
        """The fraction of calls that failed."""
        return self.failed / max(self.made, 1)


class Outcomes:
    """Calls by time slot."""

    def __init__(self) -> None:
        self._slots: deque[tuple[int, Calls]] = deque(maxlen=SLOTS)

    def count(self, has_failed: bool, now: int) -> None:
        """Records a call."""
        calls = self._slots.pop()[1] if self._slots and self._slots[-1][0] == now // SLOT else Calls()
        self._slots.append((now // SLOT, Calls(calls.made + 1, calls.failed + has_failed)))

    def within(self, span: int, now: int) -> Calls:
        """The calls in the last `span`, rounded up to whole slots."""
        recent = [calls for slot, calls in self._slots if (now // SLOT - slot) * SLOT < span]
        return Calls(sum(calls.made for calls in recent), sum(calls.failed for calls in recent))
