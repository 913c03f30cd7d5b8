"""Routing, retries and response handling for API calls. No I/O.

`Exchange.run` is a generator. It yields each step (an `Attempt` or a `Pause`), receives the outcome, and returns the
response. `Client` executes the steps with blocking I/O, and `AsyncClient` with asyncio.

Most acquires finish on the first attempt, where the generator would be a large part of the cost. A client therefore
makes that attempt between `plan_acquire` and `accept`, and calls `resume` only if it fails.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Generator, Hashable, Mapping
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Callable, Optional, TypeVar, Union, cast
from urllib.parse import urlencode

import httpcore
import httpx

from tollgate import calls
from tollgate._acquire import call_with_body, read_decision
from tollgate._call import Call, Policy
from tollgate._cluster_view import ClusterView
from tollgate._decider import Decider
from tollgate._failover import RETRY_DELAY, BadGateway
from tollgate._fallback import is_decision
from tollgate._http_request import DIRECT_ROUTES, ROUTING
from tollgate._json import dumps, loads
from tollgate._matching import GUARD
from tollgate._rejections import logged_reason
from tollgate._retries import MAX_CREDIT, Backoff, CircuitBreaker, RetryBudget
from tollgate._retry_after import retry_after_seconds
from tollgate._steps import CONNECT_DEADLINE, Attempt, DirectAttempt, Outcome, Pause, Reply, Send, Step
from tollgate.errors import (
    ConnectionFailed,
    ConnectionLost,
    DeadlineExceeded,
    NotServed,
    Refused,
    TollgateError,
    Unavailable,
    UnexpectedAnswer,
)
from tollgate.models import (
    AcquireAnswer,
    AcquireManyAnswer,
    ClusterAnswer,
    LimitList,
    RenewAnswer,
    ResetAnswer,
    SettleAnswer,
)

logger = logging.getLogger("tollgate")
T = TypeVar("T")

#: Assumed minimum upload rate in bytes per second. A call's deadline is extended by the upload time at this rate.
UPLOAD_RATE = 1 << 20

#: A prepared call: the nodes in the order to try, the body, the deadline and the shard cache key.
Plan = tuple[list[str], Optional[bytes], float, Optional[Hashable]]


@dataclass(frozen=True)
class Settings:
    """Settings of a client."""

    urls: tuple[str, ...]
    #: Timeout per call in seconds, including retries but excluding `allowance_ms`.
    timeout: float
    #: Timeout during an election for decisions that have a fallback. At least `timeout`.
    failover_timeout: float
    backoff: Backoff
    fallback: Optional[Policy]
    #: Number of consecutive calls without a response that opens the circuit breaker.
    breaker_threshold: int
    #: Seconds between probes while the circuit breaker is open.
    breaker_interval: float
    #: False to disable node discovery and use only `urls`.
    discovers: bool
    headers: Mapping[str, str] = field(repr=False)


def failure(node: str, error: Exception) -> TollgateError:
    """Converts a transport error to a `TollgateError`."""
    if isinstance(error, (httpx.ConnectError, httpx.ConnectTimeout)):
        return connection_failed(node, error)
    if isinstance(error, (httpx.TimeoutException, TimeoutError)):
        return deadline_exceeded(node)
    return ConnectionLost(f"lost the connection to {node}: {_cause(error)}")


def connection_failed(node: str, error: Exception) -> TollgateError:
    """Builds the error for an attempt that failed before sending anything."""
    return ConnectionFailed(f"cannot connect to {node}: {_cause(error)}")


def _cause(error: BaseException) -> str:
    """Returns the message of the root cause. The outer exceptions only report that a request failed."""
    # For other exception types, `__context__` may be an unrelated error that the caller is handling.
    while inner := error.__cause__ or (error.__context__ if isinstance(error, httpcore.ConnectError) else None):
        error = inner
    if isinstance(error, ConnectionError) and error.errno:
        return os.strerror(error.errno)
    return str(error) or type(error).__name__


def is_event_stream(response: httpx.Response) -> bool:
    """True if the response is a server-sent event stream, rather than an error or a proxy's page."""
    return response.status_code == 200 and response.headers.get("content-type", "").startswith("text/event-stream")


