"""The decorators and dependencies of Starlette and FastAPI."""

from __future__ import annotations

import functools
import inspect
import re
import sys
from collections.abc import Coroutine
from typing import Any, Callable

import anyio.from_thread
from starlette.exceptions import WebSocketException
from starlette.requests import HTTPConnection
from starlette.responses import Response
from starlette.status import WS_1008_POLICY_VIOLATION

from tollgate._web.asgi_errors import handler_of, http_exception
from tollgate._web.asgi_observer import APP_ROOT, observe_starlette
from tollgate._web.passage import PASSAGE, Arrival
from tollgate._web.plan import Checkpoint, F, is_exempt, mark, require_function
from tollgate._web.responses import PROBLEM, Denial, is_asgi_preflight
from tollgate._web.starlette_routes import DECORATOR, DEPENDENCY, Target, resolve, router_of

#: The parameter through which FastAPI passes the request to the wrapper of a handler that does not take it.
INJECTED = "_tollgate_connection"
#: Key of the resolved route in the scope.
TARGET = "tollgate.target"


def dependency(checkpoint: Checkpoint) -> Callable[[HTTPConnection, Response], Coroutine[Any, Any, None]]:
    """Creates a FastAPI dependency for HTTP and WebSocket routes."""
    observe_starlette()

    async def check(request: HTTPConnection, response: Response) -> None:  # noqa: ARG001 - part of the public signature
        if not is_exempt(request.scope.get("endpoint"), request.scope.get("method", "GET")):
            await _reach(checkpoint, request, None)

    vars(check)[DEPENDENCY] = checkpoint
    return check


def decorator(checkpoint: Checkpoint) -> Callable[[F], F]:
    """Creates a decorator for handlers."""
    observe_starlette()

    def decorate(handler: F) -> F:
        require_function(handler)
        if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
            raise TypeError("a generator runs after its response has started: limit it with a dependency")
        return _wrap(checkpoint, handler)

    vars(decorate)[DECORATOR] = True
    return decorate


def _wrap(checkpoint: Checkpoint, handler: F) -> F:
    signature = inspect.signature(handler)

    def connection_in(args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        found = next((each for each in (*args, *kwargs.values()) if isinstance(each, HTTPConnection)), None)
        if INJECTED not in signature.parameters:
            kwargs.pop(INJECTED, None)
        if found is None and checkpoint.gate().enabled:
            raise TypeError(f"{handler!r} has a limit, so it must be called with the request")
        return found

    async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
        if connection := connection_in(args, kwargs):
            await _reach(checkpoint, connection, handler)
        return await handler(*args, **kwargs)

    def wrapper(*args: Any, **kwargs: Any) -> Any:
        if connection := connection_in(args, kwargs):
            anyio.from_thread.run(functools.partial(_reach, checkpoint, connection, handler))
        return handler(*args, **kwargs)

    is_async = inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(inspect.unwrap(handler))
    marked = mark(async_wrapper if is_async else wrapper, handler, checkpoint)
    vars(marked)["__signature__"] = _with_connection(signature)
    return marked


def _with_connection(signature: inspect.Signature) -> inspect.Signature:
    if "fastapi" not in sys.modules or any(map(_is_connection, signature.parameters.values())):
        return signature
    default = sys.modules["fastapi"].Depends(_connection)
    added = inspect.Parameter(INJECTED, inspect.Parameter.KEYWORD_ONLY, default=default)
    return signature.replace(parameters=sorted([*signature.parameters.values(), added], key=lambda each: each.kind))


def _is_connection(parameter: inspect.Parameter) -> bool:
    annotation = parameter.annotation
    if isinstance(annotation, str):
        return bool(re.fullmatch(r"(fastapi\.)?(Request|WebSocket|HTTPConnection)", annotation))
    return parameter.name == INJECTED or HTTPConnection in getattr(annotation, "__mro__", ())


async def _connection(connection: HTTPConnection) -> HTTPConnection:
    return connection


# It has no limit, and is not application code.
vars(_connection)[DEPENDENCY] = None


async def _reach(checkpoint: Checkpoint, connection: HTTPConnection, site: object) -> None:
    scope = connection.scope
    if PASSAGE not in scope:
        raise RuntimeError("a limit needs a request that a Starlette or FastAPI application is serving")
    app, target, method = scope.get("app"), _target(connection), scope.get("method", "GET").upper()
    arrival = Arrival(
        connection,
        target.route(),
        method,
        target.plan(method),
        lambda error: bool(handler_of(app, error)),
        is_asgi_preflight(scope),
    )
    try:
        await scope[PASSAGE].reach(arrival, checkpoint, lambda: target.placed(checkpoint), site)
    except Denial as denial:
        if scope["type"] == "websocket":
            raise WebSocketException(WS_1008_POLICY_VIOLATION, "rate limit exceeded") from None
        # Starlette's default handler responds with plain text, and FastAPI's with JSON.
        handler = handler_of(app, http_exception(denial, {}))
        is_json = getattr(handler, "__module__", "") == "fastapi.exception_handlers"
        raise http_exception(denial, PROBLEM if is_json else {}) from None


def _target(connection: HTTPConnection) -> Target:
    scope = connection.scope
    target: Target | None = scope.get(TARGET)
    if target is None or target.handler is not scope.get("endpoint"):
        router = router_of(scope.get("app", scope.get("router")))
        root_path = scope.get(APP_ROOT, scope.get("app_root_path", scope.get("root_path", "")))
        target = resolve(router, {**scope, "root_path": root_path})
        if target.handler is not scope.get("endpoint"):
            # A custom router chose differently.
            target = Target(router, scope.get("route"), getattr(scope.get("route"), "path", ""))
        scope[TARGET] = target
    return target
