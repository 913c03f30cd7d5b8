"""Tests limits on functions that a handler calls."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import anyio
import flask
import httpx
import pytest
from applications import serving_asgi, serving_wsgi
from django.core.exceptions import PermissionDenied
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import path
from fastapi import FastAPI, HTTPException, Request, WebSocket, WebSocketException
from processes import PATIENCE
from sites import connected, django_site, isolated, send, statuses
from starlette.concurrency import run_in_threadpool
from test_web_layers import get
from test_web_rest_framework import drf  # noqa: F401 - a fixture

import tollgate.django
import tollgate.flask
from tollgate import Client
from tollgate.fastapi import RateLimit


async def directly(function: Any, request: Request) -> None:
    function(request)


async def without_the_request(function: Any, _: Request) -> None:
    function()


async def in_a_blocked_pool(function: Any, request: Request) -> None:
    with ThreadPoolExecutor(1) as pool:
        pool.submit(function, request).result()


async def in_a_task_group(function: Any, request: Request) -> None:
    async with anyio.create_task_group() as group:
        group.start_soon(functools.partial(directly, function, request))


async def again_after_a_denial(function: Any, request: Request) -> None:
    with contextlib.suppress(HTTPException):
        function(request)
        return
    function(request)


async def slow_user() -> str:
    await asyncio.sleep(0.001)
    return "ann"


CALLERS = [directly, without_the_request, in_a_blocked_pool, in_a_task_group, again_after_a_denial]


@pytest.mark.parametrize("has_middleware", [False, True])
@pytest.mark.parametrize("call", [*CALLERS, asyncio.to_thread, run_in_threadpool])
def test_a_plain_function_denies_with_429(call: Any, has_middleware: bool) -> None:
    app, runs = FastAPI(), []
    limiter = RateLimit(app if has_middleware else None, **isolated(identify=slow_user))
    function = limiter.limit("2/hour")(lambda *_: runs.append(1))

    @app.get("/x")
    async def handler(request: Request) -> None:
        await call(function, request)

    assert (get(app, ["/x"] * 3), len(runs)) == ([200, 200, 429], 2)


def test_a_function_that_a_middleware_calls_denies_with_429() -> None:
    app = FastAPI()
    function: Any = RateLimit(**isolated()).limit("2/hour")(lambda _: None)
    app.get("/x")(lambda: "")

    @app.middleware("http")
    async def middleware(request: Request, call_next: Any) -> Any:
        function(request)
        return await call_next(request)

    assert get(app, ["/x"] * 3) == [200, 200, 429]


def test_flask_denies_with_429_despite_a_catch_all() -> None:
    app = flask.Flask("site")
    function: Any = tollgate.flask.RateLimit(app, **isolated()).limit("2/hour")(lambda: "")

    @app.get("/x")
    def view() -> Any:
        with contextlib.suppress(Exception):
            return function()
        return "", 500

    with connected(serving_wsgi(app)) as http:
        assert statuses(http, *["GET /x"] * 3) == [200, 200, 429]


@pytest.mark.parametrize("kind", ["plain", "async", "rest_framework", "no_request"])
def test_django_denies_with_429(drf: Any, kind: str) -> None:  # noqa: F811
    function: Any = tollgate.django.limit("2/hour")(lambda *_: "result")

    def view(request: Any) -> Any:
        return HttpResponse((function() if kind == "no_request" else function(request)).upper())

    async def async_view(request: Any) -> Any:
        return view(request)

    routed = {"async": async_view, "rest_framework": drf.decorators.api_view()(view)}.get(kind, view)
    with django_site({"urlpatterns": [path("x", routed)]}, TOLLGATE=isolated(), is_async=kind == "async") as http:
        assert statuses(http, *["GET /x"] * 3) == [200, 200, 429]
        assert int(send(http, "GET /x").headers["retry-after"]) > 0


@tollgate.django.limit("2/hour")
def audit(_: Any) -> None: ...


def auditing(get_response: Any) -> Any:
    def middleware(request: Any) -> Any:
        audit(request)
        return get_response(request)

    return middleware


def test_a_function_that_a_django_middleware_calls_denies_with_429() -> None:
    middleware = ["tollgate.django.RateLimitMiddleware", f"{__name__}.auditing"]
    urls = {"urlpatterns": [path("x", lambda _: HttpResponse())]}
    with django_site(urls, TOLLGATE=isolated(), MIDDLEWARE=middleware) as http:
        assert statuses(http, *["GET /x"] * 3) == [200, 200, 429]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("is_async", [False, True])
def test_concurrent_calls_are_each_charged(backend: Any, is_async: bool) -> None:
    app, runs = FastAPI(), []
    limited = RateLimit(app, **isolated()).limit("2/hour")

    async def record() -> None:
        runs.append(1)

    function = limited(record) if is_async else functools.partial(run_in_threadpool, limited(lambda: runs.append(1)))

    async def call() -> None:
        with contextlib.suppress(HTTPException):
            await function()

    @app.get("/x")
    async def handler() -> None:
        async with anyio.create_task_group() as group:
            for _ in range(3):
                group.start_soon(functools.partial(call))

    async def main() -> None:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://127.0.0.1") as http:
            for _ in range(4):
                await http.get("/x")

    anyio.run(functools.partial(main), backend=backend)
    assert len(runs) == 2


def test_concurrent_functions_are_each_charged_once() -> None:
    app = FastAPI()
    limiter = RateLimit(app, **isolated())

    async def nothing() -> None: ...

    scarce, ample = limiter.limit("4/hour")(nothing), limiter.limit("99/hour")(nothing)
    plain: Any = limiter.limit("98/hour")(lambda: None)

    async def blocking() -> None:
        plain()

    @app.get("/x")
    async def handler() -> None:
        await asyncio.gather(scarce(), ample(), blocking())

    assert get(app, ["/x"] * 5) == [200] * 4 + [429]


def test_a_cancelled_call_lets_no_other_skip_the_limit() -> None:
    app, asked = FastAPI(), []

    async def identify() -> str:
        asked.append(1)
        await asyncio.sleep(PATIENCE if len(asked) % 2 else 0)
        return "ann"

    @RateLimit(app, **isolated()).limit("1/hour", identify=identify)
    async def function() -> None: ...

    @app.get("/x")
    async def handler() -> None:
        first, second = asyncio.create_task(function()), asyncio.create_task(function())
        await asyncio.sleep(0)
        first.cancel()
        await second

    assert get(app, ["/x"] * 2) == [200, 429]


def test_a_limit_can_call_its_own_function() -> None:
    app = flask.Flask("site")

    def identify() -> str:
        return user()

    @tollgate.flask.RateLimit(app, **isolated()).limit("2/hour", identify=identify)
    def user() -> str:
        return "ann"

    app.get("/x")(lambda: user() + user())
    assert [app.test_client().get("/x").status_code for _ in range(2)] == [200, 429]


@pytest.mark.parametrize("framework", ["flask", "django"])
def test_the_threads_of_a_request_are_each_charged(framework: str) -> None:
    app, runs, barrier = flask.Flask("site"), [], threading.Barrier(3)
    limit: Any = tollgate.flask.RateLimit(app, **isolated()).limit if framework == "flask" else tollgate.django.limit
    function = limit("2/hour")(lambda _: runs.append(1))

    def call(request: Any) -> None:
        barrier.wait(PATIENCE)
        function(request)

    def view(request: Any = None) -> Any:
        with ThreadPoolExecutor(3) as pool:
            for _ in range(3):
                pool.submit(call if request else flask.copy_current_request_context(call), request)
        return HttpResponse() if request else ""

    app.get("/x")(view)
    urls = {"urlpatterns": [path("x", view)]}
    with connected(serving_wsgi(app)) if framework == "flask" else django_site(urls, TOLLGATE=isolated()) as http:
        statuses(http, *["GET /x"] * 5)
    assert len(runs) == 2


@pytest.mark.parametrize("is_async", [False, True])
def test_each_call_on_a_websocket_is_charged(is_async: bool) -> None:
    app = FastAPI()
    limited = RateLimit(app, **isolated()).limit(["2/hour", {"algorithm": "concurrency", "burst_limit": 1}])

    async def nothing() -> None: ...

    function = limited(nothing) if is_async else functools.partial(run_in_threadpool, limited(lambda: None))

    @app.websocket("/x")
    async def handler(socket: WebSocket) -> None:
        await socket.accept()
        for _ in range(4):
            try:
                await function()
                await socket.send_text("ran")
            except WebSocketException:
                await socket.send_text("denied")

    sent = []

    async def connect() -> Any:
        return {"type": "websocket.connect"}

    async def record(message: Any) -> None:
        sent.append(message.get("text"))

    asyncio.run(app({"type": "websocket", "path": "/x", "headers": [], "query_string": b""}, connect, record))
    assert sent == [None, "ran", "ran", "denied", "denied"]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("takes_request", [False, True])
def test_a_denial_stops_a_function_in_a_streamed_body_of_django(is_async: bool, takes_request: bool) -> None:
    function: Any = tollgate.django.limit(["4/hour", {"algorithm": "concurrency", "burst_limit": 1}])(lambda *_: "a")

    def parts(request: Any) -> Any:
        try:
            yield function(*[request] * takes_request)
            yield function(*[request] * takes_request)
        except PermissionDenied:
            yield "denied"

    async def async_parts(request: Any) -> Any:
        for part in parts(request):
            yield part

    def view(request: Any) -> Any:
        return StreamingHttpResponse((async_parts if is_async else parts)(request))

    with django_site({"urlpatterns": [path("x", view)]}, TOLLGATE=isolated(), is_async=is_async) as http:
        assert [http.get("/x").text for _ in range(3)] == ["aa", "aa", "denied"]


FRAMEWORKS = ["fastapi", "flask", "django"]


@contextlib.contextmanager
def site_of(framework: str, make_view: Any) -> Iterator[httpx.Client]:
    """Serves `/x`. `make_view` takes `limit` and a function that makes the response."""
    if framework == "django":
        view = make_view(tollgate.django.limit, HttpResponse)
        with django_site({"urlpatterns": [path("x", view)]}, TOLLGATE=isolated()) as http:
            yield http
        return
    app: Any = FastAPI() if framework == "fastapi" else flask.Flask("site")
    limiter: Any = (RateLimit if framework == "fastapi" else tollgate.flask.RateLimit)(app, **isolated())
    app.get("/x")(make_view(limiter.limit, str))
    with connected((serving_asgi if framework == "fastapi" else serving_wsgi)(app)) as http:
        yield http


@pytest.mark.parametrize("framework", FRAMEWORKS)
@pytest.mark.parametrize("shape", ["loop", "layers", "recursion", "shared_with_the_view"])
def test_each_call_of_a_function_is_charged(framework: str, shape: str) -> None:
    runs = []

    def make_view(limit: Any, respond: Any) -> Any:
        limited = limit("5/hour")

        def record(more: int) -> None:
            runs.append(1)
            if more:
                send_code(more - 1)

        send_code = limited(record)
        function = limited(lambda more: send_code(more)) if shape == "layers" else send_code

        def view(request: Any = None) -> Any:  # noqa: ARG001 - Django passes it
            for more in [2] if shape == "recursion" else [0, 0, 0]:
                function(more)
            return respond()

        return limited(view) if shape == "shared_with_the_view" else view

    with site_of(framework, make_view) as http:
        first, second = http.get("/x"), http.get("/x")
    assert (first.status_code, second.status_code, len(runs)) == (200, 429, 5)
    assert [item.split(";")[1] for item in first.headers["ratelimit"].split(", ")] == ["r=2"]


def test_further_calls_are_refunded_and_spare_the_limits_of_the_cluster(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, rate="4/hour")
    app = flask.Flask("site")
    limiter = tollgate.flask.RateLimit(app, **isolated(prefix=endpoint))
    function: Any = limiter.limit("9/hour", deduct_when=lambda _: False)(lambda: "")
    app.get("/x")(lambda: "".join(function() for _ in range(9)))
    assert [app.test_client().get("/x").status_code for _ in range(3)] == [200, 200, 429]
