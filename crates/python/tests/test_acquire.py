"""Tests that the `acquire` fast path matches the generic code."""

from __future__ import annotations

import json
from dataclasses import asdict
from types import MappingProxyType
from typing import Any

import pytest

from tollgate import calls
from tollgate._acquire import acquire_call, read_decision
from tollgate._json import dumps, loads
from tollgate._steps import Reply
from tollgate.models import AcquireAnswer, LimitDocument

USAGE = {"remaining": 1, "retry_after_ms": 0, "reset_after_ms": 5}
LIMIT = {"name": "a", "allowed": True, "limit": 2, **USAGE, "shard": 3}
ANSWER = {"allowed": True, **USAGE, "degraded": False, "limits": [LIMIT]}


@pytest.mark.parametrize("labels", [None, {}, {'"': "é\r\n\\", "b": 4}, MappingProxyType({"a": True}), {1: 0.5}, "a"])
@pytest.mark.parametrize("options", [{}, {"cost": 0, "prefix": None, "limit": LimitDocument(rate=1)}])
def test_the_request_is_the_generic_one(labels: Any, options: dict[str, Any]) -> None:
    assert acquire_call('a"', labels, options) == calls.acquire('a"', labels=labels, **options)


def test_an_unknown_argument_is_a_type_error() -> None:
    with pytest.raises(TypeError, match="price"):
        acquire_call("a", None, {"price": 1})


@pytest.mark.parametrize("status", [200, 429])
@pytest.mark.parametrize(
    "change",
    [
        {},
        {"title": "t"},
        {"reservation": "r", "remaining": None},
        {"slice": {"requests": 5, "reservation": "r", "ttl_ms": 9}},
        {"limits": [{**LIMIT, "name": "é\\", "limit": 2**64 - 1}, {**LIMIT, "unit": "u", "new": 1}]},
    ],
)
@pytest.mark.parametrize("layout", ["{}", " {}", "{}\n"])
def test_the_response_is_the_generic_one(status: int, change: dict[str, object], layout: str) -> None:
    body = layout.format(json.dumps(ANSWER | change)).encode()
    answer = read_decision(Reply(status, {"ratelimit": "r", "date": "d"}, body))
    assert asdict(answer) == asdict(loads(AcquireAnswer, body, headers={"ratelimit": "r"}))


@pytest.mark.parametrize(
    "value", [None, {}, list(ANSWER), {**ANSWER, "limits": [list(LIMIT)]}, {**ANSWER, "limits": 1}]
)
def test_other_json_is_not_a_decision(value: object) -> None:
    with pytest.raises(ValueError, match="AcquireAnswer"):
        read_decision(Reply(200, {}, dumps(value)))
