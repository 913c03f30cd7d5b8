"""Applies the options of a gate to every HTTP request and WebSocket handshake of an ASGI application."""

from __future__ import annotations

import functools
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Callable, Optional

from tollgate._gate import Gate, Placed
from tollgate._web.asgi_errors import close_handshake, handler_of, send_error
from tollgate._web.asgi_observer import OBSERVER, Observer, checking_startup, observe, observe_starlette
from tollgate._web.callbacks import digest
from tollgate._web.limit import Limit
from tollgate._web.passage import Arrival, Passage
from tollgate._web.plan import dispatches, leading, own_limits
from tollgate._web.request_body import AsgiBody
from tollgate._web.responses import is_asgi_preflight
from tollgate._web.route import UNMATCHED
from tollgate._web.starlette_routes import (
    Target,
    classes_of,
    has_class,
    layers_of,
    prepare,
    resolve,
    router_of,
    state_of,
    targets,
)

if TYPE_CHECKING:
    from tollgate.asgi import Application, Message, Receive, Scope, Send


class GateMiddleware:
    """ASGI middleware. It leaves the decision to an inner middleware, dependency or decorator if there is one."""

    def __init__(
        self,
        app: Application,
        gate: Gate,
        endpoint: Optional[Callable[[Scope], str]] = None,
        request_of: Callable[[Scope, Receive], object] = lambda scope, _: scope,
    ) -> None:
        self.app = app
        self._gate = gate
        self._endpoint = endpoint
        self._request_of = request_of
        self._routed = layers_of(app)[-1]
        self._inner: tuple[type, ...] = ()
        self._is_bound = False
        gate.is_installed = True
        if router_of(self._routed) is not None:
            observe_starlette()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles a request."""
        if scope["type"] in ("http", "websocket"):
            self._bind(scope)
            await observe(functools.partial(self._serve, scope, receive), scope, receive, send)
        elif scope["type"] == "lifespan":
            await self._start(scope, receive, send)
        else:
            await self.app(scope, receive, send)

    async def _start(self, scope: Scope, receive: Receive, send: Send) -> None:
        if router_of(self._routed) is None and "app" not in scope:
            # A server takes a mere exception to mean that the application has no lifespan.
            try:
                self._bind(scope)
            except ValueError as error:
                await receive()
                await send({"type": "lifespan.startup.failed", "message": str(error)})
                raise
        await self.app(scope, receive, checking_startup(send, lambda: self._bind(scope)))

    def _bind(self, scope: Scope) -> None:
        """Resolves the keys of `limits`. Until that succeeds, every request fails."""
        if self._is_bound:
            return
        if router_of(self._routed) is None:
            # An inner middleware hides the router.
            self._routed = scope.get("app")
        router = router_of(self._routed)
        prepare(router_of(scope.get("router")))
        prepare(router)
        self._inner = classes_of(layers_of(self.app))

        depth = sum(issubclass(each, GateMiddleware) for each in self._inner)
        mount = None if router is None else state_of(router).mount
        self._gate.suffix = (f".{depth + 1}" if depth else "") + (f".{digest(mount, 8)}" if mount else "")
        routes = [target.route() for target in targets(router)]
        self._gate.table.bind(None if self._endpoint else routes)
        self._is_bound = True

    async def _serve(self, scope: Scope, receive: Receive, observer: Observer, send: Send) -> None:
        scope[OBSERVER] = observer
        is_http = scope["type"] == "http"
        body = observer.body = AsgiBody(receive if is_http else _no_body)
        app = self._routed if hasattr(self._routed, "user_middleware") else scope.get("app")
        try:
            await self._check(app, scope if is_http else _handshake(scope), body, observer.passage)
        except Exception as error:  # noqa: BLE001 - raised again unless it has a response
            await (send_error(app, error, scope, body.receive, send) if is_http else close_handshake(app, error, send))
        else:
            await self.app(scope, body.receive if is_http else receive, send)

    async def _check(self, app: Any, scope: Scope, body: AsgiBody, passage: Passage) -> None:
        gate, method, path = self._gate, scope["method"].upper(), scope["path"]
        is_preflight = is_asgi_preflight(scope)
        is_skipped = gate.skips(path, path.removeprefix(scope.get("root_path", "")))
        if is_skipped and not passage.pending:
            return

        target = resolve(self._routed, scope)
        inner, plan = self._inner + target.layers, target.plan(method)
        is_skipped |= is_preflight and (has_class(inner, "CORSMiddleware") or not _serves_options(target))
        route = gate.custom_route(self._endpoint, scope) if self._endpoint and not is_skipped else target.route()
        is_exempt, own = target.is_exempt(method), own_limits(plan, gate, method)
        limits = [] if is_skipped else gate.limits_on(route, method, is_exempt=is_exempt, own=own)

        arrival = Arrival(
            lambda: self._request_of(scope, body.reader()),
            route,
            method,
            plan,
            lambda error: bool(handler_of(app, error)),
            is_preflight,
        )
        if any(issubclass(each, GateMiddleware) for each in inner):
            await passage.collect(arrival, limits)
        else:
            await passage.enter(self._towards(target, arrival, own) if any(plan) else arrival, limits)

    def _towards(self, target: Target, arrival: Arrival, own: Sequence[Limit]) -> Arrival:
        """Records what can end a request between this middleware and the limits of its route."""
        if first := leading(arrival.plan):
            # The route may be newer than the startup.
            target.install_leading()
        if self._may_respond(target):
            # On a route with dependencies, these limits precede an inner middleware, with or without leading limits.
            is_due = bool(first) and None in target.dependencies()
            return arrival._replace(is_intercepted=True, plan=[None, *arrival.plan] if is_due else arrival.plan)
        is_replaced_first = any(step.limit in own for step in first)
        return arrival._replace(
            is_intercepted=not is_replaced_first and (dispatches(target.handler) or target.runs_code())
        )

    def _may_respond(self, target: Target) -> bool:
        """True if an inner middleware may run application code, such as authentication."""
        # The framework's own request handlers are functions too, but they are not in a middleware stack.
        classes = (*self._inner, *(each for each in target.layers if each.__module__ != "builtins"))
        is_foreign = any(
            each.__module__.partition(".")[0] not in ("starlette", "fastapi", "tollgate") for each in classes
        )
        return is_foreign or has_class(classes, "BaseHTTPMiddleware") or has_class(classes, "AuthenticationMiddleware")


def middleware_limits(app: Any) -> Callable[[Target, str], list[Placed]]:
    """Returns a function that lists the limits of an application's middleware for a route and a method."""
    outer = layers_of(app)
    app = outer[-1]
    stack = [*outer, *layers_of(app.middleware_stack or app.build_middleware_stack())]
    found = [layer for layer in stack if isinstance(layer, GateMiddleware)]
    for middleware in found:
        middleware._bind({"app": app})
        if middleware._endpoint:
            raise ValueError("the `endpoint` of the middleware depends on the request: use `reset_request`")

    def limits_on(target: Target, method: str) -> list[Placed]:
        route, plan = target.route(), target.plan(method)
        gates = [(each._gate, own_limits(plan, each._gate, method)) for each in found]
        return [placed for gate, own in gates for placed in gate.limits_on(route, method, own=own)]

    return limits_on


def _handshake(scope: Scope) -> Scope:
    """The scope of a WebSocket with the method of its handshake, which the application's functions may read."""
    scope.setdefault("state", {})
    return {**scope, "method": "GET"}


async def _no_body() -> Message:
    return {"type": "http.request"}


def _serves_options(target: Target) -> bool:
    """True if the application's own code may run for an OPTIONS request."""
    route = target.route()
    return target.router is None or (route is not UNMATCHED and (route.methods is None or "OPTIONS" in route.methods))
