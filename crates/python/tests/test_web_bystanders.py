"""Tests that the wrapper of `Starlette.__call__` leaves other applications alone, and follows circular mounts."""

from __future__ import annotations

from typing import Any

import httpx
import pytest
from fastapi import Depends, FastAPI, Request
from sites import isolated
from test_web_layers import get

from tollgate.fastapi import RateLimit, limit


@pytest.fixture(autouse=True)
def unused_limit() -> None:
    limit("5/minute")


def circular() -> FastAPI:
    app, other = FastAPI(), FastAPI()
    app.get("/x")(lambda: "")
    app.mount("/v1", app)
    app.mount("/other", other)
    other.mount("/back", app)
    return app


def test_circular_mounts_work_without_limits() -> None:
    assert get(circular(), ["/x", "/v1/x", "/v1/v1/x", "/other/back/x", "/v1/y"]) == [200] * 4 + [404]


@pytest.mark.parametrize("style", ["default", "key", "decorator", "dependency"])
def test_circular_mounts_share_their_buckets(style: str) -> None:
    app = circular()
    options: Any = {"default": {"default_limits": "4/hour"}, "key": {"limits": {"/y": "4/hour"}}}.get(style, {})
    limiter = RateLimit(app, **isolated(**options))
    handler = limiter.limit("4/hour")(lambda: "") if style == "decorator" else lambda: ""
    app.get("/y", dependencies=[Depends(limiter.dependency("4/hour"))] * (style == "dependency"))(handler)
    paths = ["/y", "/v1/y", "/v1/v1/y", "/other/back/y", "/v1/v1/v1/y", "/y"]
    assert get(app, paths) == [200] * 4 + [429] * 2


def test_a_route_that_cannot_be_inspected_breaks_no_other() -> None:
    class Lazy:
        def __getattr__(self, name: str) -> Any:
            raise LookupError("not configured yet")

        async def __call__(self, *_: object) -> None: ...

    app = FastAPI()
    app.get("/x")(lambda: "")
    app.mount("/lazy", Lazy())
    assert get(app, ["/x"]) == [200]


def test_the_scope_is_unchanged() -> None:
    app, keys = FastAPI(), list[str]()

    @app.get("/x")
    async def handler(request: Request) -> None:
        keys.extend(request.scope)

    assert get(app, ["/x"]) == [200]
    assert "path" in keys
    assert not [key for key in keys if "tollgate" in key]


def test_a_request_that_a_handler_makes_has_its_own_limits() -> None:
    app, inner, found = FastAPI(), FastAPI(), list[int]()
    inner.get("/x")(RateLimit(**isolated()).limit("2/hour")(lambda: ""))

    @app.get("/x")
    async def handler() -> None:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(inner), base_url="http://127.0.0.1") as http:
            found.extend([(await http.get("/x")).status_code for _ in range(3)])

    assert (get(app, ["/x"]), found) == ([200], [200, 200, 429])
