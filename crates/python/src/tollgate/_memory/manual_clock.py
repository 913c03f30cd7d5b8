"""A clock that moves only when a test or a wait moves it."""

from __future__ import annotations

import asyncio
import heapq
import itertools
import math
import threading

from tollgate._memory.clock import SECOND, Wait, sleep, sleep_async

#: Monday, 1 January 2024, 00:00 UTC, which starts a calendar day, week and month.
START = 1_704_067_200 * SECOND
#: Real seconds that another thread or task has to release a permit, before the clock skips the wait for it.
RELEASE_GRACE = 1.0
#: Iterations of an event loop before the clock moves, so that runnable tasks reach their own waits first.
IDLE_ITERATIONS = 20


class ManualClock:
    """Ends each wait by advancing the time. The tasks of an event loop resume in the order of their deadlines."""

    def __init__(self, monotonic_start: int) -> None:
        self._now = START
        self._monotonic_start = monotonic_start
        self._lock = threading.Lock()
        self._numbers = itertools.count()
        #: A heap of the waiting tasks of each event loop.
        self._sleepers: dict[asyncio.AbstractEventLoop, list[tuple[int, int, Wait, asyncio.Future[None]]]] = {}

    def now(self) -> int:
        """The current time."""
        return self._now

    def monotonic(self) -> float:
        """Seconds since an arbitrary start."""
        return self._monotonic_start + (self._now - START) / SECOND

    def advance(self, span: int) -> None:
        """Moves the clock forward."""
        with self._lock:
            self._now += span

    def after(self, seconds: float) -> Wait:
        """A wait of at least `seconds`, rounded up to a microsecond so that `monotonic` changes."""
        return Wait(self._now + max(math.ceil(round(seconds * 1e6, 1)), seconds > 0) * 1000)

    def wait(self, wait: Wait) -> None:
        """Skips the wait of a thread."""
        if wait.reason != "time":
            sleep(self._grace(wait), wait.wake)
        self._skip(wait)

    async def wait_async(self, wait: Wait) -> None:
        """Skips the wait of a task, after the waits that end earlier."""
        if wait.reason != "time":
            await sleep_async(self._grace(wait), wait.wake)
        if _was_woken(wait):
            return

        loop = asyncio.get_running_loop()
        if loop not in self._sleepers:
            self._sleepers[loop] = []
            loop.call_soon(self._resume_next, loop, IDLE_ITERATIONS)
        resumed = loop.create_future()
        heapq.heappush(self._sleepers[loop], (wait.until, next(self._numbers), wait, resumed))
        await resumed

    def _grace(self, wait: Wait) -> float:
        # Only the first request in a queue moves the clock. It wakes the next one when it leaves.
        seconds = (wait.until - self._now) / SECOND
        return max(seconds, RELEASE_GRACE) if wait.reason == "turn" else min(seconds, RELEASE_GRACE)

    def _resume_next(self, loop: asyncio.AbstractEventLoop, iterations: int) -> None:
        if not self._sleepers[loop]:
            del self._sleepers[loop]
            return
        if not iterations:
            _, _, wait, resumed = heapq.heappop(self._sleepers[loop])
            if not resumed.cancelled():
                self._skip(wait)
                resumed.set_result(None)
        loop.call_soon(self._resume_next, loop, iterations - 1 if iterations else IDLE_ITERATIONS)

    def _skip(self, wait: Wait) -> None:
        if not _was_woken(wait):
            with self._lock:
                self._now = max(self._now, wait.until)


def _was_woken(wait: Wait) -> bool:
    return wait.wake is not None and wait.wake.done() and not wait.wake.cancelled()
