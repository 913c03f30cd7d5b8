"""Matches requests to limits and buckets, as a node does."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Optional, Union

from tollgate._json import dumps, with_attribute_names
from tollgate._patterns import lowercase, normalised
from tollgate._shorthands import expanded
from tollgate.models import Algorithm, LimitDocument, RateBy

#: The fields of a request for a decision.
Request = Mapping[str, Any]
#: The patterns of each label in `match` or in an exception.
Conditions = Mapping[str, Union[str, Sequence[str]]]

#: Seconds per period unit. A month counts as 31 days, so that a bucket never refills early.
UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800, "mo": 31 * 86_400}
#: Name prefix of inline limits in responses.
INLINE = "request/"
#: Name prefix of the entry with which a circuit breaker or a penalty denies a request.
GUARD = "guard/"
#: Prefix of the units that mark the call of an inner middleware layer.
LAYER = "layer."
#: Shortest period in seconds whose default algorithm is a sliding window.
SHORTEST_DEFAULT_WINDOW = 60
#: Maximum quota of a window, and maximum number of permits.
MAX_UNITS = 2**53
#: Default of `max_debt`, as a multiple of the capacity.
MAX_DEBT_BURSTS = 10
#: Default lifetime of a reservation in seconds.
RESERVATION_TTL = 600
#: Maximum number of cached identities of inline limits. Beyond it, the cache is emptied.
MAX_IDENTITIES = 256

#: Identities by `id` of the limit. Each entry references its limit, so that no other object can get that `id`.
_identities: dict[int, tuple[LimitDocument, list[str], bytes]] = {}


def cost_in(request: Request, unit: Optional[str]) -> Optional[int]:
    """Cost of a request in a unit; None if it has no cost in this unit."""
    unit = unit or "requests"
    cost = (request.get("costs") or {}).get(unit, request.get("cost", 1) if unit == "requests" else None)
    # A cost of 0 requires a free unit, but the outer layer may have taken the last one.
    if cost == 0 and unit == "requests" and any(each.startswith(LAYER) for each in request.get("costs") or ()):
        return None
    return None if cost is None else int(cost)


def is_peek(request: Request) -> bool:
    """True if a request costs nothing in any unit."""
    return not cost_in(request, None) and not any((request.get("costs") or {}).values())


def inline_limits(request: Request) -> list[LimitDocument]:
    """The limits that a request carries."""
    limits = [request.get("limit"), *(request.get("limits") or ())]
    return [expanded(_document(limit)) for limit in limits if limit is not None]


def _document(limit: Union[LimitDocument, Mapping[str, Any]]) -> LimitDocument:
    return limit if isinstance(limit, LimitDocument) else LimitDocument(**with_attribute_names(LimitDocument, limit))


def bucket_key(limit: LimitDocument, request: Request) -> int:
    """Key of the bucket of a configured limit. Keys are hashes, so their size does not depend on the labels."""
    return hash((limit.name, prefix_of(request), *(label_value(request, label) for label in limit.by or ())))


def inline_key(limit: LimitDocument, request: Request) -> int:
    """Key of the bucket of an inline limit. With `match`, all endpoints share the bucket."""
    names = limit.by or [name for name in request.get("labels") or () if name != "endpoint"]
    labels = [(name, label_value(request, name)) for name in sorted(names)]
    return hash((identity(limit), prefix_of(request), None if limit.match else request["endpoint"], *labels))


def identity(limit: LimitDocument) -> bytes:
    """The canonical fields of an inline limit that select its buckets: not rate, burst, `max_loss` or `lockout`."""
    by = sorted(limit.by or ())
    known = _identities.get(id(limit))
    # The limit is frozen, but its list is not.
    if known is not None and known[1] == by:
        return known[2]

    is_of_permits = limit.algorithm == "concurrency"
    canonical = {
        **vars(limit),
        **dict.fromkeys(("rate", "requests_per_minute", "burst_limit", "adaptive", "source", "except_", "replaces")),
        **dict.fromkeys(("lockout", "max_loss", "warn_at")),
        "algorithm": key_kind(limit),
        "by": by,
        "consistency": limit.consistency or "exact",
        "match": bool(limit.match),
        "name": limit.name or "limit",
        # As on a node, `error` and `local` select the same bucket.
        "on_unavailable": limit.on_unavailable if limit.on_unavailable in ("deny", "allow") else None,
        "per": permit_ttl(limit) if is_of_permits else period(limit),
        "ttl": None if is_of_permits else seconds(limit.ttl or RESERVATION_TTL),
        "unit": limit.unit or "requests",
    }
    fields = dumps([None if value is False else value for value in canonical.values()])
    if len(_identities) >= MAX_IDENTITIES:
        _identities.clear()
    _identities[id(limit)] = limit, by, fields
    return fields


def request_key(request: Request) -> int:
    """Key shared by requests with the same prefix, endpoint and labels."""
    return hash((prefix_of(request), request["endpoint"], *sorted((request.get("labels") or {}).items())))


def algorithm_of(limit: LimitDocument) -> Algorithm:
    """The algorithm of a limit, or the one that a node gives a limit without any."""
    if limit.algorithm is not None:
        return limit.algorithm
    is_quota = limit.burst_limit is None and (limit.rate_by is not None or period(limit) >= SHORTEST_DEFAULT_WINDOW)
    return "sliding_window" if is_quota else "token_bucket"


def selected_quota(limit: LimitDocument, rate_by: RateBy, request: Request) -> int:
    """The quota that a request's label selects. A missing or unlisted value gets the limit's rate."""
    value, rate = sent_value(request, rate_by.label) or "", limit.rate or limit.requests_per_minute or 0
    if rate_by.values is not None:
        return rate_by.values.get(value, rate)
    return int(value) if re.fullmatch(r"\+?[0-9]{1,256}", value) and int(value) <= MAX_UNITS else rate


def key_kind(limit: LimitDocument) -> Algorithm:
    """The algorithm in the key of an inline limit. It does not depend on the burst, so adding one keeps the usage."""
    return limit.algorithm or "token_bucket"


def period(limit: LimitDocument) -> float:
    """Returns the period of a limit in seconds."""
    return seconds(limit.per or 60)


def permit_ttl(limit: LimitDocument) -> float:
    """Lifetime of a permit in seconds."""
    return seconds(limit.ttl or limit.per or 60)


def seconds(duration: Union[str, float]) -> float:
    """Converts a period such as `"5m"` to seconds."""
    if not isinstance(duration, str):
        return float(duration)
    count = duration.rstrip("abcdefghijklmnopqrstuvwxyz")
    return float(count) * UNITS[duration[len(count) :] or "s"]


def prefix_of(request: Request) -> str:
    """The namespace of a request."""
    return str(request.get("prefix", "app"))


def patterns_of(conditions: Conditions, label: str) -> list[str]:
    """The patterns of a label in `match` or in an exception, with addresses normalised."""
    patterns = conditions[label]
    return [normalised(label, pattern) for pattern in ([patterns] if isinstance(patterns, str) else patterns)]


def exception_fields(limit: LimitDocument) -> dict[str, Conditions]:
    """The exceptions of a limit by the path of their field. Each has the syntax of `match`."""
    written = limit.except_ or []
    several = [written] if isinstance(written, Mapping) else written
    return {"except" if len(several) == 1 else f"except[{index}]": each for index, each in enumerate(several)}


def sent_value(request: Request, label: str) -> Optional[str]:
    """Value of a label as the request has it, `endpoint` included."""
    value: Optional[str] = request["endpoint"] if label == "endpoint" else (request.get("labels") or {}).get(label)
    return value


def label_value(request: Request, label: str) -> Optional[str]:
    """Value of a label in `by`; `ip` and `path` are normalised, and `ip/64` groups addresses by network."""
    name, _, bits = label.partition("/")
    value = sent_value(request, name)
    if name == "path" and isinstance(value, str):
        return lowercase(value)
    return value if name != "ip" or value is None else normalised(name, value, int(bits or 128))
