"""Tests ASGI-specific behaviour: nested routers, streaming, WebSockets and dependencies."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from typing import Any

import httpx
import pytest
from applications import serving_asgi
from fastapi import APIRouter, Depends, FastAPI, Request
from fastapi.responses import StreamingResponse
from processes import PATIENCE
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Mount, Route

from tollgate import Client
from tollgate._gate import endpoint_of
from tollgate.asgi import RateLimitMiddleware, read_body, route_endpoint
from tollgate.fastapi import limit


@pytest.mark.parametrize(
    ("template", "endpoint"),
    [
        ("/users/{id}", "users/_id"),
        ("/files/{path:path}", "files/_path"),
        ("/users/<int:id>/orders/<order>", "users/_id/orders/_order"),
        ("articles/<int:year>/", "articles/_year/"),
        (r"^articles/(?P<year>[0-9]{4})/(?P<slug>[\w-]+)/$", "articles/_year/_slug/"),
        ("/", "/"),
        ("/größe/a b", "gr__e/a_b"),
        ("/" + "a" * 200, "a" * 128),
    ],
)
def test_the_endpoint_is_the_template_of_the_route(template: str, endpoint: str) -> None:
    assert endpoint_of(template) == endpoint


def fastapi_app() -> Any:
    async def show(item: str) -> str:
        return item

    inner = APIRouter(prefix="/items")
    inner.get("/{item}")(show)
    outer = APIRouter(prefix="/v1")
    outer.include_router(inner)
    app, mounted = FastAPI(), FastAPI()
    app.include_router(outer, prefix="/api")
    mounted.get("/{item}")(show)
    app.mount("/mounted", mounted)
    return app


def starlette_app() -> Any:
    async def show(_: Any) -> PlainTextResponse:
        return PlainTextResponse("ok")

    items = Mount("/api", routes=[Mount("/v1/items", routes=[Route("/{item}", show)])])
    return Starlette(routes=[items, Mount("/mounted", routes=[Route("/{item}", show)])])


@pytest.mark.parametrize("make", [fastapi_app, starlette_app])
def test_routes_are_found_in_routers_and_mounts(make: Any) -> None:
    seen = []

    def record(scope: Any) -> None:
        seen.append(route_endpoint(scope))

    app = make()
    app.add_middleware(RateLimitMiddleware, identify=record)
    with serving_asgi(app) as url:
        for path in ("/api/v1/items/7", "/mounted/7", "/nowhere", "/api/v1/nothing/here/7"):
            httpx.get(f"{url}{path}", trust_env=False)
    assert seen == ["api/v1/items/_item", "mounted/_item", "unmatched", "unmatched"]


def test_a_stream_passes_as_it_comes(endpoint: str) -> None:
    app = FastAPI()
    app.add_middleware(RateLimitMiddleware, identify=lambda _: {}, prefix=endpoint)
    first_arrived = threading.Event()

    @app.get("/stream")
    async def stream() -> StreamingResponse:
        async def parts() -> AsyncIterator[bytes]:
            yield b"first"
            # Ends only if the client has the first part by now.
            assert await asyncio.to_thread(first_arrived.wait, PATIENCE)
            yield b"second"

        return StreamingResponse(parts())

    with serving_asgi(app) as url, httpx.stream("GET", f"{url}/stream", trust_env=False) as response:
        received = response.iter_raw()
        assert next(received) == b"first"
        first_arrived.set()
        assert b"".join(received) == b"second"


def test_a_websocket_handshake_is_limited_and_its_messages_are_not(endpoint: str) -> None:
    async def app(_: object, receive: Any, send: Any) -> None:
        assert await receive() == {"type": "websocket.connect"}
        for kind in ("accept", "send", "send"):
            await send({"type": f"websocket.{kind}"})

    async def identify(scope: Any) -> str:
        return f"{scope['method']} {await read_body(scope)!r}"

    async def connect() -> Any:
        return {"type": "websocket.connect"}

    async def record(message: Any) -> None:
        sent.append(message["type"].removeprefix("websocket."))

    sent: list[str] = []
    limited = RateLimitMiddleware(app, identify, prefix=endpoint, default_limits="1/hour")
    for _ in range(2):
        asyncio.run(limited({"type": "websocket", "path": "/echo", "headers": []}, connect, record))
    assert sent == ["accept", "send", "send", "close"]


def test_a_dependency_limits_one_route(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, match={"endpoint": "search/_topic"}, by=["user"], rate=1, per="1h")

    async def identify(request: Request) -> dict[str, object]:
        return {"user": request.headers["x-user"]}

    app = FastAPI()
    limited = Depends(limit(identify=identify, prefix=endpoint, timeout=PATIENCE))

    @app.get("/search/{topic}", dependencies=[limited])
    async def search(topic: str) -> str:
        return topic

    with serving_asgi(app) as url:
        users = ("ann", "ann", "ben")
        answers = [httpx.get(f"{url}/search/1", headers={"x-user": user}, trust_env=False) for user in users]
    assert [answer.status_code for answer in answers] == [200, 429, 200]
    assert answers[0].headers["ratelimit"].startswith(f'"{endpoint}";r=0;t=')
    assert answers[1].headers["content-type"] == "application/problem+json"
    assert int(answers[1].headers["retry-after"]) > 0
    assert answers[1].json() == {"detail": f"The request was denied by {endpoint}."}
