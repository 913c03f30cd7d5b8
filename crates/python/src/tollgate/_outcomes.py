"""Converts the outcome of an attempt to a result or an error. No I/O."""

from __future__ import annotations

import os
from typing import Any, Callable, Optional, TypeVar, Union, cast

import httpcore
import httpx

from tollgate._acquire import read_decision
from tollgate._call import Call
from tollgate._failover import BadGateway
from tollgate._json import loads
from tollgate._partial_lists import is_undecided
from tollgate._rejections import QUEUE_FULL, ProxyRefused, QueueFull
from tollgate._retry_after import retry_after_seconds
from tollgate._steps import Outcome, Reply
from tollgate.errors import (
    ConnectionFailed,
    ConnectionLost,
    DeadlineExceeded,
    NotServed,
    Refused,
    TollgateError,
    UnexpectedAnswer,
)
from tollgate.models import AcquireAnswer, AcquireManyAnswer

T = TypeVar("T")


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


def decision_in(outcome: Outcome) -> Optional[AcquireAnswer]:
    """Parses the decision in a reply, if there is one."""
    try:
        return read_decision(outcome) if type(outcome) is Reply and outcome.status in (200, 429) else None
    except ValueError:
        return None


def result_of(call: Call[T], node: str, outcome: Outcome) -> Union[T, TollgateError]:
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
    if isinstance(answer, AcquireManyAnswer) and answer.results and all(map(is_undecided, answer.results)):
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
    kind = QueueFull if problem.get("type") == QUEUE_FULL else NotServed if reply.status >= 500 else Refused
    return kind(reply.status, detail, name, retry_after_seconds(reply.headers.get("retry-after")) or 0.0)


def _unexpected(node: str, reply: Reply, problem: Exception) -> TollgateError:
    message = f"unexpected response from {node} (status {reply.status}): {problem}"
    if 400 <= reply.status < 500:
        return ProxyRefused(reply.status, message)
    return BadGateway(message) if reply.status in (502, 503, 504) else UnexpectedAnswer(message)
