"""The pool of connections that have no request in flight."""

from __future__ import annotations

import contextlib
from collections import deque
from typing import Callable, Generic, Optional, Protocol, TypeVar

from tollgate._clock import monotonic

#: Maximum number of idle connections per node.
KEPT_CONNECTIONS = 100
#: Idle timeout in seconds. Shorter than the server's, so the client closes first.
KEPT_FOR = 5.0


class Pooled(Protocol):
    """A connection that can be pooled."""

    #: False if the connection is closed or must be closed.
    is_reusable: bool
    #: See `poller`.
    poll: Callable[[float], object]

    def close(self) -> None:
        """Closes the connection without waiting."""


C = TypeVar("C", bound=Pooled)


class IdleConnections(Generic[C]):
    """Idle connections by node. Threads and signal handlers need no lock: operations on a deque are atomic."""

    def __init__(self) -> None:
        self._idle: dict[str, deque[tuple[float, C]]] = {}
        self._next_sweep = 0.0
        self._is_closed = False

    def take(self, node: str) -> Optional[C]:
        """Removes and returns the most recently used connection that is still open."""
        self._is_closed = False
        while True:
            try:
                expires, connection = self._idle[node].pop()
            except LookupError:
                return None
            # A readable connection was closed by the server, or has unsolicited data. This check must precede the
            # request: a failure after it does not show whether the request was decided.
            if connection.is_reusable and monotonic() < expires and not connection.poll(0):
                return connection
            connection.close()

    def put(self, node: str, connection: C) -> None:
        """Stores a connection after a request, or closes it."""
        now, idle = monotonic(), self._idle.get(node)
        if idle is None:
            idle = self._idle.setdefault(node, deque())
        if connection.is_reusable and len(idle) < KEPT_CONNECTIONS and not self._is_closed:
            idle.append((now + KEPT_FOR, connection))
        else:
            connection.close()
        if now >= self._next_sweep:
            self._next_sweep = now + KEPT_FOR
            self._sweep(now)

    def close(self) -> None:
        """Closes the idle connections, and those that are returned before the next `take`."""
        self._is_closed = True
        self._sweep(float("inf"))

    def _sweep(self, now: float) -> None:
        for node, idle in self._idle.copy().items():
            with contextlib.suppress(IndexError):
                while idle[0][0] <= now:
                    idle.popleft()[1].close()
                    if not idle:
                        self._idle.pop(node, None)
