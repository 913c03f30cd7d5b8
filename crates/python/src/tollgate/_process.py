"""`Client.process` and `AsyncClient.process`: the drivers that execute the steps of a `Plan`."""

from __future__ import annotations

import asyncio
import contextvars
import logging
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar, Union

from tollgate import calls
from tollgate._call import Call
from tollgate._clock import program_clock
from tollgate._process_handler import call, call_async
from tollgate._process_plan import Acquire, Bounds, Finished, Flight, Plan
from tollgate._side_loop import require_asyncio
from tollgate._timers import wait_first
from tollgate.batching import ItemResult
from tollgate.errors import TollgateError
from tollgate.models import LimitDocument, ReportAnswer

if TYPE_CHECKING:
    from tollgate.async_client import AsyncClient
    from tollgate.client import Client

T = TypeVar("T")
logger = logging.getLogger("tollgate")


def process(
    client: Client,
    items: Iterable[T],
    handler: Callable[[list[T]], object],
    *,
    endpoint: str = "batch",
    labels: Optional[Mapping[str, Union[str, int, bool]]] = None,
    prefix: Optional[str] = None,
    limits: Optional[Sequence[LimitDocument]] = None,
    costs: Optional[Mapping[str, int]] = None,
    priority: Optional[int] = None,
    attempts: int = 3,
    max_concurrency: int = 64,
    timeout: Optional[float] = None,
) -> list[ItemResult[T]]:
    """Calls `handler` with chunks of `items`, at the recommended size and concurrency.

    Every call, including a retry, first acquires units for its items and waits if a limit requires it. A chunk whose
    call raises is bisected down to the bad items. An item that succeeded is never passed to the handler again.

    Args:
        client: The client that acquires units and reports outcomes.
        items: Any number of items. They are not sent to the node.
        handler: Takes a list of items, and returns a list with a value or an exception for each, or None if all
            succeeded. It runs on worker threads, unless `max_concurrency` is 1.
        endpoint: Name of the upstream. Each endpoint has its own batch size, concurrency and circuit breaker.
        labels: Labels of every item. They select the limits and buckets.
        prefix: Namespace of the endpoint.
        limits: Inline limits, applied in addition to the configured limits.
        costs: Cost of each item by unit. Default: one request.
        priority: 1 (highest) to 5. The `reduced` and `emergency` modes reject low priorities.
        attempts: Maximum attempts of an item, not counting failures of a larger chunk or throttling.
        max_concurrency: Upper bound on the recommended concurrency.
        timeout: Seconds after which no call starts. Calls in flight finish. Default: wait as long as limits require.

    Returns:
        A result for each item, in order.

    Raises:
        TollgateError: Only before the handler's first call. Later errors become `NotProcessed` results.
    """
    plan = _plan(items, handler, Bounds(attempts, max_concurrency, timeout), client._now)
    acquire = partial(
        calls.acquire_batch, endpoint, labels=labels, prefix=prefix, limits=limits, costs=costs, priority=priority
    )
    running: set[Future[Finished]] = set()
    pool = ThreadPoolExecutor(max_concurrency, "tollgate-process")
    try:
        while step := plan.next(client._now()):
            if isinstance(step, Acquire):
                try:
                    plan.acquired(client.send(acquire(count=step.count)), client._now())
                except TollgateError as error:
                    plan.acquire_failed(error, client._now())
                # Use the units before a finished call changes the next chunk.
                continue
            if isinstance(step, Flight) and max_concurrency == 1:
                _report(client, plan, plan.finish(call(handler, step, client._now), client._now()))
            elif isinstance(step, Flight):
                running.add(pool.submit(contextvars.copy_context().run, partial(call, handler, step, client._now)))
            else:
                _wait(client, running, step.seconds)

            for future in [future for future in running if future.done()]:
                running.remove(future)
                _report(client, plan, plan.finish(future.result(), client._now()))
    finally:
        # Permits are released only after their calls have ended.
        pool.shutdown(cancel_futures=True)
        for report in plan.abandon():
            _report(client, plan, report)
    return plan.results()