def deadline_exceeded(node: str) -> TollgateError:
    """Builds the error for an attempt that timed out."""
    return DeadlineExceeded(f"request to {node} timed out")


class Exchange:
    """State that all calls of a client share: the view of the cluster, the retry budget, the fallback's buckets."""

    def __init__(
        self,
        settings: Settings,
        clock: Callable[[], float],
        random: Random,
        usage_clock: Optional[Callable[[], float]] = None,
    ) -> None:
        """`clock` governs deadlines and backoffs. `usage_clock`, by default the same, refills the fallback."""
        self._settings = settings
        self._clock = clock
        self._view = ClusterView(settings.urls, discovers=settings.discovers)
        self._budget = RetryBudget(random)
        self._random = random
        breaker = CircuitBreaker(settings.breaker_threshold, settings.breaker_interval)
        self._decider = Decider(breaker, settings.failover_timeout, clock, usage_clock or clock, random)
        self._may_read_limits = True
        # Reentrant, because a signal handler may run in the thread that holds it.
        self._lock = threading.RLock()

    @property
    def timeout(self) -> float:
        """Timeout per call in seconds."""
        return self._settings.timeout

    def due_refreshes(self, call: Call[Any]) -> list[Call[Any]]:
        """Returns the cluster and limit refreshes that are due. The caller runs them in the background."""
        refreshes: list[Call[Any]] = []
        policy = self._settings.fallback or call.fallback
        # A client with a fallback serves an application, and its node may fail before its second request.
        is_urgent = policy is not None and is_decision(call)
        if self._settings.discovers and self._view.is_due(self._clock(), is_urgent=is_urgent):
            with self._lock:
                if self._view.take_refresh(self._clock(), is_urgent=is_urgent):
                    refreshes.append(replace(calls.cluster(), path=ROUTING))
        if policy == "local" and is_urgent and self._decider.take_refresh():
            refreshes.append(calls.limits())
        return refreshes

    def run(self, call: Call[T]) -> Generator[Step, Outcome, T]:
        """Makes a call, with retries until its deadline, or lets the fallback decide.

        Raises:
            Refused: A node rejected the call.
            Unavailable: No node responded, and there is no fallback.
        """
        if (policy := self._settings.fallback or call.fallback) and is_decision(call):
            return self._decider.decide(self, call, policy)
        steps = self.ask(call, self._clock())
        if call.answer is SettleAnswer:
            return self._decider.settlements.settle(call.body or {}, steps)
        if call.answer is RenewAnswer:
            return self._decider.settlements.renew(call.body or {}, steps)
        if call.answer is ResetAnswer:
            return self._decider.settlements.reset(call.body or {}, steps)
        return steps

    def is_routine(self, body: Mapping[str, Any]) -> bool:
        """True if an acquire can use `plan_acquire`: it has no fallback, does not queue, and no refresh is due."""
        settings = self._settings
        return not (settings.fallback or "wait_ms" in body or (settings.discovers and self._view.is_due(self._clock())))

    def plan_acquire(self, body: Mapping[str, Any]) -> Plan:
        """Starts a routine acquire. The caller sends it to the first node of the plan."""
        content, now = dumps(body), self._clock()
        until = now + self._settings.timeout + len(content) / UPLOAD_RATE
        if (nodes := self._view.fixed_plan) and self._budget.credit >= MAX_CREDIT:
            return [*nodes], content, until, None

        key = _key(body)
        with self._lock:
            self._budget.earn()
            return self._view.plan(key, now), content, until, key

    def accept(self, node: str, key: Optional[Hashable], outcome: Outcome) -> Optional[AcquireAnswer]:
        """Returns the decision from a first attempt. If there is none, returns None and records nothing."""
        answer = _decision(outcome)
        if answer is None:
            return None
        if self._view.fixed_plan or (answer.limits and self._view.is_current(key, answer.limits[0].shard)):
            self._decider.reached()
        else:
            self._learn(node, key, answer)
        return answer

    def resume(self, body: Mapping[str, Any], plan: Plan, outcome: Outcome) -> Generator[Step, Outcome, AcquireAnswer]:
        """Continues an acquire after `accept` returned None."""
        return self._attempts(call_with_body(body), plan, outcome)

    def refresh(self, call: Call[Any]) -> Generator[Step, Outcome, None]:
        """Runs a call from `due_refreshes`. On failure, the view stays stale until a later request retries."""
        try:
            yield from self.run(call)
        except Unavailable:
            pass
        except Refused as error:
            # The token lacks a permission, so an early retry would not help.
            if call.answer is LimitList:
                self._decider.refreshed(None)
                if self._may_read_limits:
                    self._may_read_limits = False
                    logger.warning("cannot read the limits for the local fallback: %s", logged_reason(error))
            else:
                with self._lock:
                    self._view.accept_current_map()

    def has_several_nodes(self) -> bool:
        """True if another node can take over from one that fails."""
        return self._view.has_several_nodes()

    def _learn(self, node: str, key: Optional[Hashable], answer: object) -> None:
        """Updates the view and the fallback after a successful attempt."""
        self._decider.reached()
        if type(answer) is LimitList:
            self._decider.refreshed(answer)
        with self._lock:
            self._view.observe(node, None, self._clock())
            if type(answer) is ClusterAnswer and self._settings.discovers:
                self._view.learn_map(answer, self._clock())
            elif key is not None and type(answer) is AcquireAnswer and _names_shard(answer):
                self._view.learn_shard(key, answer.limits[0].shard)

    def ask(self, call: Call[T], began: float) -> Generator[Step, Outcome, T]:
        """Makes a call without the fallback. `began` is the time at which it was first sent."""
        content = call.lines if call.body is None else dumps(call.body)
        allowance = call.allowance_ms / 1000 + len(content or b"") / UPLOAD_RATE
        now = self._clock()
        until = min(now + self._settings.timeout, began + self._settings.failover_timeout) + allowance
        key = _key(call.body or {}) if call.decides else None
        with self._lock:
            self._budget.earn()
            nodes = self._view.plan(key, now)
        outcome = yield self._attempt(call, content, nodes[0], until)
        return (yield from self._attempts(call, (nodes, content, until, key), outcome))

    def _attempts(self, call: Call[T], plan: Plan, outcome: Outcome) -> Generator[Step, Outcome, T]:
        """Handles the outcome of the first attempt, and makes any further ones."""
        nodes, content, until, key = plan
        node = nodes[0]
        attempt = tried = 1
        unserved: Optional[NotServed] = None
        while True:
            answer = _result(call, node, outcome)
            if not isinstance(answer, TollgateError):
                self._learn(node, key, answer)
                return answer
            with self._lock:
                self._view.observe(node, answer, self._clock())
            unserved = answer if isinstance(answer, NotServed) else unserved

            # Nothing was sent, so try the next node immediately without counting an attempt.
            has_other = tried < len(nodes)
            if not (isinstance(answer, ConnectionFailed) and has_other):
                # A 503 shows that the cluster is reachable, even if the last node tried is not.
                answer = unserved if unserved and isinstance(answer, ConnectionFailed) else answer
                pause = self._pause(call, answer, attempt, has_other)
                # There is no point in waiting for a retry after the deadline.
                if pause is None or self._clock() + pause >= until:
                    raise answer
                yield Pause(pause)
                attempt += 1
            node = nodes[tried % len(nodes)]
            tried += 1
            outcome = yield self._attempt(call, content, node, until)

    def _attempt(self, call: Call[Any], content: Optional[bytes], node: str, until: float) -> Send:
        if DIRECT_ROUTES.get(call.path) == call.method and not call.query and call.idempotency_key is None:
            return DirectAttempt(node, call.path, self._settings.headers, content or b"", until)
        headers = dict(self._settings.headers)
        if content is not None:
            headers["content-type"] = "application/json" if call.lines is None else call.media_type
        if call.idempotency_key is not None:
            headers["idempotency-key"] = call.idempotency_key
        texts = {name: value if isinstance(value, str) else dumps(value) for name, value in call.query.items()}
        query = f"?{urlencode(texts)}" if texts else ""
        connect_until = min(until, self._clock() + CONNECT_DEADLINE)
        url, is_stream = f"{node}{call.path}{query}", call.answer is httpx.Response
        return Attempt(node, call.method, url, headers, content, connect_until, until, is_stream)

    def _pause(self, call: Call[Any], error: TollgateError, attempt: int, has_other: bool) -> Optional[float]:
        """Returns the backoff in seconds, or None if the call must not be retried."""
        was_sent = not isinstance(error, (ConnectionFailed, NotServed))
        # If the connection broke, the request may have been charged. After a timeout there is no time left.
        if was_sent and not (isinstance(error, ConnectionLost) and call.may_retry):
            return None
        backoff = replace(self._settings.backoff, attempts=call.attempts or self._settings.backoff.attempts)
        awaits_leader = isinstance(error, NotServed) and is_decision(call) and backoff.attempts > 1
        with self._lock:
            if awaits_leader and self._view.is_electing(self._clock()):
                return self._random.uniform(RETRY_DELAY / 2, RETRY_DELAY)
            pause = self._budget.pause(attempt, backoff)
        asked = error.retry_after if isinstance(error, NotServed) and not has_other else 0.0
        return None if pause is None else asked + pause


