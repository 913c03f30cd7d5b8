"""The client for asyncio and trio."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import ssl
import weakref
from collections.abc import AsyncGenerator, Generator, Mapping
from typing import TYPE_CHECKING, Any, Callable, NamedTuple, Optional, TypeVar, cast

import httpx

from tollgate import _timers, calls
from tollgate._acquire import ACQUIRE_PATH, acquire_body, call_with_body
from tollgate._async_connection import AsyncConnection
from tollgate._base_client import BaseClient, settle_slices
from tollgate._batch_files import estimate_file, submit_file
from tollgate._call import Call
from tollgate._clock import monotonic, program_clock
from tollgate._http_request import Origin
from tollgate._idle_connections import KEPT_CONNECTIONS, KEPT_FOR, IdleConnections
from tollgate._memory.registry import registry
from tollgate._outcomes import connection_failed, deadline_exceeded, failure, is_event_stream
from tollgate._process import async_process
from tollgate._reservation import Reserved, warn_unsettled
from tollgate._side_loop import from_trio, is_trio, on_asyncio, require_asyncio
from tollgate._steps import (
    CONNECT_DEADLINE,
    WATCH_DELAY,
    WATCH_INTERVAL,
    Attempt,
    DirectAttempt,
    NodeLostError,
    Outcome,
    Pause,
    Reply,
    Step,
    Watch,
)
from tollgate._streams import SILENCE, batch_events, progress, submit_jsonl
from tollgate.errors import ConnectionLost, TollgateError
from tollgate.models import AcquireAnswer, BatchProgress

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from typing_extensions import Concatenate, ParamSpec

    P = ParamSpec("P")
T = TypeVar("T")
Connections = AsyncGenerator[httpx.AsyncHTTPTransport, None]

#: Delay in seconds before closing the connections of a garbage-collected client.
CLOSE_DELAY = 1.0
#: Tasks that close connections. An event loop references its tasks weakly.
_closing: set[asyncio.Future[None]] = set()


class _Pool(NamedTuple):
    """Connections of one event loop."""

    transport: httpx.AsyncHTTPTransport
    idle: IdleConnections[AsyncConnection]
    connections: Connections
    #: Closes them when the client is garbage collected.
    finalizer: weakref.finalize[..., AsyncClient]


async def _connect(tls: ssl.SSLContext, idle: IdleConnections[AsyncConnection]) -> Connections:
    """Yields a transport that is closed when its event loop shuts down.

    This is a generator because `asyncio.run` closes open generators on exit and offers no other shutdown hook.
    """
    limits = httpx.Limits(max_keepalive_connections=KEPT_CONNECTIONS, keepalive_expiry=KEPT_FOR)
    transport = httpx.AsyncHTTPTransport(verify=tls, trust_env=False, limits=limits)
    pid = os.getpid()
    try:
        yield transport
    finally:
        # A forked child shares the selector of this loop, and would unregister the sockets of its parent.
        if pid == os.getpid():
            idle.close()
            await transport.aclose()
            # The sockets close in the next iteration of the loop.
            await asyncio.sleep(0)


def _close_later(loop: asyncio.AbstractEventLoop, connections: Connections) -> None:
    """Closes the connections of a garbage-collected client after a delay.

    The delay covers clients collected while `asyncio.run` exits. It then closes the connections itself and waits for
    completion, whereas it would not wait for a newly started task.
    """

    def close() -> None:
        closing = asyncio.ensure_future(connections.aclose(), loop=loop)
        _closing.add(closing)
        closing.add_done_callback(_closing.discard)

    # RuntimeError means that the event loop and its connections are already closed.
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(loop.call_later, CLOSE_DELAY, close)


async def _reply(transport: httpx.AsyncHTTPTransport, request: httpx.Request, *, is_stream: bool) -> Reply:
    response = await transport.handle_async_request(request)
    if is_stream and is_event_stream(response):
        return Reply(response.status_code, response.headers, b"", response)
    return Reply(response.status_code, response.headers, await response.aread())


async def _await_reply(reply: asyncio.Task[Reply], attempt: Attempt) -> bool:
    """Waits for the whole response, whereas httpx timeouts apply per read. Returns True if the node is lost."""
    sent, wait = monotonic(), WATCH_DELAY
    while attempt.watch and monotonic() + wait < attempt.until:
        await _timers.wait_first([reply], wait)
        if reply.done() or attempt.watch(attempt.node, sent):
            return not reply.done()
        wait = WATCH_INTERVAL
    await _timers.wait_first([reply], attempt.until - monotonic())
    return False


def _method(call: Callable[P, Call[T]]) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]:
    """Creates a client method that sends the call and awaits the response."""

    @functools.wraps(call)
    async def method(client: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await client.send(call(*args, **kwargs))

    return method


def _acquiring(
    call: Callable[P, Call[AcquireAnswer]],
) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, AcquireAnswer]]:
    """Creates `acquire`. It tries a slice first, which is faster than building the call."""

    @functools.wraps(call)
    async def method(client: AsyncClient, /, endpoint: str, *, labels: Any = None, **others: Any) -> AcquireAnswer:
        if registry.captor or client._memory or is_trio():
            return await client.send(call_with_body(acquire_body(endpoint, labels, others)))
        if client._slices.was_granted:
            client._own_exchange()
            # Unpacking keywords is slow, even if there are none.
            take = client._slices.take
            passed = take(endpoint, labels=labels, **others) if others else take(endpoint, labels=labels)
            if passed is not None:
                return passed

        exchange, body = client._own_exchange(), acquire_body(endpoint, labels, others)
        if getattr(client.send, "__func__", None) is not _SEND or not exchange.is_routine(body):
            return await client.send(call_with_body(body))
        if client._uses_slices and (steps := client._slices.steps(call_with_body(body))):
            return await client._finish(steps)

        nodes, content, _, until, key = plan = exchange.plan_acquire(body)
        outcome = await client._direct(
            nodes[0], ACQUIRE_PATH, client._settings.headers, content or b"", until, exchange.should_move
        )
        answer = exchange.accept(nodes[0], key, outcome)
        return await client._finish(exchange.resume(body, plan, outcome)) if answer is None else answer

    return method  # type: ignore[return-value] # the same parameters, two of them by name


def _reserving(call: Callable[P, Call[AcquireAnswer]]) -> Callable[Concatenate[AsyncClient, P], AsyncReservation]:
    """Creates `reserve`, whose result settles at the end of an `async with` block."""

    @functools.wraps(call)
    def method(client: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> AsyncReservation:
        return AsyncReservation(client, call(*args, **kwargs))

    return method


class AsyncClient(BaseClient):
    """Tollgate client for asyncio and trio. Use `Client` in blocking code.

    ```python
    async with AsyncClient() as client:
        if await client.acquire("users", labels={"user": "42", "tier": "pro"}):
            ...
    ```

    The client is fork-safe, and several event loops can use it sequentially or concurrently. Its methods raise
    `Refused` if a node rejects a call, and `Unavailable` if no node responds.
    """

    def _start(self) -> None:
        self._pools: dict[asyncio.AbstractEventLoop, _Pool] = {}
        # An event loop references its tasks weakly.
        self._refreshes: set[asyncio.Task[None]] = set()
        super()._start()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()

    @on_asyncio
    async def aclose(self) -> None:
        """Refunds unused slice units, charges the local fallback's usage, and closes this event loop's connections."""
        exchange = self._own_exchange()
        await self._finish(exchange.repay_before_closing())
        if settlements := self._slices.end():
            await asyncio.to_thread(settle_slices, exchange, self._blocking, settlements)
        self._blocking.close()

        loop = asyncio.get_running_loop()
        for refresh in list(self._refreshes):
            if refresh.get_loop() is loop:
                refresh.cancel()
        pool = self._pools.pop(loop, None)
        if pool is not None:
            pool.finalizer.detach()
            await pool.connections.aclose()

    async def send(self, call: Call[T]) -> T:
        """Sends a call built by `tollgate.calls`. The API methods are shortcuts for this method."""
        if is_trio():
            return await from_trio(_SEND(self, call))
        if memory := registry.captor or self._memory:
            return await memory.send_async(call)
        exchange = self._own_exchange()
        for refresh in exchange.due_refreshes(call):
            task = asyncio.create_task(self._finish(exchange.refresh(refresh)))
            self._refreshes.add(task)
            task.add_done_callback(self._refreshes.discard)
        if call.allowance_ms:
            with program_clock.waiting():
                answer = await self._finish(self._slices.run(call))
        else:
            answer = await self._finish(self._slices.run(call))
        if exchange.has_arrears:
            self._repay_in_background()
        return answer

    @on_asyncio
    async def _sleep(self, seconds: float) -> None:
        """Waits on the clock of `_now`."""
        if clock := registry.test_clock:
            await clock.wait_async(clock.after(seconds))
        else:
            with program_clock.waiting():
                await _timers.sleep(seconds)

    async def _finish(self, steps: Generator[Step, Outcome, T]) -> T:
        """Runs the steps to completion and returns the result."""
        outcome: Outcome = None
        while True:
            try:
                step = steps.send(outcome)
            except StopIteration as end:
                return cast(T, end.value)
            if isinstance(step, DirectAttempt):
                outcome = await self._direct(step.node, step.path, step.headers, step.content, step.until, step.watch)
            elif isinstance(step, Pause):
                await _timers.sleep(step.seconds)
            else:
                outcome = await self._attempt(step)

    async def _direct(
        self, node: str, path: str, headers: Mapping[str, str], content: bytes, until: float, watch: Optional[Watch]
    ) -> Outcome:
        """Executes a `DirectAttempt`, passed as separate fields."""
        idle = (await self._pool()).idle
        connection = idle.take(node)
        if connection is None:
            origin = Origin(node, headers)
            try:
                connection = await AsyncConnection.open(origin, self._tls, min(until, monotonic() + CONNECT_DEADLINE))
            except OSError as error:
                return connection_failed(node, error)
        try:
            reply = await connection.request(path, content, until, watch)
        finally:
            # After a cancellation the response is still in flight, so `put` closes the connection.
            idle.put(node, connection)
        return failure(node, reply) if isinstance(reply, Exception) else reply

    async def _attempt(self, attempt: Attempt) -> Outcome:
        transport = (await self._pool()).transport
        timeouts = {"connect": max(attempt.connect_until - monotonic(), 0)}
        if attempt.is_stream:
            timeouts["read"] = SILENCE
        request = httpx.Request(
            attempt.method,
            attempt.url,
            headers=attempt.headers,
            content=attempt.content,
            extensions={"timeout": timeouts},
        )
        reply = asyncio.create_task(_reply(transport, request, is_stream=attempt.is_stream))
        try:
            is_lost = await _await_reply(reply, attempt)
        finally:
            if is_late := reply.cancel():
                await asyncio.wait([reply])
            # This also marks an error as retrieved, in case the caller was cancelled.
            has_failed = reply.cancelled() or reply.exception() is not None
        if is_late and has_failed:
            return failure(attempt.node, NodeLostError()) if is_lost else deadline_exceeded(attempt.node)
        try:
            return reply.result()
        except httpx.HTTPError as error:
            return failure(attempt.node, error)

    async def batch_events(self, batch: str) -> AsyncGenerator[BatchProgress, None]:
        """Iterates over the progress of a batch, as `Client.batch_events` does."""
        require_asyncio("batch_events")
        last: Optional[BatchProgress] = None
        while last is None or last.ended_at is None:
            last = None
            response = await self.send(batch_events(batch))
            try:
                # Reconnect if the connection is lost.
                with contextlib.suppress(httpx.TransportError):
                    async for line in response.aiter_lines():
                        for last in progress(line):
                            yield last
            finally:
                await response.aclose()
            if last is None:
                raise ConnectionLost(f"event stream of batch {batch} closed before the first event")

    async def _pool(self) -> _Pool:
        """Returns the connection pool of the running event loop. Loops cannot share connections."""
        loop = asyncio.get_running_loop()
        pool = self._pools.get(loop)
        if pool is None:
            self._forget_closed_loops()
            idle: IdleConnections[AsyncConnection] = IdleConnections()
            connections = _connect(self._tls, idle)
            transport = await connections.__anext__()
            finalizer = weakref.finalize(self, _close_later, loop, connections)
            finalizer.atexit = False
            pool = self._pools[loop] = _Pool(transport, idle, connections, finalizer)
        return pool

    def _forget_closed_loops(self) -> None:
        for loop in list(self._pools):
            pool = self._pools.pop(loop, None) if loop.is_closed() else None
            if pool is not None:
                pool.finalizer.detach()

    process = async_process
    submit_file = _method(submit_file)
    estimate_file = _method(estimate_file)
    submit_jsonl = _method(submit_jsonl)
    reserve = _reserving(calls.reserve)
    acquire = _acquiring(calls.acquire)
    acquire_many = _method(calls.acquire_many)
    explain = _method(calls.explain)
    acquire_batch = _method(calls.acquire_batch)
    report = _method(calls.report)
    report_outcomes = _method(calls.report_outcomes)
    reset = _method(calls.reset)
    settle = _method(calls.settle)
    renew = _method(calls.renew)
    counters = _method(calls.counters)
    limits = _method(calls.limits)
    limit = _method(calls.limit)
    put_limit = _method(calls.put_limit)
    delete_limit = _method(calls.delete_limit)
    check_limit = _method(calls.check_limit)
    activity = _method(calls.activity)
    decisions = _method(calls.decisions)
    replay = _method(calls.replay)
    review_limits = _method(calls.review_limits)
    sync_limits = _method(calls.sync_limits)
    search_limits = _method(calls.search_limits)
    buckets = _method(calls.buckets)
    bucket = _method(calls.bucket)
    reset_bucket = _method(calls.reset_bucket)
    busiest_counters = _method(calls.busiest_counters)
    counter = _method(calls.counter)
    delete_counter = _method(calls.delete_counter)
    prune_counters = _method(calls.prune_counters)
    correct_bucket = _method(calls.correct_bucket)
    grant_credits = _method(calls.grant_credits)
    reconcile_bucket = _method(calls.reconcile_bucket)
    usage = _method(calls.usage)
    export_usage = _method(calls.export_usage)
    cluster = _method(calls.cluster)
    replication = _method(calls.replication)
    set_replication = _method(calls.set_replication)
    add_node = _method(calls.add_node)
    remove_node = _method(calls.remove_node)
    drain_node = _method(calls.drain_node)
    undrain_node = _method(calls.undrain_node)
    finalize_upgrade = _method(calls.finalize_upgrade)
    resume_cluster = _method(calls.resume_cluster)
    drain = _method(calls.drain)
    backup = _method(calls.backup)
    restore = _method(calls.restore)
    create_join_token = _method(calls.create_join_token)
    stats = _method(calls.stats)
    doctor = _method(calls.doctor)
    overview = _method(calls.overview)
    overview_history = _method(calls.overview_history)
    lanes = _method(calls.lanes)
    analytics = _method(calls.analytics)
    audit = _method(calls.audit)
    mode = _method(calls.mode)
    set_mode = _method(calls.set_mode)
    set_sizing = _method(calls.set_sizing)
    size_bounds = _method(calls.size_bounds)
    set_size_bounds = _method(calls.set_size_bounds)
    delete_size_bounds = _method(calls.delete_size_bounds)
    alert_rules = _method(calls.alert_rules)
    alerts = _method(calls.alerts)
    explain_alert = _method(calls.explain_alert)
    send_test_alert = _method(calls.send_test_alert)
    silences = _method(calls.silences)
    add_silence = _method(calls.add_silence)
    silence = _method(calls.silence)
    delete_silence = _method(calls.delete_silence)
    tokens = _method(calls.tokens)
    create_token = _method(calls.create_token)
    revoke_token = _method(calls.revoke_token)
    keys = _method(calls.keys)
    create_key = _method(calls.create_key)
    key = _method(calls.key)
    update_key = _method(calls.update_key)
    rotate_key = _method(calls.rotate_key)
    revoke_key = _method(calls.revoke_key)
    budget = _method(calls.budget)
    spend = _method(calls.spend)
    export_spend = _method(calls.export_spend)
    prices = _method(calls.prices)
    providers = _method(calls.providers)
    add_provider = _method(calls.add_provider)
    provider = _method(calls.provider)
    change_provider = _method(calls.change_provider)
    delete_provider = _method(calls.delete_provider)
    routes = _method(calls.routes)
    route = _method(calls.route)
    put_route = _method(calls.put_route)
    delete_route = _method(calls.delete_route)
    call_llm = _method(calls.call_llm)
    llm_stats = _method(calls.llm_stats)
    invalidate_llm_cache = _method(calls.invalidate_llm_cache)
    clean_up_llm = _method(calls.clean_up_llm)
    llm_programs = _method(calls.llm_programs)
    report_llm_program = _method(calls.report_llm_program)
    check_llm_call = _method(calls.check_llm_call)
    invalidate_llm_programs = _method(calls.invalidate_llm_programs)
    queues = _method(calls.queues)
    create_queue = _method(calls.create_queue)
    queue = _method(calls.queue)
    change_queue = _method(calls.change_queue)
    delete_queue = _method(calls.delete_queue)
    pause_queue = _method(calls.pause_queue)
    resume_queue = _method(calls.resume_queue)
    drain_queue = _method(calls.drain_queue)
    clear_queue = _method(calls.clear_queue)
    dead_messages = _method(calls.dead_messages)
    redrive_messages = _method(calls.redrive_messages)
    workers = _method(calls.workers)
    scale_workers = _method(calls.scale_workers)
    submit_message = _method(calls.submit_message)
    submit_batch = _method(calls.submit_batch)
    estimate_batch = _method(calls.estimate_batch)
    batches = _method(calls.batches)
    batch = _method(calls.batch)
    delete_batch = _method(calls.delete_batch)
    cancel_batch = _method(calls.cancel_batch)
    retry_batch = _method(calls.retry_batch)
    resume_batch = _method(calls.resume_batch)
    batch_messages = _method(calls.batch_messages)
    batch_errors = _method(calls.batch_errors)
    queue_errors = _method(calls.queue_errors)
    batch_results = _method(calls.batch_results)
    export_batch_results = _method(calls.export_batch_results)
    download_batch_results = _method(calls.download_batch_results)
    message = _method(calls.message)
    cancel_message = _method(calls.cancel_message)
    worker = _method(calls.worker)
    dismiss_worker = _method(calls.dismiss_worker)
    worker_logs = _method(calls.worker_logs)
    webhook_secret = _method(calls.webhook_secret)
    rotate_secrets = _method(calls.rotate_secrets)
    import_redis = _method(calls.import_redis)
    health = _method(calls.health)
    ready = _method(calls.ready)
    metrics = _method(calls.metrics)


class AsyncReservation(Reserved):
    """A reservation that is settled at the end of an `async with` block. Falsy if it was denied.

    Set `actual` (requests) or `actuals` (other units) to the actual usage.

    ```python
    async with client.reserve("summaries", costs={"tokens": 1200}) as reservation:
        answer = await summarise(text)
        reservation.actuals = {"tokens": answer.tokens}
    ```
    """

    def __init__(self, client: AsyncClient, call: Call[AcquireAnswer]) -> None:
        super().__init__(call)
        self._client = client
        self._call = call

    def __await__(self) -> Generator[Any, None, AsyncReservation]:
        return self._reserve().__await__()

    async def _reserve(self) -> AsyncReservation:
        self.answer = await self._client.send(self._call)
        return self

    async def renew(self) -> None:
        """Restarts the `ttl` of the permits. Raises `Refused` if there are none or one has expired."""
        if renewal := self._renewal():
            await self._client.send(renewal)

    async def __aenter__(self) -> AsyncReservation:
        await self
        self._check()
        return self

    async def __aexit__(self, *error: object) -> None:
        settlement = self._settlement()
        if settlement is not None:
            try:
                sending = self._client.send(settlement)
                # trio would cancel it again, and the permits would be held until they expire.
                await (from_trio(sending, is_shielded=True) if is_trio() else sending)
            except TollgateError as problem:
                warn_unsettled(problem)


# A subclass or mock that replaces `send` sees every call.
_SEND = AsyncClient.send
