"""Validates a limit with the rules of a node, so that an invalid limit fails at startup.

The rules are those of the crates `api` and `limit-spec`. `test_limit_validation.py` compares them with a real node.
Only a node guesses what the author meant, for example by a misspelled label.
"""

from __future__ import annotations

import re
import zoneinfo
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Optional, get_args

from tollgate._matching import MAX_UNITS, Conditions, algorithm_of, exception_fields, patterns_of
from tollgate._patterns import Selector, address_of, endpoint_of_route, flatten_parameters, network_of
from tollgate._shorthands import PERIOD, expanded
from tollgate.models import Algorithm, Consistency, LimitDocument, LimitSource, OnUnavailable, SlicesDocument

#: Length of each period unit in milliseconds. A month (`mo`) has no fixed length.
UNIT_MS = {"w": 604_800_000, "d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}
#: Maximum period and maximum refill time: 100 years.
MAX_SPAN_MS = 100 * 366 * UNIT_MS["d"]
#: Maximum number of labels in `match` or `by`.
MAX_LABELS = 17
MAX_WILDCARDS = 256
#: Maximum number of exceptions, and of names in `replaces`.
MAX_LISTED = 16
#: Maximum number of durations in `lockout`.
MAX_LOCKOUTS = 8

#: For each kind of text: its pattern, and the rule as an error states it.
_TEXTS = {
    "name": (r"(?!\.)[A-Za-z0-9_.-]{1,64}", "1 to 64 characters of A-Z a-z 0-9 _ . - and not start with a dot"),
    "prefix": (
        r"[A-Za-z0-9][A-Za-z0-9_-]{0,31}",
        "1 to 32 characters of A-Z a-z 0-9 _ - and start with a letter or digit",
    ),
    "label": (r"[A-Za-z0-9_.-]{1,64}", "1 to 64 characters of A-Z a-z 0-9 _ . -"),
    "value": (r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]*", "a string without control characters"),
}
_CHOICES = {
    "algorithm": get_args(Algorithm),
    "consistency": get_args(Consistency),
    "on_unavailable": get_args(OnUnavailable),
    "scope": ("global", "region"),
    "source": get_args(LimitSource),
}
#: Algorithms that commit every unit before they admit it.
_COMMITTING = ("leaky_bucket", "concurrency")


class InvalidLimit(ValueError):  # noqa: N818 - named like the other errors of the package
    """A limit that a node would reject."""

    def __init__(self, field: str, problem: str) -> None:
        super().__init__(field, problem)
        #: The invalid field, such as `per` or `match.user`.
        self.field = field
        #: The rule that the field breaks.
        self.problem = problem

    def __str__(self) -> str:
        return f"{self.field}: {self.problem}"


def validate_limit(document: LimitDocument, *, is_inline: bool) -> LimitDocument:
    """Validates an inline limit, or a configured limit, which must have a name. Returns it without shorthands.

    Raises:
        InvalidLimit: A field is missing, out of range, or in conflict with another.
    """
    document = expanded(document)
    _check_types(document)
    if is_inline:
        _check_inline(document)
    if document.name not in (None, "") or not is_inline:
        _check_text("name", document.name, "name")
    _check_scope(document)

    capacity = _capacity(document)
    if document.unit is not None:
        _check_text("unit", document.unit, "label")
    if document.scope == "region":
        _check_regional(document)
    if document.shared_strict:
        _check_shared(document)
    if document.ttl is not None and document.algorithm != "concurrency":
        is_in_range = 1000 <= length_ms("ttl", document.ttl) <= UNIT_MS["w"]
        _require(is_in_range, "ttl", "must be from 1s to 7d (the reservation lifetime)")
    _check_max_loss(document, capacity)
    _check_slices(document)
    _check_lockout(document)
    if not is_inline:
        _check_effect(document)
    return document


def validate_prefix(prefix: object) -> None:
    """Raises `InvalidLimit` unless a node accepts `prefix` as a namespace."""
    _check_text("prefix", prefix, "prefix")


def check_without_plans(fields: Mapping[str, object], problem: str) -> None:
    """Raises `InvalidLimit` if a limit has a field that only a cluster's limit can have, and only a node validates."""
    for field, unset in (("rate_by", ()), ("anchor", ()), ("record", (False,)), ("warn_at", ([], ()))):
        _require(fields.get(field) in (None, *unset), field, problem)


def length_ms(field: str, period: object) -> int:
    """Returns the length of a period. Raises `InvalidLimit` for `field` if it is malformed or counts months."""
    count, unit = _period(field, period)
    advice = "`1mo` with `algorithm: fixed_window` and `calendar: utc`" if field == "per" else "days, such as `30d`"
    _require(unit != "mo", field, f"months vary in length: use {advice}")
    return count * UNIT_MS[unit]


def _require(condition: object, field: str, problem: str) -> None:
    if not condition:
        raise InvalidLimit(field, problem)


def _is_number(value: object) -> bool:
    return isinstance(value, (int, float)) and not isinstance(value, bool)


def _whole(value: object) -> Optional[int]:
    if isinstance(value, (int, float)) and _is_number(value) and 0 <= value < 2**64 and value == int(value):
        return int(value)
    return None


def _period(field: str, period: object) -> tuple[int, str]:
    if (seconds := _whole(period)) is not None:
        return seconds, "s"
    if isinstance(period, str) and (parts := PERIOD.fullmatch(period)):
        return int(parts[1]), parts[2]
    raise InvalidLimit(field, f"must be a duration such as `1s`, `500ms` or `1d`, not {period!r}")


def _check_text(field: str, text: object, kind: str) -> None:
    pattern, rule = _TEXTS[kind]
    _require(isinstance(text, str) and re.fullmatch(pattern, text), field, f"must be {rule}, not {text!r}")


def _check_types(document: LimitDocument) -> None:
    for field, value in vars(document).items():
        if value is None:
            continue
        if field == "rate" and isinstance(value, str):
            problem = (
                f'must be a whole number, or a rate such as "100/min" without `per` or `concurrency`, not {value!r}'
            )
            raise InvalidLimit(field, problem)
        if field in ("requests_per_minute", "rate", "burst_limit", "max_debt", "max_loss"):
            _require(_whole(value) is not None, field, f"must be a whole number from 0 to 2^64 - 1, not {value!r}")
        elif field in ("adaptive", "record", "shadow", "shared_strict"):
            _require(isinstance(value, bool), field, f"must be True or False, not {value!r}")
        elif field in ("per", "ttl"):
            _period(field, value)
        elif field in _CHOICES:
            _require(value in _CHOICES[field], field, f"must be one of {', '.join(_CHOICES[field])}, not {value!r}")


def _check_inline(document: LimitDocument) -> None:
    unsupported = "is not supported in inline limits"
    _require(document.prefix is None, "prefix", unsupported)
    is_supported = document.match in (None, {}, {"endpoint": "*"}, {"endpoint": ["*"]})
    _require(is_supported, "match", f'{unsupported}, except for {{"endpoint": "*"}}')
    _require(document.except_ in (None, {}, [], ()), "except", unsupported)
    _require(document.replaces in (None, [], ()), "replaces", unsupported)
    check_without_plans(vars(document), unsupported)
    _require(not document.shared_strict, "shared_strict", unsupported)
    _require(document.scope != "region", "scope", unsupported)


def _check_regional(document: LimitDocument) -> None:
    _require(not document.shared_strict, "scope", "`region` cannot be combined with `shared_strict`")
    has_label = any(
        "region" in (each or ()) for each in (document.by, document.match, *exception_fields(document).values())
    )
    _require(not has_label, "scope", "`region` cannot be combined with a label `region` in `by`, `match` or `except`")


def _check_scope(document: LimitDocument) -> None:
    if document.prefix is not None:
        validate_prefix(document.prefix)
    wildcards = f"must have at most {MAX_WILDCARDS} wildcards (`*`)"
    _require(
        _check_conditions("match", {} if document.match is None else document.match) <= MAX_WILDCARDS,
        "match",
        wildcards,
    )

    is_map_or_list = isinstance(document.except_, (type(None), Mapping, list, tuple))
    _require(is_map_or_list, "except", "must map label names to patterns, or be a list of such maps")
    exceptions = exception_fields(document)
    _require(len(exceptions) <= MAX_LISTED, "except", f"must have at most {MAX_LISTED} entries")
    _require(sum(_check_conditions(*each) for each in exceptions.items()) <= MAX_WILDCARDS, "except", wildcards)
    for field, conditions in exceptions.items():
        _require(conditions, field, "has no labels, so it would exempt every request")

    names = [] if document.replaces is None else document.replaces
    is_list = isinstance(names, (list, tuple)) and len(names) <= MAX_LISTED
    _require(is_list, "replaces", f"must be a name or a list of at most {MAX_LISTED}")
    for name in names:
        _check_text("replaces", name, "name")
    _check_by([] if document.by is None else document.by)


def _check_conditions(within: str, conditions: object) -> int:
    """Checks `match` or an exception, and returns its number of wildcards."""
    if not isinstance(conditions, Mapping):
        raise InvalidLimit(within, "must map label names to patterns")
    wildcards = 0
    for label, written in conditions.items():
        _check_text(within, label, "label")
        field, patterns = f"{within}.{label}", _patterns(written)
        _require(patterns, field, "needs at least one pattern")
        least, most = (1, 128) if label == "endpoint" else (0, 256)
        for pattern in patterns:
            _check_text(field, pattern, "value")
            _require(least <= len(str(pattern).encode()) <= most, field, f"must be {least} to {most} bytes long")
            wildcards += str(pattern).count("*")
    _require(len(conditions) <= MAX_LABELS, within, f"must have at most {MAX_LABELS} labels")
    return wildcards


def _check_effect(document: LimitDocument) -> None:
    """Rejects a pattern that no endpoint or address matches, and a limit that applies to nobody or replaces for all."""
    match, exceptions = document.match or {}, exception_fields(document)
    for within, conditions in {"match": match, **exceptions}.items():
        for label, check in (("endpoint", _check_route), ("ip", _check_address)):
            for pattern in patterns_of(conditions, label) if label in conditions else ():
                check(f"{within}.{label}", pattern)

    limits_nobody = any(_exempts_all(exception, match) for exception in exceptions.values())
    _require(not limits_nobody, "except", "exempts every request that the limit matches, so it would limit nobody")
    is_narrow = document.shadow or document.prefix or match or exceptions
    _require(
        is_narrow or not document.replaces, "replaces", "would turn the other limit off for everyone: add a `match`"
    )


def _check_route(field: str, pattern: str) -> None:
    flattened = _flattened_route(pattern)
    is_route = pattern.startswith("/") or pattern != flattened or "/:" in pattern
    is_endpoint = re.fullmatch(r"[A-Za-z0-9._/*-]*", pattern)
    has_other_syntax = re.search(r"://|[?#{}<>\[\]\\ ]|(^|/):[^/]*\*$", flattened)
    problem = "must be an endpoint, or a route such as `/users/{id}` without a method, a host or a query"
    _require((is_route or is_endpoint) and not has_other_syntax, field, f"{problem}, not {pattern!r}")


def _flattened_route(route: str) -> str:
    """A route without the syntax of its parameters, and a Django expression without its anchors and plain escapes."""
    if not (route.endswith("$") and (route.startswith("^") or "(?P<" in route)):
        return flatten_parameters(route)
    flattened = flatten_parameters(re.sub(r"/\?$", "", route[:-1]))
    return re.sub(r"\\([.-])", r"\1", flattened.lstrip("^").replace("/^", "/"))


def _check_address(field: str, pattern: str) -> None:
    is_numeric = re.search("[.:]", pattern) and re.fullmatch(r"[0-9A-Fa-f.:/*x\[\]-]*", pattern)
    is_address = (address_of(pattern) and not pattern.startswith("[")) or network_of(pattern)
    has_wildcard = "*" in pattern and "/" not in pattern
    problem = f"{pattern!r} is not an address or a network, such as `192.0.2.7` or `192.0.2.0/24`"
    _require(not is_numeric or is_address or has_wildcard, field, problem)


def _exempts_all(exception: Conditions, match: Conditions) -> bool:
    def holds_always(label: str) -> bool:
        exempt = patterns_of(exception, label)
        if label not in match:
            return label == "endpoint" and Selector(label, exempt).takes("*")
        return all(_covers(label, exempt, pattern) for pattern in patterns_of(match, label))

    return all(map(holds_always, exception))


def _covers(label: str, wide: Iterable[str], pattern: str) -> bool:
    """True if the patterns `wide` evidently match every value that `pattern` does."""
    selector, network = Selector(label, wide), network_of(pattern)
    if label == "endpoint" or network is None:
        return selector.takes(endpoint_of_route(pattern) if label == "endpoint" else pattern)
    (version, bits), leading = network
    larger = (
        (mask, known) for mask, known in selector.networks.items() if mask.version == version and mask.bits <= bits
    )
    return selector.takes("*") or any((leading or 0) >> (bits - mask.bits) in known for mask, known in larger)


def _patterns(written: object) -> list[object]:
    return list(written) if isinstance(written, (list, tuple)) else [written]


def _check_by(labels: object) -> None:
    if not isinstance(labels, (list, tuple)):
        raise InvalidLimit("by", "must be a label name or a list of them")
    _require(len(labels) <= MAX_LABELS, "by", f"must have at most {MAX_LABELS} labels")
    for label in labels:
        if isinstance(label, str) and label.startswith("ip/"):
            is_valid = re.fullmatch(r"\+?[0-9]+", label[3:]) and 1 <= int(label[3:]) <= 128
            _require(is_valid, "by", "must have 1 to 128 bits after `ip/`, such as `ip/64`")
        else:
            _check_text("by", label, "label")
        _require(labels.count(label) == 1, "by", f"names the label `{label}` twice")


def _capacity(document: LimitDocument) -> int:
    """Checks the parameters of the algorithm, and returns its burst, quota or number of permits."""
    algorithm = algorithm_of(document)
    _require(document.calendar is None or algorithm == "fixed_window", "calendar", "needs `algorithm: fixed_window`")
    if algorithm == "concurrency":
        return _permits(document)
    return _quota(document) if algorithm in ("sliding_window", "fixed_window") else _burst(document)


def _rate(document: LimitDocument) -> tuple[str, int, object]:
    """Returns the field that sets the rate, the number of units, and the period."""
    if document.requests_per_minute is not None:
        _require(document.rate is None, "rate", "cannot be combined with `requests_per_minute`")
        _require(document.per is None, "per", "cannot be combined with `requests_per_minute`: use it with `rate`")
        return "requests_per_minute", document.requests_per_minute, "1m"
    if document.rate is None:
        raise InvalidLimit("rate", "is missing: set one, such as `rate: 100/min`")
    if document.per is None:
        _require(document.rate == 0, "per", "is missing: set the period of `rate`, such as `per: 1s`")
        return "rate", 0, "1m"
    return "rate", document.rate, document.per


def _span_ms(period: object) -> int:
    span_ms = length_ms("per", period)
    _require(1 <= span_ms <= MAX_SPAN_MS, "per", "must be between 1ms and 100 years")
    return span_ms


def _burst(document: LimitDocument) -> int:
    field, units, period = _rate(document)
    _require(document.burst_limit != 0, "burst_limit", "must be at least 1")
    span_ms = _span_ms(period)
    burst = document.burst_limit or units or 1
    # A ban has no rate of its own, so a node checks its burst as the rate.
    units = units or burst
    _require(units <= span_ms * 1_000_000, field, "must be at most 1000000000 a second")
    refills = burst * span_ms <= MAX_SPAN_MS * units
    _require(refills, "burst_limit", "would take more than 100 years to refill at this rate")
    return burst


def _quota(document: LimitDocument) -> int:
    _require(document.burst_limit is None, "burst_limit", "is not supported for windows, whose capacity is their rate")
    field, units, period = _rate(document)
    if document.calendar is None:
        _span_ms(period)
    else:
        is_calendar_unit = _period("per", period) in ((1, "d"), (1, "w"), (1, "mo"))
        _require(is_calendar_unit, "per", "must be `1d`, `1w` or `1mo` with `calendar`")
        problem = f"unknown time zone {document.calendar!r}: use `utc` or an IANA name such as `Europe/Berlin`"
        _require(_is_zone(document.calendar), "calendar", problem)
    _require(units <= MAX_UNITS, field, f"must be at most {MAX_UNITS}")
    return units


def _is_zone(name: object) -> bool:
    # On a host without a time zone database, only a node can check the name.
    return isinstance(name, str) and (name.lower() == "utc" or name.lower() in _zones() or not _zones())


@cache
def _zones() -> frozenset[str]:
    return frozenset(name.lower() for name in zoneinfo.available_timezones()) - {"localtime"}


def _permits(document: LimitDocument) -> int:
    problem = "is not supported for `concurrency`: set the number of permits with `burst_limit`"
    _require(document.requests_per_minute is None, "requests_per_minute", problem)
    field, permits = ("rate", document.rate) if document.burst_limit is None else ("burst_limit", document.burst_limit)
    if permits is None:
        raise InvalidLimit("burst_limit", "is missing: set the number of permits")
    problem = "differs from `burst_limit`, but both set the number of permits: remove one of them"
    _require(document.rate in (None, 0, permits), "rate", problem)
    _require(document.burst_limit != 0, "burst_limit", "must be at least 1")
    _require(permits <= MAX_UNITS, field, f"must be at most {MAX_UNITS}")

    problem = "cannot be combined with `ttl`, which also sets the permit lifetime: remove `per`"
    _require(document.ttl is None or document.per is None, "per", problem)
    field, lifetime = ("per", document.per) if document.ttl is None else ("ttl", document.ttl)
    if lifetime is not None:
        _require(1 <= length_ms(field, lifetime) <= UNIT_MS["w"], field, "must be from 1ms to 7d (the permit lifetime)")
    return permits


def _check_shared(document: LimitDocument) -> None:
    field = "shared_strict"
    is_window = algorithm_of(document) == "sliding_window" and _span_ms(_rate(document)[2]) == UNIT_MS["m"]
    _require(is_window, field, "needs `algorithm: sliding_window` and `requests_per_minute` to match legacy limiters")
    match = document.match or {}
    endpoints = _patterns(match.get("endpoint", []))
    names_one = len(match) == len(endpoints) == 1 and "*" not in str(endpoints[0])
    problem = "needs `match` with only one exact endpoint, and cannot be combined with `by` or `unit`"
    _require(names_one and not document.by and document.unit is None, field, problem)
    _require(not document.except_ and not document.replaces, field, "cannot be combined with `except` or `replaces`")
    _require(not document.shadow and not document.adaptive, field, "cannot be combined with `shadow` or `adaptive`")


def _check_max_loss(document: LimitDocument, capacity: int) -> None:
    if not document.max_loss:
        return
    _require(document.algorithm not in _COMMITTING, "max_loss", "must be 0: this algorithm commits every unit first")
    is_ban, most = 0 in (document.rate, document.requests_per_minute), capacity // 10
    _require(is_ban or document.max_loss <= most, "max_loss", f"must be at most {most}: a tenth of the burst or rate")


def _check_lockout(document: LimitDocument) -> None:
    durations = [] if document.lockout is None else document.lockout
    is_list = isinstance(durations, (list, tuple)) and len(durations) <= MAX_LOCKOUTS
    _require(is_list, "lockout", f"must be a duration such as `15m`, or a list of at most {MAX_LOCKOUTS}")
    for duration in durations:
        is_in_range = 1000 <= length_ms("lockout", duration) <= 30 * UNIT_MS["d"]
        _require(is_in_range, "lockout", f"must have durations from 1s to 30d, not {duration!r}")

    for conflict, is_set in (
        ("slices", document.slices is not None),
        ("shared_strict", document.shared_strict),
        ("on_unavailable: local", document.on_unavailable == "local"),
    ):
        problem = f"cannot be combined with `{conflict}`, which decides without the bucket's leader"
        _require(not (durations and is_set), "lockout", problem)


def _check_slices(document: LimitDocument) -> None:
    if document.slices is None:
        return
    slices: object = vars(document.slices) if isinstance(document.slices, SlicesDocument) else document.slices
    if not isinstance(slices, Mapping) or not set(slices) <= {"max_share", "ttl"}:
        raise InvalidLimit("slices", "must be a mapping with `max_share` and `ttl`")
    share, ttl = slices.get("max_share"), slices.get("ttl")
    is_share = share is None or (_is_number(share) and 0.001 <= share <= 1)
    _require(is_share, "slices.max_share", "must be from 0.001 to 1")
    _require(ttl is None or 10 <= length_ms("slices.ttl", ttl) <= 5000, "slices.ttl", "must be from 10ms to 5s")

    _require(document.algorithm not in _COMMITTING, "slices", "needs a token bucket or a window")
    _require(not document.shared_strict, "slices", "cannot be combined with `shared_strict`, which decides in Redis")
    _require(not document.adaptive, "slices", "cannot be combined with `adaptive`, which changes the rate")
    _require(document.consistency != "eventual", "slices", "needs `consistency: exact`")
