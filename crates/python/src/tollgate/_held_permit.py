"""Renews the concurrency permits of a `Limiter` block, and releases them at its end.

Renewals use real time, because waiting on a test clock would advance it.
"""

from __future__ import annotations

import asyncio
import logging
import os
import threading
from collections.abc import Coroutine
from typing import Any, TypeVar

from tollgate import _timers
from tollgate.async_client import AsyncClient
from tollgate.client import Client
from tollgate.errors import TollgateError, Unavailable
from tollgate.models import AcquireAnswer

logger = logging.getLogger("tollgate")

T = TypeVar("T")

#: Seconds before the first renewal, whose response gives the lifetime of the shortest permit.
FIRST_RENEWAL = 0.5
#: Minimum seconds between renewals, which bounds the traffic for a very short `ttl`.
MIN_RENEWAL = 0.01
_UNRELEASED = "failed to release a permit; it expires after its ttl: %s"
#: An event loop references its tasks weakly.
_tasks: set[asyncio.Task[Any]] = set()


def detach(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task that may outlive its caller."""
    task = asyncio.create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


def _delay(ttl_ms: int) -> float:
    """A third of the lifetime, which leaves time for a second attempt."""
    return max(ttl_ms / 3000, MIN_RENEWAL)


def _first_delay(answer: AcquireAnswer) -> float:
    return min(_delay(answer.ttl_ms), FIRST_RENEWAL) if answer.ttl_ms else FIRST_RENEWAL


class HeldPermit:
    """The permits of a decision, if it has any."""

    def __init__(self, client: Client, answer: AcquireAnswer, cost: int) -> None:
        self._client, self._reservation, self._cost = client, answer.reservation or "", cost
        self._pid = os.getpid()
        if self._reservation:
            self._released = threading.Event()
            threading.Thread(
                target=self._renew, args=(_first_delay(answer),), name="tollgate-renew", daemon=True
            ).start()

    def release(self) -> None:
        """Releases the permits, unless they belong to the parent of this process."""
        if self._reservation and self._pid == os.getpid():
            self._released.set()
            try:
                self._client.settle(self._reservation, actual=self._cost)
            except TollgateError as error:
                logger.warning(_UNRELEASED, error)

    def _renew(self, delay: float) -> None:
        while not self._released.wait(delay):
            try:
                delay = _delay(self._client.renew(self._reservation).ttl_ms)
            except Unavailable:
                continue
            except TollgateError:
                return


class AsyncHeldPermit:
    """Like `HeldPermit`, for asyncio."""

    def __init__(self, client: AsyncClient, answer: AcquireAnswer, cost: int) -> None:
        self._client, self._reservation, self._cost = client, answer.reservation or "", cost
        self._renewal = detach(self._renew(_first_delay(answer))) if self._reservation else None

    async def release(self) -> None:
        """Releases the permits, even if the caller is cancelled meanwhile."""
        if self._renewal:
            self._renewal.cancel()
            await asyncio.shield(detach(self._settle()))

    async def _settle(self) -> None:
        try:
            await self._client.settle(self._reservation, actual=self._cost)
        except TollgateError as error:
            logger.warning(_UNRELEASED, error)

    async def _renew(self, delay: float) -> None:
        while True:
            await _timers.sleep(delay)
            try:
                delay = _delay((await self._client.renew(self._reservation)).ttl_ms)
            except Unavailable:
                continue
            except TollgateError:
                return
