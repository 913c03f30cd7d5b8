"""Predicts the routing of Starlette and FastAPI, without importing them."""

from __future__ import annotations

import contextlib
import functools
import importlib
import itertools
import logging
import sys
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, Optional

from tollgate._gate import Placed
from tollgate._web.plan import (
    Checkpoint,
    MisplacedLimitError,
    as_charged,
    checkpoints_of,
    is_exempt,
    plan_of,
    ranked,
    require_decorator_order,
)
from tollgate._web.route import MAX_CACHED, METHODS, UNMATCHED, Route, endpoint_of

logger = logging.getLogger("tollgate")

#: Attribute of a dependency function that holds its checkpoint.
DEPENDENCY = "_tollgate_dependency"
#: Attribute that marks a limit's decorator, which `Depends` must not be given.
DECORATOR = "_tollgate_decorator"
#: Maximum depth of a middleware stack. It ends the search in an object that refers to itself.
MAX_LAYERS = 100


class RouterState:
    """Cached facts about a router. Routers are not hashable, so each stores its own."""

    def __init__(self) -> None:
        #: Host and path under which the outermost application first mounts the router.
        self.mount: Optional[str] = None
        self.is_prepared = False
        #: One entry for each limit of each handler.
        self.places: dict[tuple[Checkpoint, int], Placed] = {}
        #: The limits of each handler, in the order in which they choose their names.
        self.checkpoints: dict[int, dict[Checkpoint, None]] = {}


class Target(NamedTuple):
    """A position in the routing tree."""

    #: The router of the innermost application.
    router: Any
    #: The framework's route, or None if no route matches.
    source: Any = None
    template: str = ""
    host: str = ""
    #: Classes of the middleware and applications that mounts and routes put before the handler.
    layers: tuple[type, ...] = ()
    #: True if the router responds itself, with a redirect or a frontend file.
    is_built_in: bool = False
    mounts: tuple[Route, ...] = ()
    #: The routers that contain the route, outermost first, each with the mount through which it was entered.
    trail: tuple[tuple[Any, Target], ...] = ()

    @property
    def handler(self) -> Any:
        """The function or class that serves the route."""
        return getattr(self.source, "endpoint", None)

    def route(self) -> Route:
        """The framework-independent description."""
        if self.source is None:
            return UNMATCHED
        methods = frozenset(getattr(self.source, "methods", None) or ())
        if not methods and isinstance(self.handler, type) and has_class((self.handler,), "HTTPEndpoint"):
            methods = frozenset(method for method in METHODS if hasattr(self.handler, method.lower()))
        identity = f"{','.join(sorted(methods))} {self.host}{self.template}"
        name = getattr(self.source, "name", None)
        return Route(self.template, endpoint_of(self.template), identity, methods or None, name, self.host, self.mounts)

    def is_exempt(self, method: str) -> bool:
        """True if default limits do not apply."""
        return self.is_built_in or has_class(self.layers, "StaticFiles") or is_exempt(self.handler, method)

    def runs_code(self) -> bool:
        """True if the route itself can run the application's code: a custom class, or the validator of a parameter."""
        kind = type(getattr(self.source, "original_route", self.source))
        is_custom = kind.__module__.partition(".")[0] not in ("starlette", "fastapi")
        return is_custom or _has_parameters(getattr(self.source, "dependant", None))

    def plan(self, method: str) -> list[Optional[Checkpoint]]:
        """The dependencies and decorators in the order in which they are charged."""
        dependencies = [] if is_exempt(self.handler, method) else self.dependencies()
        return as_charged(dependencies + plan_of(self.handler, method))

    def install_leading(self) -> None:
        """Makes the framework's route pass the leading limits before it reads the body or calls a dependency.

        A middleware cannot do that: there may be none, and an inner one may change the address or the path.
        """
        # FastAPI serves a route of an included router through a copy of it, or else through the original.
        handle = getattr(self.source, "handle", None) or self.source.original_route.handle
        # The wrapper is a plain function, so it is installed only once.
        if route := getattr(handle, "__self__", None):
            # That module imports Starlette, which is present if a route has such a limit.
            route.handle = importlib.import_module("tollgate._web.starlette_checkpoints").with_leading(handle)

    def dependencies(self) -> list[Optional[Checkpoint]]:
        """The dependencies of the application, the routers and the route, after `dependency_overrides`."""
        # A WebSocket route does not store its provider.
        provider = getattr(self.source, "dependency_overrides_provider", None)
        provider = provider or getattr(self.router, "dependency_overrides_provider", None)
        return [*_dependencies(getattr(self.source, "dependant", None), getattr(provider, "dependency_overrides", {}))]

    def placed(self, checkpoint: Checkpoint) -> Placed:
        """Names a limit after the first route of its handler, so that all paths of the handler share the bucket."""
        state, key = state_of(self.router), (checkpoint, id(self.handler))
        if key not in state.places:
            paths = [*(target for target in targets(self.router) if target.handler == self.handler), self]
            among = [*checkpoints_of(self.handler), *(step for path in paths for step in ranked(path.dependencies()))]
            # `dependency_overrides` can remove a limit that has a name already.
            known = state.checkpoints.setdefault(id(self.handler), {})
            known.update(dict.fromkeys(among))
            owner = f"{state.mount or ''} {paths[0].route().identity}".strip()
            state.places[key] = checkpoint.placed(list(known), owner)
        return state.places[key]