def _key(body: Mapping[str, Any]) -> Hashable:
    """Returns the shard cache key of a request. Identical requests go to the same shard."""
    return body["endpoint"], body.get("prefix"), frozenset((body.get("labels") or {}).items())


def _names_shard(answer: AcquireAnswer) -> bool:
    """True if a decision reports the shard of a bucket. A guard has no bucket."""
    return bool(answer.limits) and not answer.limits[0].name.startswith(GUARD)


def _decision(outcome: Outcome) -> Optional[AcquireAnswer]:
    """Parses the decision in a reply, if there is one."""
    try:
        return read_decision(outcome) if type(outcome) is Reply and outcome.status in (200, 429) else None
    except ValueError:
        return None


def _result(call: Call[T], node: str, outcome: Outcome) -> Union[T, TollgateError]:
    """Returns the result or the error of an attempt."""
    return _understood(call, node, outcome) if isinstance(outcome, Reply) else cast(TollgateError, outcome)


def _understood(call: Call[T], node: str, reply: Reply) -> Union[T, TollgateError]:
    """Parses a reply."""
    if reply.stream is not None:
        return cast(T, reply.stream)
    is_denial = call.decides and reply.status == 429
    if not (200 <= reply.status < 300 or is_denial or reply.status == call.also):
        return _refusal(node, reply)
    if call.answer is httpx.Response:
        return _unexpected(node, reply, ValueError("expected an event stream"))
    try:
        if call.decides:
            return read_decision(reply)  # type: ignore[return-value] # `T` is `AcquireAnswer`
        answer = _content(call.answer, reply)
    except ValueError as error:
        # A 429 may also come from a load balancer with limits of its own.
        return _refusal(node, reply) if is_denial else _unexpected(node, reply, error)
    results = answer.results if isinstance(answer, AcquireManyAnswer) else []
    if results and all((result.status or 0) >= 500 for result in results):
        return NotServed(503, f"{node} failed to decide any of the requests")
    return answer


def _content(kind: type[T], reply: Reply) -> T:
    without_model: dict[type, Callable[[], Any]] = {
        type(None): lambda: None,
        bool: lambda: reply.status < 300,
        str: reply.body.decode,
        bytes: lambda: reply.body,
    }
    return cast(T, without_model[kind]()) if kind in without_model else loads(kind, reply.body)


def _refusal(node: str, reply: Reply) -> TollgateError:
    try:
        problem = loads(dict, reply.body)
        detail, name = str(problem["detail"]), problem.get("field")
    except (ValueError, KeyError, TypeError) as error:
        return _unexpected(node, reply, error)
    kind = NotServed if reply.status >= 500 else Refused
    return kind(reply.status, detail, name, retry_after_seconds(reply.headers.get("retry-after")) or 0.0)


def _unexpected(node: str, reply: Reply, problem: Exception) -> TollgateError:
    kind = BadGateway if reply.status in (502, 503, 504) else UnexpectedAnswer
    return kind(f"unexpected response from {node} (status {reply.status}): {problem}")
