"""The pytest fixture `tollgate_clock`. Installing the package registers it."""

from __future__ import annotations

import math
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Union

import pytest

from tollgate._memory.clock import SECOND
from tollgate._memory.manual_clock import START, ManualClock
from tollgate._memory.registry import registry

__all__ = ["Clock", "tollgate_clock"]


class Clock:
    """The time that limits use during a test. It starts on Monday, 1 January 2024 at 00:00 UTC."""

    def __init__(self, clock: ManualClock) -> None:
        self._clock = clock

    @property
    def elapsed(self) -> float:
        """Seconds that the clock has moved in this test, including waits."""
        return (self._clock.now() - START) / SECOND

    @property
    def now(self) -> datetime:
        """The current time in UTC."""
        return datetime.fromtimestamp(self._clock.now() / SECOND, timezone.utc)

    def advance(self, seconds: Union[float, timedelta]) -> None:
        """Moves the clock forward.

        Raises:
            ValueError: The span is negative or not finite.
        """
        span = seconds.total_seconds() if isinstance(seconds, timedelta) else seconds
        if not 0 <= span < math.inf:
            raise ValueError(f"seconds: must be 0 or more and finite, not {seconds!r}")
        self._clock.advance(round(span * SECOND))


@pytest.fixture
def tollgate_clock() -> Iterator[Clock]:
    """Decides the calls of all Tollgate clients in memory, with full buckets and a clock that the test moves.

    It applies to clients with any URL, including those created before the test. Waits advance the clock.
    """
    with registry.capture() as clock:
        yield Clock(clock)
