"""Matches requests to limits and buckets, as a node does."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Any, Optional, Union

from tollgate._json import dumps
from tollgate.models import LimitDocument

#: The fields of a request for a decision.
Request = Mapping[str, Any]

#: Seconds per period unit. A month counts as 31 days, so that a bucket never refills early.
UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800, "mo": 31 * 86_400}
#: Maximum number of cached identities of inline limits. Beyond it, the cache is emptied.
MAX_IDENTITIES = 256

#: Identities by `id` of the limit. Each entry references its limit, so that no other object can get that `id`.
_identities: dict[int, tuple[LimitDocument, list[str], bytes]] = {}


def matches(limit: LimitDocument, request: Request) -> bool:
    """True if a configured limit applies to the prefix and labels of a request."""
    return limit.prefix in (None, _prefix(request)) and all(
        _fits(_grouped(request, label), patterns) for label, patterns in (limit.match or {}).items()
    )


def cost_in(request: Request, unit: Optional[str]) -> Optional[int]:
    """Cost of a request in a unit; None if it has no cost in this unit."""
    unit = unit or "requests"
    cost = (request.get("costs") or {}).get(unit, request.get("cost", 1) if unit == "requests" else None)
    return None if cost is None else int(cost)


def inline_limits(request: Request) -> list[LimitDocument]:
    """The limits that a request carries."""
    limits = [request.get("limit"), *(request.get("limits") or ())]
    return [LimitDocument(**limit) if isinstance(limit, Mapping) else limit for limit in limits if limit is not None]


def bucket_key(limit: LimitDocument, request: Request) -> int:
    """Key of the bucket of a configured limit. Keys are hashes, so their size does not depend on the labels."""
    return hash((limit.name, _prefix(request), *(_grouped(request, label) for label in limit.by or ())))


def inline_key(limit: LimitDocument, request: Request) -> int:
    """Key of the bucket of an inline limit. Every field except rate and burst is part of it."""
    labels = [(label, _grouped(request, label)) for label in sorted(limit.by or request.get("labels") or ())]
    return hash((_identity(limit), _prefix(request), request["endpoint"], *labels))


def _identity(limit: LimitDocument) -> bytes:
    by = sorted(limit.by or ())
    known = _identities.get(id(limit))
    # The limit is frozen, but its list is not.
    if known is not None and known[1] == by:
        return known[2]

    identity = {
        **vars(limit),
        **dict.fromkeys(("rate", "requests_per_minute", "burst_limit")),
        "algorithm": limit.algorithm or "token_bucket",
        "by": by,
        "consistency": limit.consistency or "exact",
        "on_unavailable": limit.on_unavailable or "local",
        "per": period(limit),
        "unit": limit.unit or "requests",
    }
    fields = dumps([None if value is False else value for value in identity.values()])
    if len(_identities) >= MAX_IDENTITIES:
        _identities.clear()
    _identities[id(limit)] = limit, by, fields
    return fields


def request_key(request: Request) -> int:
    """Key shared by requests with the same prefix, endpoint and labels."""
    return hash((_prefix(request), request["endpoint"], *sorted((request.get("labels") or {}).items())))


def period(limit: LimitDocument) -> float:
    """Returns the period of a limit in seconds."""
    return _seconds(limit.per or 60)


def permit_ttl(limit: LimitDocument) -> float:
    """Lifetime of a permit in seconds."""
    return _seconds(limit.ttl or 60)


def _seconds(duration: Union[str, float]) -> float:
    if not isinstance(duration, str):
        return float(duration)
    count = duration.rstrip("abcdefghijklmnopqrstuvwxyz")
    return float(count) * UNITS[duration[len(count) :] or "s"]


def _prefix(request: Request) -> str:
    return str(request.get("prefix", "app"))


def _fits(value: Optional[str], patterns: Union[str, list[str]]) -> bool:
    several = [patterns] if isinstance(patterns, str) else patterns
    # Only `*` is a wildcard, so escape the other `fnmatch` metacharacters.
    escaped = (pattern.replace("[", "[[]").replace("?", "[?]") for pattern in several)
    return value is not None and any(fnmatchcase(value, pattern) for pattern in escaped)


def _grouped(request: Request, label: str) -> Optional[str]:
    """Value of a label in `by`; `ip` is normalised, and `ip/64` groups addresses by network."""
    name, _, bits = label.partition("/")
    value: Optional[str] = request["endpoint"] if name == "endpoint" else (request.get("labels") or {}).get(name)
    if name != "ip" or value is None:
        return value
    try:
        address = ipaddress.ip_address(value.strip("[]"))
    except ValueError:
        return value
    address = getattr(address, "ipv4_mapped", None) or address
    length = min(int(bits or 128), address.max_prefixlen)
    return str(ipaddress.ip_network((address, length), strict=False).network_address)
