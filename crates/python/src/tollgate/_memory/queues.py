"""Requests that wait for their turn at a bucket."""

from __future__ import annotations

import contextlib
import itertools
from concurrent.futures import Future, InvalidStateError
from typing import Optional

#: Maximum number of waiting requests per bucket. Further requests are denied immediately.
MAX_QUEUED = 1024


class Queues:
    """A request waits at one bucket at a time. Tickets order all requests, so two never wait for each other."""

    def __init__(self) -> None:
        self.tickets = itertools.count()
        #: By bucket and ticket: the units of a request, and the future that wakes it.
        self._queues: dict[int, dict[int, tuple[int, Future[None]]]] = {}
        self._places: dict[int, int] = {}

    def ahead(self, key: int, ticket: float) -> int:
        """Units of the requests with an earlier ticket."""
        queue = self._queues.get(key)
        return sum(units for other, (units, _) in queue.items() if other < ticket) if queue else 0

    def join(self, key: int, ticket: int, units: int) -> Optional[Future[None]]:
        """Queues a request, and returns the future that wakes it. Returns None if the queue is full."""
        if self._places.get(ticket) != key:
            self.leave(ticket)
            if len(self._queues.get(key, ())) >= MAX_QUEUED:
                return None
        wake: Future[None] = Future()
        self._queues.setdefault(key, {})[ticket] = units, wake
        self._places[ticket] = key
        return wake

    def leave(self, ticket: int) -> None:
        """Removes a request from its queue, if it is in one."""
        key = self._places.pop(ticket, None)
        if key is not None:
            del self._queues[key][ticket]
            if not self._queues[key]:
                del self._queues[key]
            self.wake(key)

    def wake(self, key: int) -> None:
        """Makes the first request at a bucket check it again."""
        if queue := self._queues.get(key):
            # The request may be awake already.
            with contextlib.suppress(InvalidStateError):
                queue[min(queue)][1].set_result(None)

    def wake_all(self) -> None:
        """Wakes the first request at every bucket."""
        for key in self._queues:
            self.wake(key)
