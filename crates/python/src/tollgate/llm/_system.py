"""Public interface of the optimiser."""

from __future__ import annotations

import asyncio
import functools
import inspect
import logging
import os
import time
from collections.abc import Collection, Mapping
from dataclasses import asdict
from random import Random
from typing import Any, Callable, Optional, TypeVar, cast

from tollgate.async_client import AsyncClient
from tollgate.client import Client
from tollgate.errors import TollgateError
from tollgate.llm._optimiser import Ask, Optimiser, Pause, Step, Wait, Work
from tollgate.llm._settings import Settings
from tollgate.models import AnalyticsInterval, NodeMode

logger = logging.getLogger("tollgate")

F = TypeVar("F", bound=Callable[..., Any])

#: Version of the format of `export_analytics`.
SCHEMA_VERSION = 1
#: Valid modes. `adaptive` restores automatic mode selection.
MODES = ("normal", "reduced", "emergency", "adaptive")


class AdvancedRateLimitSystem:
    """Rate limiter for LLM calls, with caching, deduplication and retries.

    It caches responses, shares one response among identical concurrent calls, and retries transient failures. It
    accepts blocking functions and coroutine functions. Blocking functions also work inside a running event loop.
    """

    def __init__(self, config: Optional[Settings] = None) -> None:
        """Uses `config`, or reads the settings from the environment."""
        self._settings = config or Settings.from_environment()
        # The optimiser detects fallback responses and applies the fixed delay instead.
        self._client = Client(fallback="allow")
        self._async_client = AsyncClient(fallback="allow")
        self._start()

    def _start(self) -> None:
        self._pid = os.getpid()
        self._optimiser = Optimiser(self._settings, time.monotonic, Random())  # noqa: S311 - jitter

    def _own_optimiser(self) -> Optimiser:
        """Returns this process's optimiser. A forked child gets a new one, so it never waits for its parent."""
        if self._pid != os.getpid():
            self._start()
        return self._optimiser

    def is_enabled(self) -> bool:
        """True unless `MAISD_ENABLE_ADVANCED_RATE_LIMITING` is off."""
        return self._settings.enable_advanced_rate_limiting

    def make_rate_limited_call(
        self,
        func: Callable[..., Any],
        func_name: str,
        args: tuple[Any, ...] = (),
        kwargs: Optional[Mapping[str, Any]] = None,
        context: str = "",
        *,
        context_tags: Collection[str] = (),
        cache_enabled: bool = True,
    ) -> Any:
        """Calls a function under the rate limits. Returns its result, or an awaitable for a coroutine function.

        Args:
            func: Function that calls a model.
            func_name: Name for limits and statistics, used as the endpoint under the prefix `llm`.
            args: Positional arguments for `func`.
            kwargs: Keyword arguments for `func`. The response is cached if `temperature` is absent or at most 0.3.
            context: Purpose of the call. Responses are shared only within a context.
            context_tags: Tags for cache invalidation.
            cache_enabled: False to bypass the cache. Identical calls are still deduplicated.

        Raises:
            RateLimitExceeded: The limits did not allow the call within five minutes, or a circuit breaker is open.
            Exception: The last exception that `func` raised.
        """
        work = Work(
            func, func_name, tuple(args), dict(kwargs or {}), context, context_tags, cache_enabled, _is_async(func)
        )
        return self._await_answer(work) if work.is_async else self._get_answer(work)

    def _get_answer(self, work: Work) -> Any:
        steps = self._own_optimiser().run(work)
        try:
            step = next(steps)
            while True:
                try:
                    outcome = self._carry_out(step, work)
                except BaseException as error:  # noqa: BLE001 - handled by the steps
                    step = steps.throw(error)
                else:
                    step = steps.send(outcome)
        except StopIteration as end:
            return end.value

    def _carry_out(self, step: Step, work: Work) -> Any:
        if isinstance(step, Ask):
            return self._client.send(step.call)
        if isinstance(step, Pause):
            return time.sleep(step.seconds)
        if isinstance(step, Wait):
            return step.answer.result()
        return work.func(*work.args, **work.kwargs)

    async def _await_answer(self, work: Work) -> Any:
        steps = self._own_optimiser().run(work)
        try:
            step = next(steps)
            while True:
                try:
                    outcome = await self._carry_out_async(step, work)
                except BaseException as error:  # noqa: BLE001 - handled by the steps
                    step = steps.throw(error)
                else:
                    step = steps.send(outcome)
        except StopIteration as end:
            return end.value

    async def _carry_out_async(self, step: Step, work: Work) -> Any:
        if isinstance(step, Ask):
            return await self._async_client.send(step.call)
        if isinstance(step, Pause):
            return await asyncio.sleep(step.seconds)
        if isinstance(step, Wait):
            # Shielded, because other calls wait for the same future.
            return await asyncio.shield(asyncio.wrap_future(step.answer))
        return await work.func(*work.args, **work.kwargs)

    def set_mode(self, mode: str) -> None:
        """Sets the cluster-wide mode for an hour. `"adaptive"` restores automatic mode selection.

        Raises:
            ValueError: There is no such mode.
            TollgateError: The cluster is unavailable, or the token lacks the scope `admin`.
        """
        if mode.lower() not in MODES:
            raise ValueError(f"mode: must be one of {', '.join(MODES)}, not {mode!r}")
        if mode.lower() == "adaptive":
            self._client.set_mode("normal", ttl_ms=0)
        else:
            self._client.set_mode(cast(NodeMode, mode.lower()))

    def invalidate_cache(self, context: Optional[str] = None, tag: Optional[str] = None) -> None:
        """Removes cached responses from this process and the cluster's proxy, optionally by context or tag."""
        self._own_optimiser().cache.invalidate(context, tag)
        self._try_cluster(lambda: self._client.invalidate_llm_cache(context=context, tag=tag))

    def cleanup(self) -> None:
        """Removes records older than `MAISD_STATS_RETENTION_HOURS`, in this process and in the cluster."""
        self._own_optimiser().tracker.forget(time.time() - 3600 * self._settings.stats_retention_hours)
        self._try_cluster(self._client.clean_up_llm)

    def get_comprehensive_stats(self) -> dict[str, Any]:
        """Statistics of this process, and the mode of the cluster."""
        if not self.is_enabled():
            return {"enabled": False, "reason": "MAISD_ENABLE_ADVANCED_RATE_LIMITING is off"}
        optimiser, now = self._own_optimiser(), time.time()
        day = optimiser.tracker.stats(now - 86_400)
        mode = self._try_cluster(self._client.mode)
        return {
            "enabled": True,
            "config": asdict(self._settings),
            "rate_limiting": {"current_mode": mode.mode if mode else "unknown"},
            "api_tracking": {
                "stats_15min": optimiser.tracker.stats(now - 900),
                "stats_1hour": optimiser.tracker.stats(now - 3600),
            },
            "optimization": {
                "cache": {
                    "hit_rate": 100 * day["sources"].get("cache", 0) / max(day["total_calls"], 1),
                    "total_entries": len(optimiser.cache),
                    "total_size_mb": optimiser.cache.size / 2**20,
                },
                "optimization": {
                    "cache_saves": day["sources"].get("cache", 0),
                    "dedup_saves": day["sources"].get("shared", 0),
                    "successful_retries": day["successful_retries"],
                },
                "retry_success_rate": 100 * day["successful_retries"] / max(day["retried_calls"], 1),
            },
        }

    def cluster_stats(self, since: float) -> tuple[NodeMode, list[AnalyticsInterval]]:
        """Returns the cluster mode and the responding node's analytics from `since` (Unix seconds) onward.

        Raises:
            TollgateError: The cluster is unavailable, or the token lacks the scope `read`.
        """
        return self._client.mode().mode, self._client.analytics(from_ms=int(1000 * since)).intervals

    def export_analytics(self) -> dict[str, Any]:
        """Exports this process's call records and the cluster's analytics."""
        since_ms = int(1000 * (time.time() - 3600 * self._settings.stats_retention_hours))
        cluster = {
            "mode": self._try_cluster(self._client.mode),
            "proxy": self._try_cluster(self._client.llm_stats),
            "analytics": self._try_cluster(lambda: self._client.analytics(from_ms=since_ms)),
        }
        return {
            "schema_version": SCHEMA_VERSION,
            "timestamp": time.time(),
            "enabled": self.is_enabled(),
            "comprehensive_stats": self.get_comprehensive_stats(),
            "detailed_tracking": self._own_optimiser().tracker.export(),
            "cluster": {name: asdict(answer) if answer else None for name, answer in cluster.items()},
        }

    def _try_cluster(self, ask: Callable[[], Any]) -> Any:
        """Returns the cluster's response, or None on error, so that local results are still available."""
        try:
            return ask()
        except TollgateError as error:
            logger.warning("cluster request failed; the operation covers only this process: %s", error)
            return None


