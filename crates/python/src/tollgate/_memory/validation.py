"""Rejects invalid request bodies with the status and field that a node reports."""

from __future__ import annotations

import dataclasses
import functools
import json
import re
from collections.abc import Collection, Mapping
from typing import Any, Optional

from tollgate._call import MAX_WAIT_MS
from tollgate._json import dumps, loads, with_attribute_names
from tollgate._limit_validation import InvalidLimit, check_without_plans, validate_limit, validate_prefix
from tollgate._matching import INLINE, identity
from tollgate._memory.rule import Rule
from tollgate.errors import Refused
from tollgate.models import AcquireRequest, LimitDocument

#: A parsed JSON object.
Body = dict[str, Any]

#: Maximum number of labels, of units, and of entries in `limits`.
MAX_ENTRIES = 16
#: Maximum number of items in a batch.
MAX_ITEMS = 10_000
MAX_VALUE_BYTES = 256
DAY_MS = 86_400_000

_SAME_BUCKET = (
    "differs from another inline limit of this request only in rate, burst, `max_loss` or `lockout`: give each a `name`"
)
_ENDPOINT = re.compile(r"[A-Za-z0-9._/-]{1,128}")
_NAME = re.compile(r"[A-Za-z0-9_.-]{1,64}")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_LIMIT_FIELDS = {field.metadata.get("name", field.name) for field in dataclasses.fields(LimitDocument)}
_ACQUIRE_FIELDS = {field.name for field in dataclasses.fields(AcquireRequest)}


def invalid(field: str, problem: str) -> Refused:
    """The error for an invalid field."""
    return Refused(400, f"{field}: {problem}", field)


def require(condition: object, field: str, problem: str) -> None:
    """Rejects the request unless the condition holds."""
    if not condition:
        raise invalid(field, problem)


def whole(value: Any, field: str, least: int = 0, most: int = 2**64 - 1) -> int:
    """Returns a whole number within a range. A node accepts `2.0` for `2`."""
    if type(value) not in (int, float) or not least <= value <= most or value != int(value):
        raise invalid(field, f"must be a whole number from {least} to {most}, not {value!r}")
    return int(value)


def check_text(value: object, field: str, max_bytes: int = MAX_VALUE_BYTES) -> None:
    """Checks free text, such as a label value."""
    require(isinstance(value, str), field, "must be a string, a 64-bit integer or a boolean")
    require(not _CONTROL.search(str(value)), field, "must not contain control characters")
    require(len(str(value).encode()) <= max_bytes, field, f"must be at most {max_bytes} bytes long")


def check_scope(body: Body) -> None:
    """Checks the prefix and the labels."""
    if "prefix" in body:
        try:
            validate_prefix(body["prefix"])
        except InvalidLimit as error:
            raise invalid(error.field, error.problem) from None
    for name, value in _entries(body, "labels").items():
        check_text(value, f"labels.{name}")


def check_target(body: Body) -> None:
    """Checks the prefix, the endpoint and the labels."""
    endpoint = body.get("endpoint")
    is_valid = isinstance(endpoint, str) and _ENDPOINT.fullmatch(endpoint)
    require(is_valid, "endpoint", "must be 1 to 128 characters of A-Z a-z 0-9 . _ / -")
    check_scope(body)
    is_same = body.get("labels", {}).get("endpoint", endpoint) == endpoint
    require(is_same, "labels.endpoint", "must be omitted or equal the `endpoint` field")


def amounts(body: Body, field: str, default: Optional[int] = None) -> dict[str, int]:
    """Merges a field such as `cost` with its plural into amounts by unit, with `requests` first."""
    by_unit = {unit: whole(each, f"{field}s.{unit}") for unit, each in _entries(body, f"{field}s").items()}
    requests = whole(body[field], field) if field in body else default
    if requests is not None:
        is_consistent = requests in (default, by_unit.setdefault("requests", requests))
        require(is_consistent, field, "conflicts with the amount for the unit `requests`: set only one of them")
    return dict(sorted(by_unit.items(), key=lambda item: (item[0] != "requests", item[0])))


def check_acquire(body: Body) -> None:
    """Checks an acquire request except for its inline limits, and moves `cost` into `costs`."""
    _check_fields(body, _ACQUIRE_FIELDS, "")
    check_target(body)
    body["costs"] = amounts(body, "cost", 1)
    body["wait_ms"] = whole(body.get("wait_ms", 0), "wait_ms", most=MAX_WAIT_MS)
    whole(body.get("slice", 0), "slice", most=1_000_000)


