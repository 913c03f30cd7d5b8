"""Converts limits as applications write them, such as `"5/minute; 100/day"`, to inline limits."""

from __future__ import annotations

import dataclasses
import difflib
import math
import re
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any, Optional, Union

from tollgate._json import with_attribute_names
from tollgate._limit_validation import UNIT_MS, InvalidLimit, validate_limit
from tollgate._shorthands import duration_of, period_of, period_of_words
from tollgate.models import LimitDocument, SlicesDocument

_Single = Union[int, str, Mapping[str, Any], LimitDocument]
#: Requests per minute, a string such as `"5/minute; 100/day"`, the fields of a limit, or a list of these.
Figures = Union[_Single, Sequence[_Single]]
_Duration = Union[str, float, timedelta]
#: The duration of a block, such as `"15m"`, or those of the first block and its repeats. A number counts seconds.
Lockout = Union[_Duration, Sequence[_Duration]]

#: The `limits` package also accepts a colon before a separator.
_SEPARATOR = re.compile(r":?[,;|]")
_RATE = re.compile(r"([0-9]+)\s*(?:/|per)(.*)", re.DOTALL)
_FIELDS = [field.name for field in dataclasses.fields(LimitDocument)]


def parse_limits(figures: Figures, lockout: Optional[Lockout] = None) -> list[LimitDocument]:
    """Returns one or more valid inline limits, in the order and with the names given.

    A number of requests per minute is a sliding window, and so is each rate in a string. `lockout` applies to each
    limit that has none of its own.

    Raises:
        InvalidLimit: A limit is invalid, or there is none.
    """
    documents = _documents(figures)
    if lockout is not None:
        durations = _durations(lockout)
        documents = [
            dataclasses.replace(each, lockout=durations) if each.lockout is None else each for each in documents
        ]
    return [validate_limit(document, is_inline=True) for document in documents]


def _documents(figures: object) -> list[LimitDocument]:
    if isinstance(figures, int):
        return [LimitDocument(requests_per_minute=figures)]
    if isinstance(figures, str):
        return [_window(rate) for rate in _SEPARATOR.split(figures)]
    if isinstance(figures, LimitDocument):
        return [_document(vars(figures))]
    if isinstance(figures, Mapping):
        return [_document(figures)]
    if isinstance(figures, Sequence) and not isinstance(figures, (bytes, bytearray)) and figures:
        return [document for single in figures for document in _documents(single)]
    expected = 'requests per minute, a string such as "5/minute", the fields of a limit, or a non-empty list of these'
    raise InvalidLimit("limit", f"must be {expected}, not {figures!r}")


def _window(text: str) -> LimitDocument:
    rate = _RATE.fullmatch(text.strip().lower())
    duration = duration_of(rate[2]) if rate else None
    if rate is None or duration is None:
        raise InvalidLimit("rate", f'cannot parse {text!r}: write a rate such as "5/minute" or "10 per 2 hours"')
    count, word = duration
    # The `limits` package reads "5/0 minutes" as "5/minute".
    return LimitDocument(algorithm="sliding_window", rate=int(rate[1]), per=period_of_words(count or 1, word))


def _document(written: Mapping[str, Any]) -> LimitDocument:
    written = with_attribute_names(LimitDocument, written)
    for name in written:
        if name not in _FIELDS:
            similar = difflib.get_close_matches(str(name), _FIELDS, n=1)
            advice = f"did you mean `{similar[0]}`?" if similar else f"use {', '.join(_FIELDS)}"
            raise InvalidLimit(str(name), f"is not a field of a limit: {advice}")
    has_calendar = written.get("calendar") is not None
    return LimitDocument(**{name: _field(name, value, has_calendar=has_calendar) for name, value in written.items()})


def _field(name: str, value: Any, *, has_calendar: bool) -> Any:
    """Returns the API's spelling of a value. An unknown spelling is left for the validation to report."""
    if name in ("per", "ttl"):
        return _period(value, has_calendar=has_calendar)
    if name == "lockout" and value is not None:
        return _durations(value)
    if name == "algorithm" and isinstance(value, str):
        return re.sub(r"[- ]", "_", value.lower()).replace("moving_window", "sliding_window")
    if name == "by" and isinstance(value, (list, tuple)):
        return list(value)
    if name == "slices" and isinstance(value, Mapping) and set(value) <= {"max_share", "ttl"}:
        return SlicesDocument(max_share=value.get("max_share"), ttl=_period(value.get("ttl"), has_calendar=False))
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _durations(lockout: object) -> list[Any]:
    several = lockout if isinstance(lockout, Sequence) and not isinstance(lockout, (str, bytes)) else [lockout]
    return [_period(each, has_calendar=False) for each in several]


def _period(value: Any, *, has_calendar: bool) -> Any:
    if isinstance(value, str):
        return period_of(value.lower(), has_calendar=has_calendar) or value

    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, float) and 0 < seconds < 2**64:
        # Rounding up keeps the rate at or below the declared one.
        length_ms = math.ceil(round(seconds * 1000, 6))
        return next(f"{length_ms // unit_ms}{unit}" for unit, unit_ms in UNIT_MS.items() if length_ms % unit_ms == 0)
    return value
