"""Expands the shorthands of a limit as a node does, such as `rate="100/min"` and `by="user"`."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any, Optional

from tollgate.models import LimitDocument

PERIOD = re.compile(r"([0-9]+)(ms|s|m|h|d|w|mo)")
#: A period in words, as a multiple of an API unit. A month has 30 days and a year 360, as in the `limits` package.
WORDS = {
    word: length
    for words, length in (
        ("ms msec millisecond milliseconds", (1, "ms")),
        ("s sec secs second seconds", (1, "s")),
        ("m min mins minute minutes", (1, "m")),
        ("h hr hrs hour hours", (1, "h")),
        ("d day days", (1, "d")),
        ("w week weeks", (1, "w")),
        ("mo month months", (30, "d")),
        ("y yr year years", (360, "d")),
    )
    for word in words.split()
}
_RATE = re.compile(r"([0-9]+)\s*(?:r|reqs?|requests?)?\s*(?:/|per)(.*)", re.DOTALL | re.IGNORECASE)
#: Lists whose only entry can stand alone.
_LISTS = ("by", "lockout", "replaces")
_DURATION = re.compile(r"([0-9]*)\s*([A-Za-z]+)")


def expanded(limit: LimitDocument) -> LimitDocument:
    """Returns a limit in the form of a response. An invalid value is left for the validation to report."""
    fields, has_calendar = vars(limit), limit.calendar is not None
    changes: dict[str, Any] = {name: [fields[name]] for name in _LISTS if isinstance(fields[name], str)}
    if isinstance(limit.per, str) and (per := period_of(limit.per, has_calendar=has_calendar)) not in (None, limit.per):
        changes["per"] = per

    has_text = isinstance(fields["rate"], str) and limit.per is None and limit.algorithm != "concurrency"
    rate = _RATE.fullmatch(fields["rate"].strip()) if has_text else None
    if rate and (per := period_of(rate[2].strip(), has_calendar=has_calendar)):
        changes.update(rate=int(rate[1]), per=per)
    return replace(limit, **changes) if changes else limit


def period_of(text: str, *, has_calendar: bool) -> Optional[str]:
    """Converts a period such as `15 minutes` to `15m`. With a calendar, a month is the calendar's."""
    if PERIOD.fullmatch(text):
        return text
    duration = duration_of(text)
    if duration is None:
        return None
    count, word = duration
    return f"{count}mo" if has_calendar and word.startswith("mo") else period_of_words(count, word)


def duration_of(text: str) -> Optional[tuple[int, str]]:
    """Splits a duration such as `minute` or `2 hours` into its count and its word."""
    parts = _DURATION.fullmatch(text.strip())
    # `1M` is a month in some formats, and a minute in others.
    return (int(parts[1] or 1), parts[2].lower()) if parts and parts[2].lower() in WORDS and parts[2] != "M" else None


def period_of_words(count: int, word: str) -> str:
    """Converts a count and a word to a period."""
    multiple, unit = WORDS[word]
    return f"{count * multiple}{unit}"
