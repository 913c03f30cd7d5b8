"""A limit that an application declares, and the inline limits that enforce it."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, Callable, NamedTuple, Optional, TypedDict, Union

from tollgate import _rates
from tollgate._limit_validation import InvalidLimit
from tollgate._matching import MAX_UNITS, identity
from tollgate._web.addresses import PEER_ADDRESS, is_address
from tollgate._web.callbacks import Labels, callback, digest, resolved
from tollgate._web.names import description_of, fitted, kind_of, numbered, quota_of
from tollgate._web.route import METHODS
from tollgate.models import LimitDocument

#: Maximum number of inline limits in a call. Each has one of its 16 labels, beside `method` and the caller's.
MAX_RATES = 14
#: Maximum length of the name of an inline limit.
MAX_LIMIT_NAME = 64
#: Prefix of the unit of a limit that counts requests.
OWN_UNIT = "cost."

#: One or more rates, or a function that takes the request and returns them.
Rates = Union[_rates.Figures, Callable[..., Any]]
Cost = Union[int, Callable[..., Union[int, Awaitable[int]]]]
Identify = Callable[..., Union[Labels, Awaitable[Labels]]]


class CountingOptions(TypedDict, total=False):
    """The options of `Limit` that select what it counts."""

    cost: Cost
    methods: Collection[str]
    per_method: bool
    exempt_when: Callable[..., object]
    deduct_when: Callable[..., object]
    lockout: _rates.Lockout
    scope: str
    error_message: str
    override_defaults: bool


class LimitOptions(CountingOptions, total=False):
    """All options of `Limit`."""

    identify: Identify


class Rate(NamedTuple):
    """One inline limit. Its bucket depends on one label, so other limits of the request cannot affect it."""

    document: LimitDocument
    key_label: str
    #: The caller's labels that make up the value of `key_label`; empty for all of them.
    by: Sequence[str]


class Limit:
    """A limit with options. Each function takes the request or no argument, except that of `deduct_when`."""

    def __init__(
        self,
        figures: Optional[Rates] = None,
        *,
        identify: Optional[Identify] = None,
        cost: Optional[Cost] = None,
        methods: Optional[Collection[str]] = None,
        per_method: bool = False,
        exempt_when: Optional[Callable[..., object]] = None,
        deduct_when: Optional[Callable[..., object]] = None,
        lockout: Optional[_rates.Lockout] = None,
        scope: Optional[str] = None,
        error_message: Optional[str] = None,
        override_defaults: Optional[bool] = None,
    ) -> None:
        """Validates the limit.

        Args:
            figures: A string such as `"5/minute; 100/day"`, requests per minute, limit fields, a list of these, or a
                function that returns any of them. Default: only other limits apply.
            identify: Returns the caller's labels or key, or None to skip this limit. If it fails, the request gets 503.
                Default: that of the middleware.
            cost: Units that a request takes from this limit, or a function that returns them. Without `figures`, it is
                the cost for all limits that set none, including the cluster's.
            methods: The HTTP methods to count. GET includes HEAD. Default: all.
            per_method: True to give each method its own bucket.
            exempt_when: Returns true to skip this limit.
            deduct_when: Takes the response, and returns false to refund the cost.
            lockout: How long a denial blocks the caller, such as `"15m"`. With a list such as `["15m", "1h"]`, each
                repeat within a day of a block's end takes the next. It applies to each rate that has none of its own.
            scope: Name of a bucket that several routes share.
            error_message: The detail of a 429 response.
            override_defaults: Whether the limit replaces the default limits. Default: only a decorator does.
        """
        self.functions = (figures, identify, cost, exempt_when, deduct_when)
        self.identify = None if identify is None else callback("identify", identify)
        self.exempt_when = None if exempt_when is None else callback("exempt_when", exempt_when)
        self.deduct_when = None if deduct_when is None else callback("deduct_when", deduct_when)
        #: True if the application's code runs before the limit counts a request.
        self.runs_code = any(map(callable, (figures, cost, exempt_when))) or not is_address(identify or PEER_ADDRESS)
        self.has_figures = figures is not None
        self.per_method = per_method
        self.scope = scope
        self.error_message = error_message
        self.override_defaults = override_defaults
        self._cost = callback("cost", cost) if callable(cost) else None if cost is None else _valid_cost(cost)
        self._methods = None if methods is None else _valid_methods(methods)
        self._lockout = lockout
        self._provider = callback("figures", figures) if callable(figures) else None
        self._documents = [] if figures is None or callable(figures) else self._parse(figures)
        self.is_shadow = bool(self._documents) and all(document.shadow for document in self._documents)
        self.may_be_shadow = self.is_shadow or callable(figures)
        #: True if the limit has fixed rates, and gives different addresses different buckets of each.
        self.separates_addresses = bool(self._documents) and all(
            not each.by or any(name.partition("/")[0] == "ip" for name in each.by) for each in self._documents
        )
        subjects = {
            ".address" if is_address(identify) else ".caller": identify is not None,
            ".method": per_method,
            ".cost": callable(cost),
            ".deducted": deduct_when is not None,
        }
        #: The part of its names that says whom and what it counts. Usage would not be valid for another subject.
        self._subject = "".join(part for part, applies in subjects.items() if applies)
        self._kinds = frozenset(map(kind_of, self._documents))
        #: Orders the limits that have one subject and rates of one kind, plainest first. `quotas` break ties.
        self.traits = (
            self.may_be_shadow,
            description_of(identify),
            sorted(self._methods or ()),
            [description_of(each) for each in (exempt_when, deduct_when, cost, figures) if callable(each)],
        )
        self.quotas = sorted(map(quota_of, self._documents))
        # One entry for each place that the limit has on a route.
        self._rates: dict[tuple[str, Rivals, bool], list[Rate]] = {}

        if scope is not None and not (isinstance(scope, str) and scope):
            raise TypeError(f"scope: must be a non-empty string, not {scope!r}")
        if figures is None and (deduct_when or lockout is not None or scope or per_method or error_message):
            raise ValueError(
                'deduct_when, lockout, scope, per_method and error_message need a rate, such as "5/minute"'
            )
        if callable(figures):
            # An invalid lockout must fail at startup, before the function has returned a rate.
            _rates.parse_limits(1, lockout)

    def counts(self, method: str) -> bool:
        """True if the limit applies to an HTTP method."""
        return self._methods is None or method in self._methods

    async def exempts(self, request: Callable[[], object]) -> bool:
        """True if `exempt_when` skips the request."""
        return self.exempt_when is not None and bool(await resolved(self.exempt_when(request())))

    async def cost(self, request: Callable[[], object]) -> Optional[int]:
        """The cost of a request, or None if the limit sets none."""
        return _valid_cost(await resolved(self._cost(request()))) if callable(self._cost) else self._cost

    async def rates(self, request: Callable[[], object], name: str, rivals: Rivals, *, is_shadow: bool) -> list[Rate]:
        """The inline limits for a request. Their names start with `name`, and differ from those of `rivals`."""
        if self._provider is not None:
            documents = self._parse(await resolved(self._provider(request())))
            return self._named(documents, name, rivals, is_shadow=is_shadow)
        if (place := (name, rivals, is_shadow)) not in self._rates:
            self._rates[place] = self._named(self._documents, name, rivals, is_shadow=is_shadow)
        return self._rates[place]

    def borrowed_rates(self, lenders: Sequence[Limit], name: str, rivals: Rivals, *, is_shadow: bool) -> list[Rate]:
        """Like `rates`, but with those of the first of `lenders` whose rates are fixed."""
        documents = next((lender._documents for lender in lenders if lender._documents), [])
        plain = [replace(document, name=None, by=None, unit=None) for document in documents]
        return self._named(plain, name, rivals, is_shadow=is_shadow)

    def fingerprint(self) -> str:
        """Describes the limit in the same way in every process."""
        functions = [getattr(function, "__qualname__", "") for function in self.functions]
        rates = [
            (each.name, each.rate, each.requests_per_minute, each.burst_limit, each.per) for each in self._documents
        ]
        return repr((functions, rates))

    def _parse(self, figures: _rates.Figures) -> list[LimitDocument]:
        documents = _parsed(figures, self._lockout)
        if len(documents) > MAX_RATES:
            raise ValueError(f"a limit can have at most {MAX_RATES} rates")
        named = [identity(document) for document in documents if document.name]
        if len(set(named)) < len(named):
            raise ValueError("name: must differ between rates with the same period")
        for document in documents:
            if document.match:
                raise ValueError("match: is not supported here; use `scope` to share a bucket between routes")
            if document.unit not in (None, "requests") and self._cost is None:
                raise ValueError(f"unit: a limit that counts {document.unit} needs a `cost`")
        return documents

    def _named(self, documents: Sequence[LimitDocument], name: str, rivals: Rivals, *, is_shadow: bool) -> list[Rate]:
        if self.scope is not None:
            name = f"shared.{self.scope if re.fullmatch(r'[A-Za-z0-9_-]{1,40}', self.scope) else digest(self.scope)}"
            rivals = ()
        else:
            name += self._subject
            rivals = tuple(rival for rival in rivals if rival._subject == self._subject)

        kinds = [kind_of(document) for document in documents]
        ranked = sorted(range(len(documents)), key=lambda index: _rank(documents[index]))
        rates: list[Rate] = []
        for index, (document, kind) in enumerate(zip(documents, kinds)):
            unique = numbered(name + kind, sum(rival._may_have(kind) for rival in rivals))
            if alike := sum(kinds[other] == kind for other in ranked[: ranked.index(index)]):
                unique += f".{alike + 1}"
            # Each rate has its own label and unit, because the other rates of its limit can change. Those of a scope
            # have the same caller and cost on a route, so they need only one.
            key = fitted(unique) if self.scope is None else name

            by = sorted(document.by or ())
            label = f"bucket.{key}.{digest(repr(by), 8)}" if by else f"bucket.{key}"
            inline = replace(
                document,
                name=document.name or fitted(unique, MAX_LIMIT_NAME),
                match={"endpoint": "*"},
                by=[label],
                # A call has one cost and one refund per unit. Its own unit lets a limit be charged apart from others.
                unit=f"{OWN_UNIT}{key}" if document.unit in (None, "requests") else document.unit,
                shadow=is_shadow or document.shadow,
            )
            rates.append(Rate(inline, label, by))
        return rates

    def _may_have(self, kind: str) -> bool:
        """True if this limit may need the name of a rate."""
        return self.scope is None and (self._provider is not None or kind in self._kinds)


#: The limits that have the same name as another, and take precedence for the names of their rates.
Rivals = tuple[Limit, ...]


def with_rivals(limits: Sequence[Limit]) -> list[tuple[Limit, Rivals]]:
    """Pairs each limit of a list with its rivals, which do not depend on the order of the list."""
    ranked = sorted(range(len(limits)), key=lambda index: (limits[index].traits, limits[index].quotas))
    return [
        (limit, tuple(limits[other] for other in ranked[: ranked.index(index)])) for index, limit in enumerate(limits)
    ]


#: Rates, or limits with options.
Figures = Union[Rates, Limit, Sequence[Union[Rates, Limit]]]


def limits_of(figures: Any) -> list[Limit]:
    """Converts the value of a middleware option."""
    if figures is None:
        raise TypeError("limits: a value must not be None; use `excluded` or `exempt` to exempt a route")
    if isinstance(figures, (list, tuple)) and any(isinstance(each, Limit) or callable(each) for each in figures):
        return [limit for each in figures for limit in limits_of(each)]
    return [figures if isinstance(figures, Limit) else Limit(figures)]


class _UnknownField(InvalidLimit, TypeError):  # noqa: N818 - named like its base
    """Also a `TypeError`, like an unknown argument of `LimitDocument`."""


def _parsed(figures: _rates.Figures, lockout: Optional[_rates.Lockout]) -> list[LimitDocument]:
    try:
        return _rates.parse_limits(figures, lockout)
    except InvalidLimit as error:
        if isinstance(figures, Mapping) and error.field in figures and not hasattr(LimitDocument, error.field):
            raise _UnknownField(error.field, error.problem) from None
        raise


def _rank(document: LimitDocument) -> tuple[bool, str, int]:
    return bool(document.shadow), document.unit or "", quota_of(document)


def _valid_cost(cost: object) -> int:
    if not isinstance(cost, int) or cost < 0:
        raise ValueError(f"cost: must be an integer of at least 0, not {cost!r}")
    return min(int(cost), MAX_UNITS)


def _valid_methods(methods: Collection[str]) -> frozenset[str]:
    names = frozenset(method.upper() for method in ([methods] if isinstance(methods, str) else methods))
    if not names or not names.issubset(METHODS):
        raise ValueError(f"methods: must be one or more of {', '.join(METHODS)}, not {methods!r}")
    return names | {"HEAD"} if "GET" in names else names
