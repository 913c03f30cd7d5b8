"""Fast path for building acquire requests and parsing their responses. Results match the generic code.

It bypasses the constructors of frozen dataclasses, which make one call per field.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Mapping
from typing import Any, Optional, cast

from tollgate import calls
from tollgate._call import Call, Policy
from tollgate._json import loads, read_model
from tollgate._labels import text_labels
from tollgate._steps import Reply
from tollgate.models import AcquireAnswer, AcquireRequest, LimitAnswer

#: Rate limit headers that a service can forward to its client.
DECISION_HEADERS = frozenset(("ratelimit", "ratelimit-policy", "retry-after"))

ACQUIRE_PATH = calls.acquire("").path
_CALL = vars(calls.acquire(""))
_OPTIONS = frozenset(field.name for field in dataclasses.fields(AcquireRequest))
#: Fields of a typical response to an allowed request, in the order that a node sends them.
_USUAL_ANSWER = ("allowed", "remaining", "retry_after_ms", "reset_after_ms", "degraded", "limits")
_USUAL_LIMIT = ("name", "allowed", "limit", "remaining", "retry_after_ms", "reset_after_ms", "shard")
_ANSWER_DEFAULTS, _LIMIT_DEFAULTS = (
    {field.name: field.default for field in dataclasses.fields(model) if field.name not in usual}
    for model, usual in ((AcquireAnswer, _USUAL_ANSWER), (LimitAnswer, _USUAL_LIMIT))
)
#: The fields of the problem document in a denial.
_PROBLEM = frozenset(("type", "title", "status", "detail", "violated-policies"))
_decode = json.JSONDecoder().raw_decode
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
    headers = reply.headers
    if not DECISION_HEADERS.issuperset(headers):
        headers = {name: value for name, value in headers.items() if name in DECISION_HEADERS}
    try:
        text = reply.body.decode()
        fields, end = _decode(text)
        if end != len(text):
            return loads(AcquireAnswer, reply.body, headers=headers)
        if reply.status == 429:
            fields = {name: value for name, value in fields.items() if name not in _PROBLEM}
        if tuple(fields) != _USUAL_ANSWER:
            return cast("AcquireAnswer", read_model(AcquireAnswer, fields, headers=headers))

        limits = []
        for state in fields["limits"]:
            if tuple(state) == _USUAL_LIMIT:
                limit = _new(LimitAnswer)
                _set(limit, "__dict__", state | _LIMIT_DEFAULTS)
            else:
                limit = read_model(LimitAnswer, state)
            limits.append(limit)
    except (ValueError, TypeError, KeyError, AttributeError):
        # The generic parser accepts other encodings and raises a descriptive error.
        return loads(AcquireAnswer, reply.body, headers=headers)

    fields |= _ANSWER_DEFAULTS
    fields["limits"], fields["headers"] = limits, headers
    answer = _new(AcquireAnswer)
    _set(answer, "__dict__", fields)
    return answer