def state_of(router: Any) -> RouterState:
    """Returns the state that a router stores."""
    state: RouterState = vars(router).get("_tollgate") or vars(router).setdefault("_tollgate", RouterState())
    return state


def layers_of(app: Any) -> list[Any]:
    """Follows a middleware stack to the application or router that has routes."""
    layers = [app]
    while not hasattr(app, "routes") and hasattr(app, "app") and len(layers) < MAX_LAYERS:
        app = app.app
        layers.append(app)
    return layers


def classes_of(layers: list[Any]) -> tuple[type, ...]:
    """The classes of a stack, including the middleware of the application at its end."""
    added = (each.cls for each in getattr(layers[-1], "user_middleware", ()))
    return (*map(type, layers), *(each for each in added if isinstance(each, type)))


@functools.lru_cache(MAX_CACHED)
def has_class(classes: tuple[type, ...], name: str) -> bool:
    """True if one of the classes is Starlette's class `name` or derives from it."""
    return any(
        base.__name__ == name and base.__module__.startswith("starlette.") for each in classes for base in each.__mro__
    )


def router_of(app: Any) -> Any:
    """The Starlette router of an application, or None if it has none."""
    routing, router = sys.modules.get("starlette.routing"), getattr(app, "router", app)
    return router if routing and isinstance(router, routing.Router) else None


def prepare(router: Any) -> None:
    """Records where applications are mounted, and checks and installs the declared limits once.

    Raises:
        ValueError: No request can reach a limit.
    """
    if router is None or state_of(router).is_prepared:
        return
    with _tolerant():
        for target in targets(router):
            with _tolerant():
                _check(target)
    state_of(router).is_prepared = True


def _check(target: Target) -> None:
    require_decorator_order([target.handler])
    for checkpoint in (*checkpoints_of(target.handler), *filter(None, target.dependencies())):
        if checkpoint.gate().needs_middleware and not checkpoint.gate().is_installed:
            raise MisplacedLimitError("the limits in the options of `RateLimit` have no effect: call `init_app(app)`")
        if checkpoint.leads():
            target.install_leading()


@contextlib.contextmanager
def _tolerant() -> Iterator[None]:
    """Skips routes that cannot be inspected, because the application may have no limits.

    A limit on such a route is not skipped: its requests inspect the route again, and fail.
    """
    try:
        yield
    except MisplacedLimitError:
        raise
    except Exception:
        logger.debug("failed to inspect a route", exc_info=True)