def _is_async(func: Callable[..., Any]) -> bool:
    return inspect.iscoroutinefunction(func) or inspect.iscoroutinefunction(getattr(func, "__call__", None))  # noqa: B004


@functools.cache
def get_advanced_rate_limiter() -> AdvancedRateLimitSystem:
    """Returns the process-wide instance. The first call creates it from the environment."""
    return AdvancedRateLimitSystem()


def make_rate_limited_call(
    func: Callable[..., Any],
    func_name: str,
    args: tuple[Any, ...] = (),
    kwargs: Optional[Mapping[str, Any]] = None,
    context: str = "",
) -> Any:
    """Calls `AdvancedRateLimitSystem.make_rate_limited_call` on the process-wide instance."""
    return get_advanced_rate_limiter().make_rate_limited_call(func, func_name, args, kwargs, context)


def optimize_api_call(
    func_name: str, context: str = "", context_tags: Optional[Collection[str]] = None, cache_enabled: bool = True
) -> Callable[[F], F]:
    """Decorator that routes each call of a function or method through `make_rate_limited_call`."""

    def decorate(func: F) -> F:
        def call(args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Any:
            system = get_advanced_rate_limiter()
            return system.make_rate_limited_call(
                func, func_name, args, kwargs, context, context_tags=context_tags or (), cache_enabled=cache_enabled
            )

        @functools.wraps(func)
        def blocking(*args: Any, **kwargs: Any) -> Any:
            return call(args, kwargs)

        @functools.wraps(func)
        async def awaited(*args: Any, **kwargs: Any) -> Any:
            return await call(args, kwargs)

        return cast(F, awaited if _is_async(func) else blocking)

    return decorate
