"""Tracks the default limits that requests hold on their way to a limit of their own.

Most holds are refunded within milliseconds. A request that one of them crowds out therefore waits and retries.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Hashable
from concurrent.futures import Future

from tollgate._clock import monotonic
from tollgate._gate import Gate
from tollgate._memory.clock import sleep, sleep_async
from tollgate._side_loop import on_asyncio
from tollgate.async_client import AsyncClient

#: Maximum seconds that a request waits for the holds of others. It is then denied.
MAX_WAIT = 5.0


class Hold:
    """One attempt to reserve some buckets. It begins before the call is sent."""

    def __init__(self, buckets: Hashable) -> None:
        self._ended: Future[None] = Future()
        # A waiter that gives up must not cancel it for the others.
        self._ended.set_running_or_notify_cancel()
        self._has_seen_refund = False
        self._buckets = buckets
        with _open.lock:
            self._rivals = _open.holds.setdefault(buckets, set())
            self._rivals.add(self)

    def end(self, *, is_refunded: bool) -> None:
        """Reports that the units are refunded, charged for good, or were never granted."""
        with _open.lock:
            for rival in self._rivals if is_refunded else ():
                rival._has_seen_refund = True
            self._rivals.discard(self)
            if not self._rivals and _open.holds.get(self._buckets) is self._rivals:
                del _open.holds[self._buckets]
        if not self._ended.done():
            self._ended.set_result(None)

    async def outlast_rivals(self, gate: Gate, until: float) -> bool:
        """Waits after a denial. Returns True if another hold was refunded since this one began."""
        self._ended.set_result(None)
        for rival in self._rivals.copy():
            if self._has_seen_refund or (left := until - monotonic()) <= 0:
                break
            if rival._ended.done():
                continue
            if isinstance(gate.client, AsyncClient):
                await on_asyncio(sleep_async)(left, rival._ended)
            else:
                sleep(left, rival._ended)
        return self._has_seen_refund and monotonic() < until


class _Open:
    """The holds of this process by their buckets: at most one for each middleware of each request in flight."""

    def __init__(self) -> None:
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self.lock = threading.RLock()
        self.holds: dict[Hashable, set[Hold]] = {}


_open = _Open()
