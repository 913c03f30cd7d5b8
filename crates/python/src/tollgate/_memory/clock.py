"""The clock of the in-process node, and the waits that its calls request."""

from __future__ import annotations

import asyncio
import concurrent.futures
import time
from collections.abc import Generator
from typing import Literal, NamedTuple, Optional, TypeVar

from tollgate import _timers
from tollgate._clock import program_clock

T = TypeVar("T")

MILLISECOND = 1_000_000
SECOND = 1000 * MILLISECOND


class Wait(NamedTuple):
    """Step: wait until a time, or until `wake` completes."""

    until: int
    wake: Optional[concurrent.futures.Future[None]] = None
    #: The caller needs time to pass, a permit to be released, or earlier requests to leave the queue.
    reason: Literal["time", "permit", "turn"] = "time"


#: A call in progress. It yields its waits and returns its response.
Waiting = Generator[Wait, None, T]


def millis(span: int) -> int:
    """Converts nanoseconds to milliseconds, rounding up."""
    return -(-span // MILLISECOND)


class SystemClock:
    """The time of the program. Its waits take real time."""

    def now(self) -> int:
        """The current time."""
        return program_clock.now()

    def wait(self, wait: Wait) -> None:
        """Blocks the calling thread."""
        with program_clock.waiting():
            sleep((wait.until - self.now()) / SECOND, wait.wake)

    async def wait_async(self, wait: Wait) -> None:
        """Suspends the calling task."""
        with program_clock.waiting():
            await sleep_async((wait.until - self.now()) / SECOND, wait.wake)


def sleep(seconds: float, wake: Optional[concurrent.futures.Future[None]]) -> None:
    """Sleeps in real time, unless `wake` completes first."""
    if wake is None:
        time.sleep(max(seconds, 0))
    else:
        concurrent.futures.wait([wake], seconds)


async def sleep_async(seconds: float, wake: Optional[concurrent.futures.Future[None]]) -> None:
    """Like `sleep`, for asyncio."""
    if wake is None:
        await _timers.sleep(seconds)
        return
    woken = asyncio.wrap_future(wake)
    try:
        await _timers.wait_first([woken], seconds)
    finally:
        woken.cancel()
