"""The options and the client of one middleware, extension or dependency."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, Callable, NamedTuple, Optional, TypedDict, TypeVar, Union, cast

from tollgate._call import Call, Policy
from tollgate._limit_validation import validate_prefix
from tollgate._web.callbacks import callback, digest, require_blocking, resolved
from tollgate._web.limit import Cost, Figures, Identify, Limit, Rate, Rivals, limits_of, with_rivals
from tollgate._web.route import UNMATCHED, Route, custom_route, endpoint_of
from tollgate._web.table import Entry, Table
from tollgate.async_client import AsyncClient
from tollgate.client import Client

__all__ = ["POLICIES", "TIMEOUT", "Gate", "MiddlewareOptions", "Placed", "endpoint_of"]

logger = logging.getLogger("tollgate")

T = TypeVar("T")


class _DefaultTimeout(float):
    """Marks the default timeout, which does not conflict with that of a given client."""


#: Default timeout per decision, in seconds. It covers a restart, or a hung node and the 1.8 s of an election.
TIMEOUT: float = _DefaultTimeout(5.0)
#: The fallback policies, strictest first.
POLICIES = ("deny", None, "local", "allow")


class MiddlewareOptions(TypedDict, total=False):
    """Further options of every middleware. `tollgate.asgi.RateLimitMiddleware` describes them."""

    default_limits: Figures
    application_limits: Figures
    cost: Cost
    enabled: bool
    exempt_preflights: bool
    report_failures: bool


class Placed(NamedTuple):
    """A limit on a route. With the caller, `name`, `rivals` and `owner` select its buckets."""

    gate: Gate
    limit: Limit
    #: The start of the names of its rates.
    name: str
    #: The route or handler. Empty if all routes share the limit.
    owner: str
    #: More specific limits. This one applies only if each of them has no caller or only shadow rates.
    replaced_by: Sequence[Limit] = ()
    rivals: Rivals = ()

    async def rates(self, request: Callable[[], object]) -> list[Rate]:
        """The inline limits for a request."""
        return await self.limit.rates(request, self.name, self.rivals, is_shadow=self.gate.is_shadow)

    def borrowed_rates(self) -> list[Rate]:
        """The fixed rates of a limit that replaces this one, under this one's names."""
        return self.limit.borrowed_rates(self.replaced_by, self.name, self.rivals, is_shadow=self.gate.is_shadow)


