"""Response cache and deduplication of concurrent calls."""

from __future__ import annotations

import pickle
import threading
from collections import OrderedDict, deque
from collections.abc import Collection, Hashable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Optional

#: TTL of a cached response, in seconds.
LIFETIME = 3600.0
#: Maximum number of completed calls in the deduplication window. Beyond it, the oldest is dropped.
MAX_RECENT = 1_000

#: The context, tags and epoch of a response.
Scope = tuple[str, frozenset[str], str]


@dataclass
class _Entry:
    answer: Any
    size: int
    expires: float
    context: str
    tags: frozenset[str]
    epoch: str

    @property
    def scope(self) -> Scope:
        return self.context, self.tags, self.epoch


class AnswerCache:
    """LRU response cache, bounded by total size and number of entries."""

    def __init__(self, max_bytes: int, max_entries: int) -> None:
        self._max_bytes = max_bytes
        self._max_entries = max_entries
        self._entries: OrderedDict[Hashable, _Entry] = OrderedDict()
        self._lock = threading.Lock()
        self.size = 0

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: Hashable, now: float, epoch: str = "") -> Optional[tuple[Any]]:
        """Returns the cached response, or None on a miss. It is wrapped in a tuple because it may itself be None."""
        with self._lock:
            entry = self._entries.get(key)
            if entry is None or entry.expires <= now or entry.epoch != epoch:
                self._remove(key)
                return None
            self._entries.move_to_end(key)
            return (entry.answer,)

    def put(self, key: Hashable, answer: Any, context: str, tags: Collection[str], now: float, epoch: str = "") -> None:
        """Caches a response, unless it is larger than the whole cache."""
        entry = _Entry(answer, _size(answer), now + LIFETIME, context, frozenset(tags), epoch)
        with self._lock:
            self._remove(key)
            if entry.size > self._max_bytes or not self._max_entries:
                return
            self._entries[key] = entry
            self.size += entry.size
            while self.size > self._max_bytes or len(self._entries) > self._max_entries:
                self._remove(next(iter(self._entries)))

    def invalidate(self, context: Optional[str], tag: Optional[str]) -> None:
        """Removes the responses that match `context` and `tag`. None matches everything."""
        with self._lock:
            for key, entry in list(self._entries.items()):
                if context in (None, entry.context) and (tag is None or tag in entry.tags):
                    self._remove(key)

    def scopes(self) -> set[Scope]:
        """Returns the scopes of the cached responses."""
        with self._lock:
            return {entry.scope for entry in self._entries.values()}

    def expire(self, scope: Scope) -> None:
        """Removes the responses of a scope whose epoch has ended."""
        with self._lock:
            for key in [key for key, entry in self._entries.items() if entry.scope == scope]:
                self._remove(key)

    def _remove(self, key: Hashable) -> None:
        entry = self._entries.pop(key, None)
        self.size -= entry.size if entry else 0


def _size(answer: Any) -> int:
    try:
        return len(pickle.dumps(answer))
    except Exception:  # noqa: BLE001 - pickling may raise anything
        # The size is unknown, so assume a short response.
        return 1024


class SharedCalls:
    """Shares one response among identical calls that overlap or arrive within the deduplication window.

    A call's future resolves to its response in a tuple, to an empty tuple if the response cannot be shared, or to None
    if the call failed.
    """

    def __init__(self, window: float) -> None:
        self._window = window
        self._calls: dict[Hashable, Future[Any]] = {}
        #: The end of each completed call's window and its key, oldest first.
        self._recent: deque[tuple[float, Hashable]] = deque()
        self._lock = threading.Lock()

    def join(self, key: Hashable, now: float) -> Optional[Future[Any]]:
        """Returns an identical call's future. On None, the caller must make the call and then `finish` it."""
        with self._lock:
            while self._recent and (self._recent[0][0] <= now or len(self._recent) > MAX_RECENT):
                del self._calls[self._recent.popleft()[1]]
            if key in self._calls:
                return self._calls[key]
            self._calls[key] = Future()
            return None

    def finish(self, key: Hashable, outcome: Optional[tuple[Any, ...]], now: float) -> None:
        """Wakes the waiting callers. A response also goes to the calls that arrive within the window."""
        with self._lock:
            future = self._calls[key]
            if outcome:
                self._recent.append((now + self._window, key))
            else:
                del self._calls[key]
        future.set_result(outcome)
