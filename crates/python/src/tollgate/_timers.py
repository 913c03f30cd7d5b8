"""Waits for asyncio that take real time, even while a test has stopped the clock of the event loop."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Collection
from typing import Any, Callable, Optional, Protocol

from tollgate._clock import is_frozen, monotonic


class Timer(Protocol):
    """A scheduled callback."""

    def cancel(self) -> None:
        """Stops the timer."""


def call_later(loop: asyncio.AbstractEventLoop, seconds: float, callback: Callable[[], object]) -> Timer:
    """Schedules a callback on a loop. It runs early if time is frozen meanwhile, so it must check `monotonic`."""
    if not is_frozen():
        return loop.call_later(seconds, callback)

    def hand_over() -> None:
        # RuntimeError means that the loop is closed.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(callback)

    timer = threading.Timer(min(seconds, threading.TIMEOUT_MAX), hand_over)
    timer.daemon = True
    timer.start()
    return timer


async def wait_first(futures: Collection[asyncio.Future[Any]], seconds: Optional[float]) -> None:
    """Waits until one of the futures is done or the time has passed. It cancels none of them."""
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[None] = loop.create_future()
    until = monotonic() + (seconds or 0)
    timer: Optional[Timer] = None

    def end(_: object = None) -> None:
        if not ended.done():
            ended.set_result(None)

    def check() -> None:
        nonlocal timer
        if ended.done() or (left := until - monotonic()) <= 0:
            end()
        else:
            timer = call_later(loop, left, check)

    timer = None if seconds is None else call_later(loop, seconds, check)
    for future in futures:
        future.add_done_callback(end)
    try:
        await ended
    finally:
        if timer is not None:
            timer.cancel()
        for future in futures:
            future.remove_done_callback(end)


async def sleep(seconds: float) -> None:
    """Like `asyncio.sleep`."""
    await (wait_first((), seconds) if is_frozen() and seconds > 0 else asyncio.sleep(seconds))
