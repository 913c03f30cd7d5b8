"""First-in, first-out queues for the callers of a `Limiter`."""

from __future__ import annotations

import contextlib
import os
import threading
from collections import OrderedDict
from collections.abc import Hashable, Iterator
from typing import Callable


class Turns:
    """Queues by key. A queue has one entry for each waiting thread or task, and is removed when it is empty."""

    def __init__(self) -> None:
        self._start()

    def _start(self) -> None:
        # Reentrant, because the garbage collector can close an abandoned coroutine at any point.
        self._lock = threading.RLock()
        self._queues: dict[Hashable, OrderedDict[object, Callable[[], object]]] = {}
        self._pid = os.getpid()

    @contextlib.contextmanager
    def join(self, key: Hashable, wake: Callable[[], object]) -> Iterator[None]:
        """Holds a place in a queue until the block ends. Calls `wake` once, when the place is the first."""
        if self._pid != os.getpid():
            # The parent's waiters do not run in a forked child.
            self._start()
        place, lock, queues = object(), self._lock, self._queues
        with lock:
            queue = queues.setdefault(key, OrderedDict())
            queue[place] = wake
            if len(queue) == 1:
                wake()
        try:
            yield
        finally:
            with lock:
                was_first = next(iter(queue)) is place
                del queue[place]
                if not queue:
                    del queues[key]
                elif was_first:
                    next(iter(queue.values()))()
