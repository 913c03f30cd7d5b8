"""Waits until a socket is ready."""

from __future__ import annotations

import select
from typing import Callable


def poller(descriptor: int, *, is_writing: bool = False) -> Callable[[float], object]:
    """A function that waits up to a number of milliseconds. Its result is true if the socket is ready or closed."""
    if hasattr(select, "poll"):
        poll = select.poll()
        poll.register(descriptor, select.POLLOUT if is_writing else select.POLLIN)
        return poll.poll
    # Windows and eventlet have no `poll`. Elsewhere `select` fails for descriptors above 1023.
    readers, writers = ([], [descriptor]) if is_writing else ([descriptor], [])
    return lambda timeout_ms: any(select.select(readers, writers, [], timeout_ms / 1000))
