"""Storages for the `limits` package, which slowapi and Flask-Limiter use.

Importing this module registers the schemes `tollgate://` and `tollgates://` (TLS), and their `async+` forms. `limits`
registers a storage when its class is defined, and has no plugin discovery.

Every strategy is enforced with a sliding window. The fixed window of `limits` starts at a key's first hit. Tollgate's
is aligned to the clock, so it could admit twice the limit within one such window.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Optional, TypeVar

from limits import storage as blocking
from limits.aio import storage as aio
from limits.errors import ConfigurationError

from tollgate._base_client import BaseClient
from tollgate._storage_url import parse_storage_url
from tollgate._storage_window import Usage, UsedWindows, Window
from tollgate.async_client import AsyncClient
from tollgate.client import Client
from tollgate.errors import TollgateError

__all__ = ["AsyncTollgateStorage", "TollgateStorage"]

C = TypeVar("C", bound=BaseClient)


class TollgateStorage(blocking.Storage, blocking.MovingWindowSupport, blocking.SlidingWindowCounterSupport):
    """Counts hits in a Tollgate cluster. The options are `prefix` and the arguments of `Client`."""

    STORAGE_SCHEME = ["tollgate", "tollgates"]  # noqa: RUF012 - declared by the base class

    def __init__(self, uri: Optional[str] = None, wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        self._prefix, self._client = _configure(Client, uri, options)
        self._used = UsedWindows()

    @property
    def storage(self) -> BaseClient:
        """The client. Other storages have this attribute too, and `flask limiter config` prints it."""
        return self._client

    @property
    def base_exceptions(self) -> type[Exception]:
        """The errors that `wrap_exceptions` converts to `StorageError`."""
        return TollgateError

    def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Charges a hit and returns the usage, which exceeds the limit if the hit was denied."""
        return self._hit(Window.of_key(self._prefix, key)._replace(seconds=expiry), amount)

    def get(self, key: str) -> int:
        """Returns the usage."""
        return self._usage(Window.of_key(self._prefix, key)).used

    def get_expiry(self, key: str) -> float:
        """Returns the Unix time of the reset."""
        return self._usage(Window.of_key(self._prefix, key)).reset_after + time.time()

    def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Charges a hit if the window has capacity for it."""
        return self._hit(Window(self._prefix, key, limit, expiry), amount) <= limit

    def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        """Returns the Unix time of one window before the reset, and the usage."""
        usage = self._usage(Window(self._prefix, key, limit, expiry))
        return time.time() + (usage.reset_after - expiry if usage.used else 0), usage.used

    def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Charges a hit if the window has capacity for it."""
        return self.acquire_entry(key, limit, expiry, amount)

    def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Returns the usage as the current one of two counters."""
        return self._usage(Window.of_key(self._prefix, key)).as_counters(expiry)

    def clear(self, key: str) -> None:
        """Empties the window of a key."""
        self._clear(Window.of_key(self._prefix, key))

    def clear_sliding_window(self, key: str, expiry: int) -> None:
        """Empties the window of a key."""
        self._clear(Window.of_key(self._prefix, key)._replace(seconds=expiry))

    def reset(self) -> int:
        """Empties the windows that this storage has charged, and returns their number."""
        windows = self._used.all()
        for window in windows:
            self._clear(window)
        return len(windows)

    def check(self) -> bool:
        """True if the cluster accepts the token and decides requests."""
        try:
            return not self._client.send(Window(self._prefix, "check", 1, 1).acquire(0)).degraded
        except TollgateError:
            return False

    def _hit(self, window: Window, cost: int) -> int:
        if cost > window.quota:
            return cost
        self._used.add(window)
        return window.counter(self._client.send(window.acquire(cost)), cost)

    def _usage(self, window: Window) -> Usage:
        return window.usage(self._client.send(window.acquire(0)))

    def _clear(self, window: Window) -> None:
        self._client.send(window.reset())
        self._used.discard(window)


class AsyncTollgateStorage(aio.Storage, aio.MovingWindowSupport, aio.SlidingWindowCounterSupport):
    """Like `TollgateStorage`, for `limits.aio`."""

    STORAGE_SCHEME = ["async+tollgate", "async+tollgates"]  # noqa: RUF012 - declared by the base class

    def __init__(self, uri: Optional[str] = None, wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        self._prefix, self._client = _configure(AsyncClient, uri, options)
        self._used = UsedWindows()

    @property
    def storage(self) -> BaseClient:
        """The client. Other storages have this attribute too, and `flask limiter config` prints it."""
        return self._client

    @property
    def base_exceptions(self) -> type[Exception]:
        """The errors that `wrap_exceptions` converts to `StorageError`."""
        return TollgateError

    async def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Charges a hit and returns the usage, which exceeds the limit if the hit was denied."""
        return await self._hit(Window.of_key(self._prefix, key)._replace(seconds=expiry), amount)

    async def get(self, key: str) -> int:
        """Returns the usage."""
        return (await self._usage(Window.of_key(self._prefix, key))).used

    async def get_expiry(self, key: str) -> float:
        """Returns the Unix time of the reset."""
        return (await self._usage(Window.of_key(self._prefix, key))).reset_after + time.time()

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Charges a hit if the window has capacity for it."""
        return await self._hit(Window(self._prefix, key, limit, expiry), amount) <= limit

    async def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        """Returns the Unix time of one window before the reset, and the usage."""
        usage = await self._usage(Window(self._prefix, key, limit, expiry))
        return time.time() + (usage.reset_after - expiry if usage.used else 0), usage.used

    async def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Charges a hit if the window has capacity for it."""
        return await self.acquire_entry(key, limit, expiry, amount)

    async def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Returns the usage as the current one of two counters."""
        return (await self._usage(Window.of_key(self._prefix, key))).as_counters(expiry)

    async def clear(self, key: str) -> None:
        """Empties the window of a key."""
        await self._clear(Window.of_key(self._prefix, key))

    async def clear_sliding_window(self, key: str, expiry: int) -> None:
        """Empties the window of a key."""
        await self._clear(Window.of_key(self._prefix, key)._replace(seconds=expiry))

    async def reset(self) -> int:
        """Empties the windows that this storage has charged, and returns their number."""
        windows = self._used.all()
        for window in windows:
            await self._clear(window)
        return len(windows)

    async def check(self) -> bool:
        """True if the cluster accepts the token and decides requests."""
        try:
            return not (await self._client.send(Window(self._prefix, "check", 1, 1).acquire(0))).degraded
        except TollgateError:
            return False

    async def _hit(self, window: Window, cost: int) -> int:
        if cost > window.quota:
            return cost
        self._used.add(window)
        return window.counter(await self._client.send(window.acquire(cost)), cost)

    async def _usage(self, window: Window) -> Usage:
        return window.usage(await self._client.send(window.acquire(0)))

    async def _clear(self, window: Window) -> None:
        await self._client.send(window.reset())
        self._used.discard(window)


def _configure(client: type[C], url: Optional[str], options: Mapping[str, Any]) -> tuple[str, C]:
    """Returns the prefix and the client of a storage."""
    try:
        prefix, arguments = parse_storage_url(url or "tollgate://", options)
        return prefix, client(**arguments)
    except (OSError, TypeError, ValueError) as error:
        raise ConfigurationError(f"invalid Tollgate storage: {error}") from error
