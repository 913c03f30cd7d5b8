"""The in-process nodes of this process: one for `memory://`, and one that captures all clients during a test."""

from __future__ import annotations

import contextlib
import math
import os
from collections.abc import Iterator
from typing import Optional

from tollgate._clock import program_clock
from tollgate._memory.clock import SystemClock
from tollgate._memory.manual_clock import ManualClock
from tollgate._memory.node import MemoryNode

#: Seconds that the clients' clock skips before and after a test, so that cached values and backoffs expire.
TEST_GAP = 3600


class Registry:
    """Selects the node and the clock of all clients."""

    def __init__(self) -> None:
        self.shared = MemoryNode(SystemClock())
        self.captor: Optional[MemoryNode] = None
        #: The clock of `captor`.
        self.test_clock: Optional[ManualClock] = None
        self._skipped = 0.0
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self._lock, after_in_parent=self._unlock, after_in_child=self._forked)

    def monotonic(self) -> float:
        """Seconds since an arbitrary start. They do not go back when a test ends."""
        clock = self.test_clock
        return clock.monotonic() if clock else program_clock.seconds() + self._skipped

    @contextlib.contextmanager
    def capture(self) -> Iterator[ManualClock]:
        """Sends all calls to a new node, which has the limits of `memory://` but no usage."""
        outer, clock = (self.captor, self.test_clock), ManualClock(math.ceil(self.monotonic()) + TEST_GAP)
        with self.shared.lock:
            self.captor, self.test_clock = MemoryNode(clock, self.shared.limiter.rules.values()), clock
        try:
            yield clock
        finally:
            with self.shared.lock:
                self._skipped = clock.monotonic() + TEST_GAP - program_clock.seconds()
                self.captor, self.test_clock = outer

    def _lock(self) -> None:
        # A child must not inherit a half-made decision.
        self.shared.lock.acquire()
        if self.captor:
            self.captor.lock.acquire()

    def _unlock(self) -> None:
        for node in filter(None, (self.captor, self.shared)):
            node.lock.release()

    def _forked(self) -> None:
        for node in filter(None, (self.captor, self.shared)):
            node.forked()


registry = Registry()