class Gate:
    """Validates the options, and selects the limits that they put on a route."""

    def __init__(
        self,
        client_type: Union[type[Client], type[AsyncClient]],
        identify: Identify,
        url: Union[str, Sequence[str], None] = None,
        client: Union[Client, AsyncClient, None] = None,
        timeout: float = TIMEOUT,
        *,
        excluded: Sequence[str] = (),
        limits: Optional[Mapping[str, Figures]] = None,
        prefix: str = "app",
        shadow: bool = False,
        fallback: Optional[Policy] = None,
        default_limits: Optional[Figures] = None,
        application_limits: Optional[Figures] = None,
        cost: Optional[Cost] = None,
        enabled: bool = True,
        exempt_preflights: bool = False,
        report_failures: bool = False,
    ) -> None:
        if isinstance(excluded, str):
            raise TypeError("excluded: must be a list of paths, not a string")
        if fallback not in POLICIES:
            raise ValueError(f"fallback: must be None, 'local', 'allow' or 'deny', not {fallback!r}")
        if isinstance(client, AsyncClient if client_type is Client else Client):
            raise TypeError(f"client: this framework needs a `tollgate.{client_type.__name__}`")
        validate_prefix(prefix)

        self.identify = callback("identify", identify)
        self.prefix = prefix
        self.fallback = fallback
        #: The policy of its calls. Without a fallback, a request that has no decision is denied with 503.
        self.policy: Policy = fallback or "deny"
        self.is_shadow = _flag("shadow", shadow)
        self.enabled = enabled
        self.exempts_preflights = _flag("exempt_preflights", exempt_preflights)
        self.reports_failures = _flag("report_failures", report_failures)
        self.table = Table(_with_defaults(limits or {}, default_limits))
        #: True once a middleware applies these options to all routes.
        self.is_installed = False
        #: Separates the buckets of several middlewares in one application.
        self.suffix = ""
        self._excluded = tuple(excluded)
        self._application = with_rivals([] if application_limits in (None, [], ()) else limits_of(application_limits))
        #: Stands for the cluster's limits.
        self.configured = Placed(self, Limit(cost=cost), "", "")
        self._logged: set[tuple[str, type, Optional[str]]] = set()

        declared = [*self.table.limits, *(limit for limit, _ in self._application)]
        self.needs_middleware = bool(declared) or cost is not None
        if any(limit.override_defaults is not None for limit in declared):
            raise ValueError("override_defaults: is only for decorators and dependencies")
        if client_type is Client:
            require_blocking(identify, cost, *(function for limit in declared for function in limit.functions))

        self.client = client or client_type(url, timeout=timeout, fallback=self.policy)
        settings = self.client._settings
        if client is not None:
            overridden = {
                "url": url is not None,
                "timeout": not isinstance(timeout, _DefaultTimeout) and timeout != settings.timeout,
                "fallback": fallback is not None and settings.fallback not in (None, fallback),
            }
            for name in (name for name, is_overridden in overridden.items() if is_overridden):
                logger.warning("`%s` has no effect, because `client` has its own; set it on the client", name)
        #: Limits with the same destination are decided in one call.
        self.destination = (frozenset(settings.urls), frozenset(settings.headers.items()), prefix)

    @property
    def enabled(self) -> bool:
        """False if nothing is counted or denied."""
        return self._enabled

    @enabled.setter
    def enabled(self, value: bool) -> None:
        self._enabled = _flag("enabled", value)

    def skips(self, *paths: str) -> bool:
        """True if the middleware ignores a request. `paths` are its path with and without the application's root."""
        return not self._enabled or any(fnmatchcase(path, pattern) for pattern in self._excluded for path in paths)

    def limits_on(
        self, route: Route, method: str, *, is_exempt: bool = False, own: Sequence[Limit] = ()
    ) -> list[Placed]:
        """The middleware's limits for a request. A key that names the route applies even if the route is exempt."""
        placed: list[Placed] = []
        specific: list[Limit] = []
        for entry in self.table.find(route, method):
            if not (entry.is_default and is_exempt):
                placed[:0] = self._place(entry, [*specific, *(own if entry.is_default else ())])
            specific += [
                each for each, _ in entry.limits if each.has_figures and not each.is_shadow and each.counts(method)
            ]
        if is_exempt:
            return placed
        shared = [
            Placed(self, limit, f"application{self.suffix}", "", rivals=rivals) for limit, rivals in self._application
        ]
        return [self.configured, *shared, *placed]

    def _place(self, entry: Entry, replaced_by: Sequence[Limit]) -> Iterator[Placed]:
        for limit, rivals in entry.limits:
            name = "default" if entry.is_default else "route"
            # A shadow is charged together with the limits of a less specific key.
            if limit.may_be_shadow and entry.key != "*":
                name += f".{digest(entry.key, 8)}"
            yield Placed(self, limit, name + self.suffix, entry.owner, replaced_by, rivals)

    def custom_route(self, endpoint: Callable[[Any], str], request: object) -> Route:
        """Calls the application's `endpoint` function."""
        try:
            return custom_route(endpoint(request))
        except Exception as error:
            # Any substitute would evade the limit of the real route.
            if self.table.names_routes or self.fallback == "deny":
                raise
            self.log_once("`endpoint` failed, so the request counts as unmatched", error)
            return UNMATCHED

    async def send(self, call: Call[T]) -> T:
        """Sends a call with either kind of client."""
        return cast(T, await resolved(self.client.send(call)))

    def log_once(self, message: str, error: Exception, advice: Optional[str] = None) -> None:
        """Logs the first error of each type, because every request may repeat it."""
        if (message, type(error), advice) not in self._logged:
            self._logged.add((message, type(error), advice))
            fix = "" if advice is None else f". {advice}"
            logger.error("%s; further errors of this kind are not logged%s", message, fix, exc_info=error)


def _flag(option: str, value: object) -> bool:
    # An environment variable gives None or "false", which must not turn limits off or pass for true.
    if value not in (True, False):
        raise TypeError(f"{option}: must be True or False, not {value!r}")
    return bool(value)


def _with_defaults(limits: Mapping[str, Figures], defaults: Optional[Figures]) -> Mapping[str, Figures]:
    if not isinstance(limits, Mapping):
        raise TypeError('limits: must be a mapping such as {"POST /login": "5/minute"}; see also `default_limits`')
    if defaults is None or defaults in ([], ()):
        return limits
    if "*" in limits:
        raise ValueError('default_limits: cannot be combined with the key "*" of `limits`')
    return {**limits, "*": defaults}
