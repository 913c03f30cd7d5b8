"""The two clocks of the package, which differ while a test simulates time with freezegun or time-machine.

Network deadlines and renewals use `monotonic`, which is always real. Limits and caches use `program_clock`, which
follows the simulation.
"""

from __future__ import annotations

import contextlib
import functools
import os
import sys
import threading
import time
from collections.abc import Iterator
from typing import Callable, Optional, cast

SECOND = 1_000_000_000


def _real(name: str) -> Callable[[], float]:
    """A function of `time`, even if it is imported while freezegun is active."""
    # freezegun replaces every module variable that holds the function itself, but not a wrapper.
    return functools.partial(getattr(sys.modules.get("freezegun.api"), f"real_{name}", getattr(time, name)))


#: Real seconds since an arbitrary start. Before version 3, time-machine replaces the code of `time.monotonic` itself.
monotonic = _real("perf_counter")
_monotonic_ns = cast("Callable[[], int]", _real("perf_counter_ns"))
_time_ns = cast("Callable[[], int]", _real("time_ns"))


def is_frozen() -> bool:
    """True while a test controls `time.monotonic`, and with it the timers of an event loop."""
    return _is_freezegun_active() or (
        _is_travelling() and hasattr(sys.modules["time_machine"].escape_hatch.time, "monotonic")
    )


def _is_freezegun_active() -> bool:
    freezegun = sys.modules.get("freezegun.api")
    return freezegun is not None and time.monotonic is getattr(freezegun, "fake_monotonic", None)


def _is_travelling() -> bool:
    escape_hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    return escape_hatch is not None and bool(escape_hatch.is_travelling())


def is_simulated() -> bool:
    """True while a test controls `time.time`."""
    return _is_freezegun_active() or _is_travelling()


def _real_unix_ns() -> int:
    return int(sys.modules["time_machine"].escape_hatch.time.time_ns()) if _is_travelling() else _time_ns()


class Moment(int):
    """A reading of `ProgramClock` that is not the Unix time, because a test has moved the date."""

    #: Nanoseconds by which the reading is ahead of the date.
    skew: int


class ProgramClock:
    """Nanoseconds that start at the Unix time and never go back. Adjustments of the system's clock have no effect.

    In a simulation it advances by each move forward and by each wait. A move back, and the return to real time, take
    no time: they neither refill a bucket nor delay its refill.
    """

    def __init__(self) -> None:
        self._start = self._now = _real_unix_ns()
        #: The difference to real monotonic time: at the start, and since the last simulated reading.
        self._first_offset = self._offset = self._start - _monotonic_ns()
        #: The simulated Unix time at the last reading, or None if that was real.
        self._simulated: Optional[int] = None
        self._skew = 0
        self._new_lock()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._new_lock)

    def _new_lock(self) -> None:
        # Reentrant, because a signal handler may run in the thread that holds it.
        self._lock = threading.RLock()

    def now(self) -> int:
        """The current time. It is a `Moment` if it differs from the date."""
        with self._lock:
            if is_simulated():
                # freezegun computes nanoseconds from a float, so only the microseconds are exact.
                self._follow(round(time.time() * 1e6) * 1000)
            else:
                self._now, self._simulated = self._offset + _monotonic_ns(), None
                self._skew = self._offset - self._first_offset
            if not self._skew:
                return self._now
            moment = Moment(self._now)
            moment.skew = self._skew
            return moment

    def seconds(self) -> float:
        """Seconds since the clock was created."""
        return (self.now() - self._start) / SECOND

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        """Counts the real duration of a block, so that a wait ends even if time is frozen."""
        began, real_began = self.now(), _monotonic_ns()
        try:
            yield
        finally:
            with self._lock:
                now = self.now()
                if self._simulated is not None:
                    self._set(max(now, began + _monotonic_ns() - real_began))

    def _follow(self, unix_ns: int) -> None:
        if self._simulated is None:
            self._now, last = self._offset + _monotonic_ns(), _real_unix_ns()
        else:
            last = self._simulated
        self._set(self._now + max(unix_ns - last, 0))
        if unix_ns != self._simulated:
            self._simulated, self._skew = unix_ns, self._now - unix_ns

    def _set(self, now: int) -> None:
        self._now, self._offset = now, now - _monotonic_ns()


program_clock = ProgramClock()
