"""The clock of the in-process node, and the waits that its calls request."""

from __future__ import annotations

import asyncio
import concurrent.futures
import time
from collections.abc import Generator
from typing import Literal, NamedTuple, Optional, TypeVar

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
    """Real time. Like a shard's clock, it starts at the wall clock and ignores later adjustments."""

    def __init__(self) -> None:
        self._offset = time.time_ns() - time.monotonic_ns()

    def now(self) -> int:
        """The current time."""
        return self._offset + time.monotonic_ns()

    def wait(self, wait: Wait) -> None:
        """Blocks the calling thread."""
        sleep((wait.until - self.now()) / SECOND, wait.wake)

    async def wait_async(self, wait: Wait) -> None:
        """Suspends the calling task."""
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
        await asyncio.sleep(seconds)
        return
    woken = asyncio.wrap_future(wake)
    try:
        await asyncio.wait([woken], timeout=seconds)
    finally:
        woken.cancel()
