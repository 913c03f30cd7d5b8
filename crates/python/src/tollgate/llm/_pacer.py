"""Spaces the provider calls of a process."""

from __future__ import annotations

import threading
from typing import Optional


class Pacer:
    """Assigns start times in order of arrival, so that more threads do not make more calls."""

    def __init__(self) -> None:
        self._delay = 0.0
        self._last = float("-inf")
        self._lock = threading.Lock()

    def reserve(self, delay: float, now: float, deadline: float) -> Optional[float]:
        """Returns a time `delay` after both `now` and the previous start, or None if that is past the deadline."""
        with self._lock:
            if delay != self._delay:
                # The mode changed, so the waiting calls will reserve again.
                self._delay, self._last = delay, now
            start = max(now, self._last) + delay
            if delay and start > deadline:
                return None
            self._last = start
            return start
