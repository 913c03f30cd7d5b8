"""Finds the configured limits of a request without testing every limit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple, Optional

from tollgate._matching import Request, label_value, matches, patterns_of, prefix_of
from tollgate.models import LimitDocument


class _Anchor(NamedTuple):
    """Text that a label must start with or equal."""

    #: None for the request's prefix.
    label: Optional[str]
    #: Number of leading characters to compare; None for the whole value.
    length: Optional[int]
    text: str


class LimitIndex:
    """Files each limit under its rarest condition."""

    def __init__(self, limits: Iterable[LimitDocument] = ()) -> None:
        self._limits = list(limits)
        self._places: dict[tuple[Optional[str], Optional[int]], dict[str, list[int]]] = {}

        conditions = [_conditions(limit) for limit in self._limits]
        counts = Counter(anchor for of_limit in conditions for anchors in of_limit for anchor in anchors)
        for place, of_limit in enumerate(conditions):
            for label, length, text in min(of_limit, key=lambda anchors: sum(counts[each] for each in anchors)):
                self._places.setdefault((label, length), {}).setdefault(text, []).append(place)

    def matching(self, request: Request) -> list[str]:
        """Names of the limits that match a request, in their original order."""
        places: set[int] = set()
        for (label, length), by_text in self._places.items():
            value = prefix_of(request) if label is None else label_value(request, label)
            if isinstance(value, str):
                places.update(by_text.get(value[:length], ()))
        candidates = (self._limits[place] for place in sorted(places))
        return [limit.name or "" for limit in candidates if matches(limit, request)]


def _conditions(limit: LimitDocument) -> list[list[_Anchor]]:
    """A matching request has one anchor of every condition."""
    of_labels = [[_anchor(label, each) for each in patterns_of(limit, label)] for label in limit.match or ()]
    return [*of_labels, [_anchor(None, limit.prefix or "*")]]


def _anchor(label: Optional[str], pattern: str) -> _Anchor:
    head, wildcard, _ = pattern.partition("*")
    return _Anchor(label, len(head) if wildcard else None, head)
