"""The decorators and dependencies of Starlette and FastAPI."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import re
import sys
from collections.abc import Coroutine, Iterator
from concurrent.futures import Future
from typing import Any, Callable, Optional

import anyio.from_thread
from starlette.exceptions import WebSocketException
from starlette.requests import HTTPConnection, Request
from starlette.responses import Response
from starlette.status import WS_1008_POLICY_VIOLATION
from starlette.types import ASGIApp, Receive, Scope, Send

from tollgate._side_loop import block_on, on_asyncio
from tollgate._timers import wait_first
from tollgate._web.asgi_errors import handler_of, http_exception
from tollgate._web.asgi_observer import Observer, observe_starlette, observer_of
from tollgate._web.invocation import Invocation
from tollgate._web.passage import Arrival
from tollgate._web.plan import Checkpoint, F, dispatches, is_exempt, mark, require_function
from tollgate._web.responses import PROBLEM, Denial, is_asgi_preflight
from tollgate._web.starlette_routes import DECORATOR, DEPENDENCY, Target, resolve, router_of

#: The parameter through which FastAPI passes the request to the wrapper of a handler that does not take it.
INJECTED = "_tollgate_connection"
#: Key of the resolved route in the scope.
TARGET = "tollgate.target"
#: Maximum seconds that a plain function waits for its limit outside a worker thread. An `async` function of the limit
#: may await the very event loop that this blocks.
MAX_BLOCKED = 30.0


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
        found = _current_connection() if found is None else found
        if found is None and checkpoint.gate().enabled:
            raise TypeError(f"{handler!r} has a limit, so it must be called with the request, or during one")
        return found

    async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
        if not (connection := connection_in(args, kwargs)):
            return await handler(*args, **kwargs)
        call = Invocation(_observer(connection), checkpoint, handler)
        await _reach(checkpoint, connection, call)
        with call.running():
            return await handler(*args, **kwargs)

    def wrapper(*args: Any, **kwargs: Any) -> Any:
        if not (connection := connection_in(args, kwargs)):
            return handler(*args, **kwargs)
        call = Invocation(_observer(connection), checkpoint, handler)
        _reach_blocking(checkpoint, connection, call)
        with call.running():
            return handler(*args, **kwargs)

    is_async = inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(inspect.unwrap(handler))
    marked = mark(async_wrapper if is_async else wrapper, handler, checkpoint)
    vars(marked)["__signature__"] = _with_connection(signature)
    return marked


def _current_connection() -> Optional[HTTPConnection]:
    observer = observer_of(None)
    if observer is None:
        return None
    if observer.scope["type"] != "http":
        return HTTPConnection(observer.scope)
    return Request(observer.scope, observer.body.reader()) if observer.body else Request(observer.scope)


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


def _observer(connection: HTTPConnection) -> Observer:
    observer = observer_of(connection.scope)
    if observer is None:
        raise RuntimeError("a limit needs a request that a Starlette or FastAPI application is serving")
    return observer


def _reach_blocking(checkpoint: Checkpoint, connection: HTTPConnection, call: Invocation) -> None:
    """Passes a limit on the request's event loop if this is one of its worker threads, or else on the side loop."""
    has_started = False

    async def reach(*, can_wait: bool = True) -> None:
        nonlocal has_started
        has_started = True
        await _reach(checkpoint, connection, call, can_wait=can_wait)

    async def reach_in_time() -> None:
        task = asyncio.create_task(reach(can_wait=False))
        await wait_first([task], MAX_BLOCKED)
        if task.cancel():
            raise RuntimeError(
                f"the limit of {call.function!r} waits for the event loop that it blocks: make the function async"
            )
        task.result()

    try:
        anyio.from_thread.run(functools.partial(reach))
    except RuntimeError:
        if has_started:
            raise
    if not has_started:
        with _observer(connection).lock:
            block_on(reach_in_time())


@on_asyncio
async def _wait(decision: Future[None]) -> None:
    await asyncio.wrap_future(decision)


def with_leading(handle: ASGIApp) -> ASGIApp:
    """Wraps the `handle` method of a route, so that it first passes the limits that are charged before its code."""

    async def lead(scope: Scope, receive: Receive, send: Send) -> None:
        if observer := observer_of(scope):
            connection = HTTPConnection(scope)
            arrival, target = _arrival(connection, observer), _target(connection, observer)
            methods = arrival.route.methods
            # The route also responds to a wrong method, with 405.
            if not methods or methods & {arrival.method, arrival.route.effective_method(arrival.method)}:
                is_intercepted = dispatches(target.handler) or target.runs_code()
                with _as_exception(scope):
                    await observer.passage.lead(arrival._replace(is_intercepted=is_intercepted))
        await handle(scope, receive, send)

    return lead


async def _reach(
    checkpoint: Checkpoint, connection: HTTPConnection, call: Optional[Invocation], *, can_wait: bool = True
) -> None:
    observer = _observer(connection)
    if call and observer.passage.has_passed(checkpoint, call) and not observer.is_accepted:
        return
    with _as_exception(connection.scope):
        await observer.passage.reach(_arrival(connection, observer, can_wait=can_wait), checkpoint, call)


def _arrival(connection: HTTPConnection, observer: Observer, *, can_wait: bool = True) -> Arrival:
    scope = connection.scope
    app, target, method = scope.get("app"), _target(connection, observer), scope.get("method", "GET").upper()
    return Arrival(
        lambda: connection,
        target.route(),
        method,
        target.plan(method),
        lambda error: bool(handler_of(app, error)),
        is_asgi_preflight(scope),
        is_message=observer.is_accepted,
        place=target.placed,
        wait=_wait if can_wait else None,
    )


@contextlib.contextmanager
def _as_exception(scope: Scope) -> Iterator[None]:
    """Converts a denial to the exception that the framework responds to."""
    try:
        yield
    except Denial as denial:
        if scope["type"] == "websocket":
            # A FastAPI application catches FastAPI's subclass.
            kind = getattr(sys.modules.get("fastapi"), "WebSocketException", WebSocketException)
            raise kind(WS_1008_POLICY_VIOLATION, "rate limit exceeded") from None
        # Starlette's default handler responds with plain text, and FastAPI's with JSON.
        handler = handler_of(scope.get("app"), http_exception(denial, {}))
        is_json = getattr(handler, "__module__", "") == "fastapi.exception_handlers"
        raise http_exception(denial, PROBLEM if is_json else {}) from None


def _target(connection: HTTPConnection, observer: Observer) -> Target:
    scope = connection.scope
    target: Target | None = scope.get(TARGET)
    if target is None or target.handler is not scope.get("endpoint"):
        router = router_of(scope.get("app", scope.get("router")))
        root_path = observer.root_path
        if root_path is None:
            root_path = scope.get("app_root_path", scope.get("root_path", ""))
        target = resolve(router, {**scope, "root_path": root_path})
        if target.handler is not scope.get("endpoint"):
            # A custom router chose differently.
            target = Target(router, scope.get("route"), getattr(scope.get("route"), "path", ""))
        scope[TARGET] = target
    return target
