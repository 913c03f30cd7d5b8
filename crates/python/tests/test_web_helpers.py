"""Tests limits on functions that a handler calls."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import anyio
import flask
import pytest
from applications import serving_wsgi
from django.http import HttpResponse
from django.urls import path
from fastapi import FastAPI, HTTPException, Request
from sites import connected, django_site, isolated, send, statuses
from starlette.concurrency import run_in_threadpool
from test_web_layers import get
from test_web_rest_framework import drf  # noqa: F401 - a fixture

import tollgate.django
import tollgate.flask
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