async def async_process(
    client: AsyncClient,
    items: Iterable[T],
    handler: Callable[[list[T]], object],
    *,
    endpoint: str = "batch",
    labels: Optional[Mapping[str, Union[str, int, bool]]] = None,
    prefix: Optional[str] = None,
    limits: Optional[Sequence[LimitDocument]] = None,
    costs: Optional[Mapping[str, int]] = None,
    priority: Optional[int] = None,
    attempts: int = 3,
    max_concurrency: int = 64,
    timeout: Optional[float] = None,
) -> list[ItemResult[T]]:
    """Like `Client.process`, with an async handler whose calls run as tasks.

    The timeout or a cancellation cancels the calls in flight and releases their permits.
    """
    require_asyncio("process")
    plan = _plan(items, handler, Bounds(attempts, max_concurrency, timeout), client._now)
    acquire = partial(
        calls.acquire_batch, endpoint, labels=labels, prefix=prefix, limits=limits, costs=costs, priority=priority
    )
    running: set[asyncio.Task[Finished]] = set()
    try:
        while step := plan.next(client._now()):
            if isinstance(step, Acquire):
                try:
                    plan.acquired(await client.send(acquire(count=step.count)), client._now())
                except TollgateError as error:
                    plan.acquire_failed(error, client._now())
                # Use the units before a finished call changes the next chunk.
                continue
            if isinstance(step, Flight):
                running.add(asyncio.create_task(call_async(handler, step, client._now)))
            elif step.is_overdue:
                break
            else:
                await _wait_async(client, running, step.seconds)

            for task in [task for task in running if task.done()]:
                running.remove(task)
                await _report_async(client, plan, plan.finish(task.result(), client._now()))
    finally:
        for task in running:
            task.cancel()
        ended = await asyncio.gather(*running, return_exceptions=True)
        reports = [plan.finish(finished, client._now()) for finished in ended if isinstance(finished, Finished)]
        await asyncio.gather(*(_report_async(client, plan, report) for report in [*reports, *plan.abandon()]))
    return plan.results()


def _plan(items: Iterable[T], handler: object, bounds: Bounds, now: Callable[[], float]) -> Plan[T]:
    if isinstance(items, (str, bytes)):
        raise TypeError("items: must be a collection of items, not a string")
    if not callable(handler):
        raise TypeError(f"handler: must be callable, not {type(handler).__name__}")
    return Plan(list(items), bounds, now(), Random().random)  # noqa: S311 - jitter


def _wait(client: Client, running: set[Future[Finished]], seconds: float) -> None:
    """Waits until a call finishes or the time passes."""
    if running:
        with program_clock.waiting():
            wait(running, seconds, FIRST_COMPLETED)
    else:
        client._sleep(seconds)


async def _wait_async(client: AsyncClient, running: set[asyncio.Task[Finished]], seconds: float) -> None:
    """Waits until a call finishes or the time passes. Calls get real time, even if a test clock skips waits."""
    until = client._now() + seconds
    if running:
        with program_clock.waiting():
            await wait_first(running, seconds)
    if not any(task.done() for task in running):
        await client._sleep(max(until - client._now(), 0))


def _report(client: Client, plan: Plan[Any], report: Optional[Call[ReportAnswer]]) -> None:
    try:
        if report:
            plan.advise(client.send(report).batch_size)
    except TollgateError as error:
        logger.warning("failed to report a call: %s", error)


async def _report_async(client: AsyncClient, plan: Plan[Any], report: Optional[Call[ReportAnswer]]) -> None:
    try:
        if report:
            plan.advise((await client.send(report)).batch_size)
    except TollgateError as error:
        logger.warning("failed to report a call: %s", error)