def targets(router: Any, parent: Optional[Target] = None) -> Iterator[Target]:
    """All routes, including those of mounts and hosts. A mount of an enclosing router adds none."""
    parent = _enter(router, parent)
    for source in _listed(router):
        target, app = _descend(parent, source)
        if (inner := router_of(app)) is None:
            yield target
            continue
        if any(inner is outer for outer, _ in parent.trail):
            continue
        if state_of(inner).mount is None:
            state_of(inner).mount = f"{target.host}{target.template}/"
        yield from targets(inner, target)


def resolve(app: Any, scope: Mapping[str, Any], parent: Optional[Target] = None) -> Target:
    """The route whose handler will run. A route that matches the path but not the method runs none."""
    router, is_wrong_method = router_of(app), False
    if root_path := getattr(app, "root_path", None):
        scope = {**scope, "root_path": root_path}
    for source in _listed(router):
        match, child_scope = source.matches(scope)
        if match.name == "FULL":
            target, inner = _descend(_enter(router, parent), source)
            return target if router_of(inner) is None else resolve(inner, {**scope, **child_scope}, target)
        is_wrong_method |= match.name == "PARTIAL"
    is_built_in = router is not None and not is_wrong_method and _is_built_in(router, scope)
    return Target(router, layers=parent.layers if parent else (), is_built_in=is_built_in)


def _listed(router: Any) -> Iterator[Any]:
    # FastAPI represents an included router by one route, and has a function that lists its routes.
    listed = getattr(sys.modules.get("fastapi.routing"), "iter_route_contexts", iter)
    routes = getattr(router, "routes", ())
    return itertools.chain.from_iterable((route,) if hasattr(route, "path") else listed([route]) for route in routes)


def _enter(router: Any, mount: Optional[Target]) -> Target:
    """The parent of a router's routes.

    A router that is mounted within itself has endless paths. They lead back to its first position, so that no path
    has buckets of its own.
    """
    mount = mount or Target(router)
    first = next((entered for outer, entered in mount.trail if outer is router), mount)
    return first._replace(layers=mount.layers, trail=(*first.trail, (router, first)))


def _descend(parent: Target, source: Any) -> tuple[Target, Any]:
    """Enters a route. Also returns the application that it passes requests to."""
    layers = layers_of(getattr(source, "app", None))
    app = layers[-1]
    router = app.router if hasattr(app, "user_middleware") else parent.router
    template = parent.template + (getattr(source, "path", None) or "")
    host = getattr(source, "host", parent.host)
    mounts = () if parent.source is None else (*parent.mounts, parent.route())
    return Target(
        router, source, template, host, parent.layers + classes_of(layers), mounts=mounts, trail=parent.trail
    ), app


def _is_built_in(router: Any, scope: Mapping[str, Any]) -> bool:
    path = scope["path"]
    other = {**scope, "path": path.rstrip("/") if path.endswith("/") else f"{path}/"}
    if router.redirect_slashes and any(source.matches(other)[0].name != "NONE" for source in _listed(router)):
        return True
    match_frontend = getattr(router, "_match_low_priority", None)
    return match_frontend is not None and "Frontend" in type(match_frontend(dict(scope))[2]).__name__


def _has_parameters(dependant: Any) -> bool:
    own = (getattr(dependant, f"{place}_params", None) for place in ("path", "query", "header", "cookie", "body"))
    return any(own) or any(map(_has_parameters, getattr(dependant, "dependencies", ())))


def _dependencies(dependant: Any, overrides: Mapping[Any, Any]) -> Iterator[Optional[Checkpoint]]:
    for inner in getattr(dependant, "dependencies", ()):
        call = overrides.get(inner.call, inner.call) if overrides else inner.call
        marks = getattr(call, "__dict__", {})
        if DECORATOR in marks:
            raise MisplacedLimitError("`RateLimit.limit` is a decorator: give `RateLimit.dependency` to `Depends`")
        if call is inner.call:
            yield from _dependencies(inner, overrides)
        else:
            replacement = sys.modules["fastapi.dependencies.utils"].get_dependant(path=inner.path or "", call=call)
            yield from _dependencies(replacement, overrides)

        if DEPENDENCY not in marks:
            yield from (*plan_of(call, "GET"), None)
        elif marks[DEPENDENCY] is not None:
            yield marks[DEPENDENCY]
