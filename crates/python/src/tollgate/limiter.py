"""A limiter that waits for capacity, for use as a context manager or decorator."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import functools
import inspect
import math
import threading
from collections import deque
from collections.abc import Sequence
from typing import Any, Callable, Optional, TypeVar, Union, cast

from tollgate._call import Call, Policy
from tollgate._clock import program_clock
from tollgate._held_permit import AsyncHeldPermit, HeldPermit, detach
from tollgate._limiter_request import LimiterRequest, key_labels
from tollgate._rates import Figures, Lockout
from tollgate._side_loop import from_trio, is_trio, on_asyncio
from tollgate._timers import wait_first
from tollgate._turns import Turns
from tollgate.async_client import AsyncClient
from tollgate.client import Client
from tollgate.errors import TollgateError
from tollgate.models import AcquireAnswer

__all__ = ["Limiter"]

F = TypeVar("F", bound=Callable[..., Any])
#: Selects the buckets. A function receives the arguments of the decorated function.
Key = Union[str, int, Callable[..., Union[str, int]]]
#: Units per use. A function receives the arguments of the decorated function.
Cost = Union[int, Callable[..., int]]

_UNLIMITED = AcquireAnswer(allowed=True, degraded=False, limits=[], remaining=None, reset_after_ms=0, retry_after_ms=0)


class Limiter:
    """Waits until its limits have capacity. Callers with the same key are admitted in order.

    ```python
    limiter = Limiter("5/second; 100/minute", name="github")
    async with limiter:
        ...
    ```

    It is thread-safe and fork-safe. A wait raises `RateLimitExceeded` if it would exceed the timeout or can never end.
    """

    def __init__(
        self,
        limits: Figures,
        *,
        name: Optional[str] = None,
        key: Optional[Key] = None,
        cost: Cost = 1,
        timeout: Optional[float] = None,
        lockout: Optional[Lockout] = None,
        enabled: bool = True,
        url: Union[str, Sequence[str], None] = None,
        prefix: str = "app",
        fallback: Optional[Policy] = None,
        **client_options: Any,
    ) -> None:
        """Validates the limits without connecting.

        Args:
            limits: A string such as `"5/second; 100/minute"`, requests per minute, the fields of a limit, or a list.
            name: The endpoint, which identifies the buckets in every process. Default: derived from `limits`.
            key: Selects separate buckets, for example for each host or customer.
            cost: Units that each use takes.
            timeout: Maximum wait for capacity in seconds. Default: no maximum.
            lockout: How long a denial blocks its key, as in `tollgate.web.Limit`. A use that has to wait is a denial.
            enabled: False to admit everything without calling a node.
            url: Node URLs or `memory://`. Default: TOLLGATE_URL, or a node on localhost.
            prefix: Namespace of the buckets.
            fallback: Policy during an outage, as in `Client`. Default: raise `Unavailable`.
            **client_options: Further arguments of `Client`, such as `token`.
        """
        self._request = LimiterRequest(limits, name, prefix, lockout)
        self._client = Client(url, fallback=fallback, **client_options)
        self._async_client = AsyncClient(url, fallback=fallback, **client_options)
        self._turns = Turns()
        #: The limiter that `using` derived this one from, which holds `enabled` for both.
        self._origin: Optional[Limiter] = None
        self.enabled = enabled
        self._configure(key, cost, math.inf if timeout is None else timeout)

    def __repr__(self) -> str:
        return f"Limiter({self._request.endpoint})"

    @property
    def enabled(self) -> bool:
        """Whether the limits apply. The results of `using` share this setting."""
        return (self._origin or self)._is_enabled

    @enabled.setter
    def enabled(self, enabled: bool) -> None:
        if not isinstance(enabled, bool):
            raise TypeError(f"enabled: must be True or False, not {enabled!r}")
        owner = self._origin
        if owner:
            owner.enabled = enabled
        else:
            self._is_enabled: bool = enabled

    def using(
        self, key: Optional[Key] = None, *, cost: Optional[Cost] = None, timeout: Optional[float] = None
    ) -> Limiter:
        """Returns this limiter with another key, cost or timeout. Both share their connections and queues."""
        derived = copy.copy(self)
        derived._origin = self._origin or self
        derived._configure(
            self._key if key is None else key,
            self._cost if cost is None else cost,
            self._timeout if timeout is None else timeout,
        )
        return derived

    def __enter__(self) -> AcquireAnswer:
        answer = self._wait() if self.enabled else _UNLIMITED
        self._held.append(HeldPermit(self._client, answer, _units(self._cost)))
        return answer

    def __exit__(self, *error: object) -> None:
        self._held.pop().release()

    @on_asyncio
    async def __aenter__(self) -> AcquireAnswer:
        answer = await self._wait_async() if self.enabled else _UNLIMITED
        permit = AsyncHeldPermit(self._async_client, answer, _units(self._cost))
        self._async_held.setdefault(asyncio.get_running_loop(), []).append(permit)
        return answer

    async def __aexit__(self, *error: object) -> None:
        await (from_trio(self._release(), is_shielded=True) if is_trio() else self._release())

    async def _release(self) -> None:
        loop = asyncio.get_running_loop()
        permit = self._async_held[loop].pop()
        if not self._async_held[loop]:
            del self._async_held[loop]
        await permit.release()

    def __call__(self, function: F) -> F:
        """Decorates a function or coroutine function, so that each call runs in a `with` block."""
        if not callable(function):
            raise TypeError("function: must be callable; select a key with `using`")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("function: a generator runs after the call returns; use a `with` block inside it")

        @functools.wraps(function)
        def limited(*args: Any, **kwargs: Any) -> Any:
            with self._for_arguments(args, kwargs):
                return function(*args, **kwargs)

        @functools.wraps(function)
        async def limited_async(*args: Any, **kwargs: Any) -> Any:
            async with self._for_arguments(args, kwargs):
                return await function(*args, **kwargs)

        is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        return cast(F, limited_async if is_async else limited)

    def try_acquire(self) -> AcquireAnswer:
        """Takes the cost without waiting. The result is falsy if a limit has no capacity."""
        call = self._immediate_call()
        answer = self._client.send(call) if self.enabled else _UNLIMITED
        HeldPermit(self._client, answer, _units(self._cost)).release()
        return answer

    @on_asyncio
    async def try_acquire_async(self) -> AcquireAnswer:
        """Like `try_acquire`, for async code."""
        call = self._immediate_call()
        answer = await self._async_client.send(call) if self.enabled else _UNLIMITED
        await AsyncHeldPermit(self._async_client, answer, _units(self._cost)).release()
        return answer

    def reset(self) -> None:
        """Refills the buckets of this limiter's key."""
        if self.enabled:
            self._client.send(self._request.reset(self._key))

    async def reset_async(self) -> None:
        """Like `reset`, for async code."""
        if self.enabled:
            await self._async_client.send(self._request.reset(self._key))

    def close(self) -> None:
        """Closes the connections of blocking calls."""
        self._client.close()

    async def aclose(self) -> None:
        """Closes the connections of this event loop."""
        await self._async_client.aclose()

    def _configure(self, key: Optional[Key], cost: Cost, timeout: float) -> None:
        if not timeout >= 0:
            raise ValueError(f"timeout: must be 0 or more seconds, not {timeout!r}")
        self._key = key if callable(key) else key_labels(key).get("key")
        self._cost = cost if callable(cost) else _units(cost)
        self._timeout = timeout
        # Open blocks have the same key and cost, so a block that ends may release the permit of any of them.
        self._held: deque[HeldPermit] = deque()
        self._async_held: dict[asyncio.AbstractEventLoop, list[AsyncHeldPermit]] = {}

    def _for_arguments(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Limiter:
        key = self._key(*args, **kwargs) if callable(self._key) else self._key
        return self.using(key, cost=self._cost(*args, **kwargs) if callable(self._cost) else self._cost)

    def _call(self, seconds_left: float) -> Call[AcquireAnswer]:
        return self._request.acquire(self._key, _units(self._cost), seconds_left)

    def _immediate_call(self) -> Call[AcquireAnswer]:
        if self._request.permits:
            raise TypeError(
                "a concurrency limit needs a block that releases its permit: `with limiter.using(timeout=0)`"
            )
        return self._call(0)

    def _turn_timeout(self) -> Optional[float]:
        """After this time, a queued caller makes one call out of turn. It thus fails only if a limit denies it."""
        return self._timeout if self._timeout < threading.TIMEOUT_MAX else None

    def _wait(self) -> AcquireAnswer:
        client, turn = self._client, threading.Event()
        deadline = client._now() + self._timeout
        with self._turns.join(self._key, turn.set):
            if not turn.is_set():
                with program_clock.waiting():
                    turn.wait(self._turn_timeout())
            while True:
                sent = client._now()
                if answer := client.send(self._call(deadline - sent)):
                    return answer
                now = client._now()
                client._sleep(self._request.retry_delay(answer, seconds_queued=now - sent, seconds_left=deadline - now))

    async def _wait_async(self) -> AcquireAnswer:
        client, loop = self._async_client, asyncio.get_running_loop()
        deadline, turn = client._now() + self._timeout, loop.create_future()
        # Each event loop has its own queue, so that a stopped loop cannot block other callers.
        with self._turns.join((loop, self._key), lambda: None if loop.is_closed() else turn.set_result(None)):
            if not turn.done():
                with program_clock.waiting():
                    await wait_first([turn], self._turn_timeout())
            while True:
                sent = client._now()
                if answer := await self._send_async(self._call(deadline - sent)):
                    return answer
                now = client._now()
                delay = self._request.retry_delay(answer, seconds_queued=now - sent, seconds_left=deadline - now)
                await client._sleep(delay)

    async def _send_async(self, call: Call[AcquireAnswer]) -> AcquireAnswer:
        if not self._request.permits:
            return await self._async_client.send(call)
        # A response may carry a permit, so it must be read even if the caller is cancelled.
        sending = detach(self._async_client.send(call))
        try:
            return await asyncio.shield(sending)
        except asyncio.CancelledError:
            detach(self._release_unused(sending))
            raise

    async def _release_unused(self, sending: asyncio.Task[AcquireAnswer]) -> None:
        with contextlib.suppress(TollgateError):
            await AsyncHeldPermit(self._async_client, await sending, 0).release()


def _units(cost: object) -> int:
    if not isinstance(cost, int) or isinstance(cost, bool):
        raise TypeError(f"cost: must be an integer, not {type(cost).__name__}; only decorators take a function")
    if cost < 1:
        raise ValueError(f"cost: must be 1 or more, not {cost}")
    return cost
