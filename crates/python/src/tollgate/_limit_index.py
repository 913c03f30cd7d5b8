"""Finds the configured limits of a request without testing every limit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, Optional, Union

from tollgate._matching import Conditions, Request, exception_fields, patterns_of, prefix_of, sent_value
from tollgate._patterns import Mask, Selector, address_of, lowercase, normalised, unrooted
from tollgate.models import LimitDocument

#: The part of a value that is compared: its network, the lengths of its head and tail, or None for all of it.
_Part = Union[Mask, tuple[int, int], None]
#: A way to compare a value with a condition.
_Takes = Callable[[Selector, str], bool]


class _Anchor(NamedTuple):
    """What a part of a label must equal."""

    #: None for the request's prefix.
    label: Optional[str]
    part: _Part
    value: Union[str, int, None]


class _Entry:
    """A limit with its patterns parsed."""

    def __init__(self, limit: LimitDocument) -> None:
        self.limit = limit
        self._selectors = _selectors(limit.match or {})
        self._exceptions = [_selectors(exception) for exception in exception_fields(limit).values()]

    def matches(self, request: Request) -> bool:
        """True if the prefix and the labels match, and no exception does."""
        return self._fits(request, match=Selector.takes_in_any_case, exempt=Selector.takes)

    def may_replace_for(self, request: Request) -> bool:
        """Like `matches`, but a path must fit `match` as written, and must fit no exception in any case."""
        return self._fits(request, match=Selector.takes, exempt=Selector.takes_in_any_case)

    def _fits(self, request: Request, *, match: _Takes, exempt: _Takes) -> bool:
        return (
            self.limit.prefix in (None, prefix_of(request))
            and _satisfies(request, self._selectors, match)
            and not any(_satisfies(request, exception, exempt) for exception in self._exceptions)
        )

    def conditions(self) -> list[list[_Anchor]]:
        """A matching request has one anchor of every condition."""
        return [*(list(_anchors(each)) for each in self._selectors), [_anchor(None, self.limit.prefix or "*")]]


class LimitIndex:
    """Files each limit under its rarest condition."""

    def __init__(self, limits: Iterable[LimitDocument] = ()) -> None:
        self._entries = [_Entry(limit) for limit in limits]
        self._places: dict[Optional[str], dict[_Part, dict[object, list[int]]]] = {}

        conditions = [entry.conditions() for entry in self._entries]
        counts = Counter(anchor for of_limit in conditions for anchors in of_limit for anchor in anchors)
        for place, of_limit in enumerate(conditions):
            for label, part, value in min(of_limit, key=lambda anchors: sum(counts[each] for each in anchors)):
                self._places.setdefault(label, {}).setdefault(part, {}).setdefault(value, []).append(place)

    def matching(self, request: Request) -> list[str]:
        """Names of the limits that match a request and that no other one replaces, in their original order."""
        places: set[int] = set()
        for label, by_part in self._places.items():
            for text in _spellings(request, label):
                for part, by_value in by_part.items():
                    places.update(by_value.get(_part_of(text, part), ()))

        candidates = (self._entries[place] for place in sorted(places))
        entries = [entry for entry in candidates if entry.matches(request)]
        found = {entry.limit.name or "": entry.limit for entry in entries}
        replacing = (entry.limit for entry in entries if entry.limit.replaces and entry.may_replace_for(request))
        replaced = {name for limit in replacing for name in limit.replaces or () if _lifts(limit, found.get(name))}
        return [name for name in found if name not in replaced]


def _lifts(limit: LimitDocument, named: Optional[LimitDocument]) -> bool:
    """A limit replaces only one of the same unit. A shadow limit denies nothing, so it lifts only shadow limits."""
    if named is None or (limit.shadow and not named.shadow):
        return False
    return (limit.unit or "requests") == (named.unit or "requests")


def _selectors(conditions: Conditions) -> list[Selector]:
    return [Selector(label, patterns_of(conditions, label)) for label in conditions]


def _satisfies(request: Request, selectors: list[Selector], takes: _Takes) -> bool:
    return all(isinstance(value := sent_value(request, each.label), str) and takes(each, value) for each in selectors)


def _spellings(request: Request, label: Optional[str]) -> set[str]:
    """The texts that patterns are compared with."""
    if label is None:
        return {prefix_of(request)}
    value = sent_value(request, label)
    if not isinstance(value, str):
        return set()
    if label == "path":
        return {lowercase(value)}
    return {value, unrooted(value) if label == "endpoint" else normalised(label, value)}


def _anchors(selector: Selector) -> Iterator[_Anchor]:
    for pattern in (selector.folded or selector.texts).all.union(selector.routes.all if selector.routes else ()):
        yield _anchor(selector.label, pattern)
    for mask, networks in selector.networks.items():
        yield from (_Anchor(selector.label, mask, leading) for leading in networks)


def _anchor(label: Optional[str], pattern: str) -> _Anchor:
    head, *rest = pattern.split("*")
    part = (len(head), len(rest[-1])) if rest else None
    return _Anchor(label, part, _part_of(pattern, part))


def _part_of(text: str, part: _Part) -> Union[str, int, None]:
    if isinstance(part, Mask):
        return part.apply(address_of(text))
    return text if part is None else text[: part[0]] + text[len(text) - part[1] :]