def check_batch(body: Body) -> None:
    """Checks a batch request, sets its defaults, and expands `items`, `item_costs` and `keys` to lists."""
    check_target(body)
    body["costs"] = amounts(body, "cost")
    if "count" in body:
        require("items" not in body, "count", "cannot be combined with `items`")
        body["items"] = list(range(whole(body["count"], "count", 1, MAX_ITEMS)))
    require(isinstance(body.get("items"), list), "items", "is missing: set `items` or `count`")
    count = len(body["items"])
    require(1 <= count <= MAX_ITEMS, "items", f"must be 1 to {MAX_ITEMS} items")

    is_ambiguous = "item_costs" in body and "requests" in body["costs"]
    require(not is_ambiguous, "item_costs", "cannot be combined with `costs.requests`")
    costs = body.get("item_costs", body["costs"].get("requests", 1))
    costs = costs if isinstance(costs, list) else [costs] * count
    require(len(costs) == count, "item_costs", "must be a single number, or a list with one cost per item")
    body["item_costs"] = [whole(cost, "item_costs") for cost in costs]

    keys = body.setdefault("keys", [""] * count)
    require(isinstance(keys, list) and len(keys) == count, "keys", "must have one key for each item")
    are_short = all(isinstance(key, str) and len(key.encode(errors="replace")) <= MAX_VALUE_BYTES for key in keys)
    require(are_short, "keys", f"must have keys of at most {MAX_VALUE_BYTES} bytes")
    body["tile"] = whole(body.get("tile", 1), "tile", 1, MAX_ITEMS)
    body["max_wait_ms"] = whole(body.get("max_wait_ms", 0), "max_wait_ms", most=MAX_WAIT_MS)
    body["max_retries"] = whole(body.get("max_retries", 3), "max_retries", most=1000)
    body["priority"] = whole(body.get("priority", 1), "priority", 1, 5)


def check_report(body: Body) -> int:
    """Checks the report of a call, sets its defaults, and returns its number of items."""
    items = sum(whole(body.setdefault(field, 0), field) for field in ("succeeded", "failed", "throttled"))
    problem = f"the sum of `succeeded`, `failed` and `throttled` must be 1 to {MAX_ITEMS}"
    require(1 <= items <= MAX_ITEMS, "succeeded", problem)
    latency = body.get("latency_ms")
    require(isinstance(latency, (int, float)) and 0 <= latency <= DAY_MS, "latency_ms", f"must be from 0 to {DAY_MS}")
    whole(body.get("retry_after_ms", 0), "retry_after_ms")
    return items


def inline_rules(body: Body) -> tuple[Rule, ...]:
    """The inline limits of a request."""
    return _inline_rules(dumps([body.get("limit"), body.get("limits", [])]))


@functools.lru_cache(maxsize=1024)
def _inline_rules(text: bytes) -> tuple[Rule, ...]:
    single, several = json.loads(text)
    is_list = isinstance(several, list) and len(several) <= MAX_ENTRIES
    require(is_list, "limits", f"must be a list of at most {MAX_ENTRIES} entries")
    by_field = {} if single is None else {"limit": single}
    by_field.update({f"limits[{index}]": limit for index, limit in enumerate(several)})

    rules: dict[bytes, Rule] = {}
    for field, limit in by_field.items():
        require(isinstance(limit, dict), field, "must be a limit")
        rule = parse_rule(limit, within=f"{field}.")
        require(rules.setdefault(identity(rule.document), rule) is rule, field, _SAME_BUCKET)
    return tuple(rules.values())


def parse_rule(fields: Body, within: str = "") -> Rule:
    """Parses a configured limit, or the inline limit whose fields have the path `within`."""
    _check_fields(fields, _LIMIT_FIELDS, within)
    try:
        if not within:
            check_without_plans(fields, "needs a Tollgate server, not memory://")
        valid = validate_limit(LimitDocument(**with_attribute_names(LimitDocument, fields)), is_inline=bool(within))
        limit = loads(LimitDocument, dumps(valid))
        return Rule.of(INLINE + (limit.name or "limit") if within else limit.name or "", limit)
    except InvalidLimit as error:
        raise invalid(within + error.field, error.problem) from None


def _check_fields(body: Body, known: Collection[str], within: str) -> None:
    for field in body:
        require(field in known, within + field, "unknown field")


def _entries(body: Body, field: str) -> Mapping[str, Any]:
    entries: Mapping[str, Any] = body.get(field, {})
    require(isinstance(entries, dict), field, "must be a mapping")
    count = len(entries) - (field != "labels" and "requests" in entries)
    require(count <= MAX_ENTRIES, field, f"must have at most {MAX_ENTRIES} entries")
    require(all(map(_NAME.fullmatch, entries)), field, "names must be 1 to 64 characters of A-Z a-z 0-9 _ . -")
    return entries


def unit_field(field: str, unit: str) -> str:
    """The path of an amount in a request, such as `cost` or `costs.tokens`."""
    return field if unit == "requests" else f"{field}s.{unit}"
