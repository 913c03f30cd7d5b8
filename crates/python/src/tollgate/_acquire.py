"""Builds acquire requests and parses their responses. These calls are the most frequent, so they must be cheap."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any, Optional

import msgspec

from tollgate import calls
from tollgate._call import Call, Policy
from tollgate._labels import text_labels
from tollgate._steps import Reply
from tollgate.models import AcquireAnswer, AcquireRequest

#: Rate limit headers that a service can forward to its client.
DECISION_HEADERS = frozenset(("ratelimit", "ratelimit-policy", "retry-after"))

ACQUIRE_PATH = calls.acquire("").path
_CALL = vars(calls.acquire(""))
_OPTIONS = frozenset(field.name for field in dataclasses.fields(AcquireRequest))
_decode = msgspec.json.Decoder(AcquireAnswer).decode
_new, _set = object.__new__, object.__setattr__


def acquire_call(
    endpoint: str, labels: Any, options: dict[str, Any], fallback: Optional[Policy] = None
) -> Call[AcquireAnswer]:
    """Equivalent to `calls.acquire`, plus the middleware's fallback policy."""
    return call_with_body(acquire_body(endpoint, labels, options), fallback)


def acquire_body(endpoint: str, labels: Any, options: dict[str, Any]) -> dict[str, Any]:
    """Builds the same request body as `calls.acquire`."""
    body = {"endpoint": endpoint} if labels is None else {"endpoint": endpoint, "labels": text_labels(labels)}
    for name in options:
        if name not in _OPTIONS:
            raise TypeError(f"acquire() got an unexpected keyword argument {name!r}")
        if options[name] is not None:
            body[name] = options[name]
    return body


def call_with_body(body: Mapping[str, Any], fallback: Optional[Policy] = None) -> Call[AcquireAnswer]:
    """Builds an acquire call from the result of `acquire_body`."""
    # The constructor of a frozen dataclass makes one call per field.
    fields = _CALL.copy()
    fields["body"], fields["fallback"] = body, fallback
    call: Call[AcquireAnswer] = _new(Call)
    _set(call, "__dict__", fields)
    return call


def read_decision(reply: Reply) -> AcquireAnswer:
    """Parses the response to an acquire or a reserve.

    Raises:
        ValueError: The body is not a decision.
    """
    try:
        answer = _decode(reply.body)
    except msgspec.DecodeError as error:
        raise ValueError(f"invalid AcquireAnswer: {error}") from error
    _set(answer, "headers", {name: value for name, value in reply.headers.items() if name in DECISION_HEADERS})
    return answer
