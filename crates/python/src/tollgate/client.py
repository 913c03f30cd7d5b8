"""The blocking client."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar

import httpx

from tollgate import calls
from tollgate._acquire import ACQUIRE_PATH, acquire_body, call_with_body
from tollgate._base_client import BaseClient, settle_slices
from tollgate._batch_files import estimate_file, submit_file
from tollgate._call import Call
from tollgate._clock import program_clock
from tollgate._memory.registry import registry
from tollgate._process import process
from tollgate._reservation import Reserved, warn_unsettled
from tollgate._streams import batch_events, progress, submit_jsonl
from tollgate.errors import ConnectionLost, TollgateError
from tollgate.models import AcquireAnswer, BatchProgress

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    P = ParamSpec("P")
T = TypeVar("T")


def _method(call: Callable[P, Call[T]]) -> Callable[Concatenate[Client, P], T]:
    """Creates a client method that sends the call and waits for the response."""

    @functools.wraps(call)
    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return client.send(call(*args, **kwargs))

    return method


def _acquiring(call: Callable[P, Call[AcquireAnswer]]) -> Callable[Concatenate[Client, P], AcquireAnswer]:
    """Creates `acquire`. It tries a slice first, which is faster than building the call."""

    @functools.wraps(call)
    def method(client: Client, /, endpoint: str, *, labels: Any = None, **others: Any) -> AcquireAnswer:
        if registry.captor or client._memory:
            return client.send(call_with_body(acquire_body(endpoint, labels, others)))
        if client._slices.was_granted:
            client._own_exchange()
            # Unpacking keywords is slow, even if there are none.
            take = client._slices.take
            passed = take(endpoint, labels=labels, **others) if others else take(endpoint, labels=labels)
            if passed is not None:
                return passed

        exchange, body = client._own_exchange(), acquire_body(endpoint, labels, others)
        if getattr(client.send, "__func__", None) is not _SEND or not exchange.is_routine(body):
            return client.send(call_with_body(body))
        if client._uses_slices and (steps := client._slices.steps(call_with_body(body))):
            return client._blocking.finish(steps)

        nodes, content, _, until, key = plan = exchange.plan_acquire(body)
        outcome = client._blocking.direct(
            nodes[0], ACQUIRE_PATH, client._settings.headers, content or b"", until, exchange.should_move
        )
        answer = exchange.accept(nodes[0], key, outcome)
        return client._blocking.finish(exchange.resume(body, plan, outcome)) if answer is None else answer

    return method  # type: ignore[return-value] # the same parameters, two of them by name


def _reserving(call: Callable[P, Call[AcquireAnswer]]) -> Callable[Concatenate[Client, P], Reservation]:
    """Creates `reserve`, whose result settles at the end of a `with` block."""

    @functools.wraps(call)
    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> Reservation:
        return Reservation(client, call(*args, **kwargs))

    return method


class Client(BaseClient):
    """Blocking Tollgate client. Use `AsyncClient` with asyncio.

    ```python
    with Client() as client:
        if client.acquire("users", labels={"user": "42", "tier": "pro"}):
            ...
    ```

    The client is thread-safe and fork-safe. Its methods raise `Refused` if a node rejects a call, and `Unavailable` if
    no node responds.
    """

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Refunds unused slice units, charges the usage of the local fallback, and closes the connections."""
        self._blocking.finish(self._own_exchange().repay_before_closing())
        settle_slices(self._exchange, self._blocking, self._slices.end())
        self._blocking.close()

    def send(self, call: Call[T]) -> T:
        """Sends a call built by `tollgate.calls`. The API methods are shortcuts for this method."""
        if memory := registry.captor or self._memory:
            return memory.send(call)
        exchange = self._own_exchange()
        for refresh in exchange.due_refreshes(call):
            self._in_background(exchange.refresh(refresh))
        if call.allowance_ms:
            with program_clock.waiting():
                answer = self._blocking.finish(self._slices.run(call))
        else:
            answer = self._blocking.finish(self._slices.run(call))
        if exchange.has_arrears:
            self._repay_in_background()
        return answer

    def _sleep(self, seconds: float) -> None:
        """Waits on the clock of `_now`."""
        if clock := registry.test_clock:
            clock.wait(clock.after(seconds))
        else:
            with program_clock.waiting():
                time.sleep(seconds)

    def batch_events(self, batch: str) -> Iterator[BatchProgress]:
        """Yields the progress of a batch immediately, then every second until the batch ends.

        If the connection is lost, the client reconnects, to another node if necessary. The client's timeout applies to
        connecting, not to the iteration.

        Args:
            batch: ID of the batch.

        Raises:
            Refused: The batch does not exist or was deleted.
            Unavailable: No node responded.
        """
        last: Optional[BatchProgress] = None
        while last is None or last.ended_at is None:
            last = None
            response = self.send(batch_events(batch))
            # Reconnect if the connection is lost.
            with contextlib.closing(response), contextlib.suppress(httpx.TransportError):
                for line in response.iter_lines():
                    for last in progress(line):
                        yield last
            if last is None:
                raise ConnectionLost(f"event stream of batch {batch} closed before the first event")

    process = process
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


class Reservation(Reserved):
    """A reservation that is settled at the end of a `with` block. Falsy if it was denied.

    Set `actual` (requests) or `actuals` (other units) to the actual usage.

    ```python
    with client.reserve("summaries", costs={"tokens": 1200}) as reservation:
        answer = summarise(text)
        reservation.actuals = {"tokens": answer.tokens}
    ```

    If the reservation was denied, entering the block raises `RateLimitExceeded`.
    """

    def __init__(self, client: Client, call: Call[AcquireAnswer]) -> None:
        super().__init__(call)
        self._client = client
        self.answer = client.send(call)

    def renew(self) -> None:
        """Restarts the `ttl` of the permits. Raises `Refused` if there are none or one has expired."""
        if renewal := self._renewal():
            self._client.send(renewal)

    def __enter__(self) -> Reservation:
        self._check()
        return self

    def __exit__(self, *error: object) -> None:
        settlement = self._settlement()
        if settlement is not None:
            try:
                self._client.send(settlement)
            except TollgateError as problem:
                warn_unsettled(problem)


# A subclass or mock that replaces `send` sees every call.
_SEND = Client.send
