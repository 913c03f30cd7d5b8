"""Response cache and deduplication of concurrent calls."""

from __future__ import annotations

import hashlib
import pickle
import threading
from collections import OrderedDict
from collections.abc import Collection, Hashable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Optional

#: TTL of a cached response, in seconds.
LIFETIME = 3600.0
#: Maximum temperature of a cacheable call. Above it, callers expect a different response each time.
MAX_TEMPERATURE = 0.3


class _Same:
    """Wrapper that compares an object by identity. It keeps the object alive, so that its id is not reused."""

    def __init__(self, value: object) -> None:
        self._value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Same) and other._value is self._value

    def __hash__(self) -> int:
        return id(self._value)


def key_of(value: Any) -> tuple[object, ...]:
    """Builds a hashable key from the arguments of a call, equal for equal arguments.

    Objects without value equality, such as the `self` of a method, are compared by identity.
    """
    kind = type(value)
    if isinstance(value, Mapping):
        return kind, frozenset((name, key_of(inner)) for name, inner in value.items())
    if isinstance(value, (list, tuple)):
        return kind, tuple(map(key_of, value))
    if isinstance(value, str):
        # Prompts may be long, so only their digest is kept.
        return kind, hashlib.blake2b(value.encode("utf-8", "surrogatepass"), digest_size=16).digest()
    try:
        hash(value)
    except TypeError:
        return kind, _content(value)
    # The type is included because 1, 1.0 and True are equal.
    return kind, value


def _content(value: object) -> object:
    try:
        return pickle.dumps(value)
    except Exception:  # noqa: BLE001 - pickling may raise anything
        return _Same(value)


def is_cacheable(arguments: Mapping[str, Any]) -> bool:
    """True if the response to a call with these arguments may be cached."""
    temperature = arguments.get("temperature")
    return temperature is None or temperature <= MAX_TEMPERATURE


@dataclass
class _Entry:
    answer: Any
    size: int
    expires: float
    context: str
    tags: frozenset[str]


class AnswerCache:
    """LRU response cache, bounded by total size and number of entries.

    Callers get the same object each time, as with `functools.lru_cache`.
    """

    def __init__(self, max_bytes: int, max_entries: int) -> None:
        self._max_bytes = max_bytes
        self._max_entries = max_entries
        self._entries: OrderedDict[Hashable, _Entry] = OrderedDict()
        self._lock = threading.Lock()
        self.size = 0

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: Hashable, now: float) -> Optional[tuple[Any]]:
        """Returns the cached response, or None on a miss. It is wrapped in a tuple because it may itself be None."""
        with self._lock:
            entry = self._entries.get(key)
            if entry is None or entry.expires <= now:
                return None
            self._entries.move_to_end(key)
            return (entry.answer,)

    def put(self, key: Hashable, answer: Any, context: str, tags: Collection[str], now: float) -> None:
        """Caches a response, unless it is larger than the whole cache."""
        entry = _Entry(answer, _size(answer), now + LIFETIME, context, frozenset(tags))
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

    A call's future resolves to its response in a tuple, or to None if the call failed.
    """

    def __init__(self, window: float) -> None:
        self._window = window
        #: Each call's future and the end of its window. The end is None while the call is in flight.
        self._calls: dict[Hashable, tuple[Future[Any], Optional[float]]] = {}
        self._lock = threading.Lock()

    def join(self, key: Hashable, now: float) -> Optional[Future[Any]]:
        """Returns an identical call's future. On None, the caller must make the call, then `succeed` or `fail`."""
        with self._lock:
            self._calls = {each: call for each, call in self._calls.items() if call[1] is None or now < call[1]}
            if key in self._calls:
                return self._calls[key][0]
            self._calls[key] = Future(), None
            return None

    def succeed(self, key: Hashable, answer: Any, now: float) -> None:
        """Delivers the response to waiting calls and to calls that arrive within the window."""
        with self._lock:
            future = self._calls[key][0]
            self._calls[key] = future, now + self._window
        future.set_result((answer,))

    def fail(self, key: Hashable) -> None:
        """Wakes the waiting callers. The first retries the call, and the others wait for it."""
        with self._lock:
            future, _ = self._calls.pop(key)
        future.set_result(None)
