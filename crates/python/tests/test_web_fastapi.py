"""Tests routing, dependencies and handlers that are specific to FastAPI and Starlette."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from applications import serving_asgi
from fastapi import APIRouter, Depends, FastAPI, HTTPException, Request, Response, WebSocket
from processes import PATIENCE
from sites import connected, isolated, send, statuses
from starlette.endpoints import HTTPEndpoint
from starlette.middleware.cors import CORSMiddleware
from starlette.staticfiles import StaticFiles
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from tollgate import Client
from tollgate.asgi import RateLimitMiddleware
from tollgate.fastapi import RateLimit, exempt, limit, reset, reset_request


def add(app: Any, route: str, *dependencies: Any) -> None:
    method, path = route.split()
    app.add_api_route(path, lambda: Response("ok"), methods=[method], dependencies=[*map(Depends, dependencies)])


def test_dependencies_at_every_level_are_one_call(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, rate=100, per="100d")
    options = isolated(prefix=endpoint)
    strict, overridden = Depends(limit("2/hour", **options)), limit("1/hour", **options)
    app = FastAPI(dependencies=[Depends(limit(600, **options))])
    for rate in ("5/hour", "6/hour"):
        app.add_middleware(RateLimitMiddleware, limits={"*": rate}, prefix=endpoint, timeout=PATIENCE)
    router = APIRouter(dependencies=[Depends(limit("100/hour", **options))])
    add(router, "GET /x", lambda _=strict: None, overridden)
    router.get("/health")(exempt(lambda: "ok"))
    for version in ("/v1", "/v2"):
        app.include_router(router, prefix=version)
    app.dependency_overrides[overridden] = lambda: None

    with connected(serving_asgi(app)) as http:
        assert statuses(http, "GET /v1/x", "GET /v2/x", "GET /v1/x", "GET /v1/health") == [200, 200, 429, 200]
    assert client.bucket(endpoint, prefix=endpoint).remaining == 98


def test_limits_before_and_after_authentication_both_hold(endpoint: str) -> None:
    attempts = []

    def authenticate(request: Request) -> None:
        attempts.append(request)
        if "x-user" not in request.headers:
            raise HTTPException(401)
        request.state.user = request.headers["x-user"]

    app, limiter = FastAPI(), RateLimit(prefix=endpoint, timeout=PATIENCE)
    per_user = limiter.dependency("1/hour", identify=lambda request: getattr(request.state, "user", None))
    add(app, "GET /x", limiter.dependency("3/hour"), authenticate, per_user)
    with connected(serving_asgi(app)) as http:
        responses = [send(http, f"GET /x {user}") for user in ("user=ann", "user=ann", "", "user=ben", "", "user=eve")]
    assert [response.status_code for response in responses] == [200, 429, 401, 200, 429, 429]
    assert all("ratelimit" in response.headers for response in responses)
    assert len(attempts) == 4


def test_a_request_that_ends_before_its_dependency_is_still_denied(client: Client, endpoint: str) -> None:
    def reject() -> None:
        raise HTTPException(401)

    client.put_limit(endpoint, prefix=endpoint, rate=1, per="1d")
    app = FastAPI()
    add(app, "GET /x", reject, RateLimit(app, **isolated(prefix=endpoint)).dependency(60))
    app.add_middleware(CORSMiddleware, allow_origins=["*"])
    with connected(serving_asgi(app)) as http:
        first, second = (http.get("/x", headers={"origin": "http://127.0.0.1"}) for _ in range(2))
    assert (first.status_code, second.json()["status"], second.headers["access-control-allow-origin"]) == (
        401,
        429,
        "*",
    )


def test_other_prefixes_are_refunded_and_shadows_deny_nothing() -> None:
    app, options = FastAPI(), isolated()
    shared = limit("2/hour", **isolated(identify=lambda _: {}))
    add(app, "GET /x", shared, limit("1/hour", **options))
    add(app, "GET /y", limit("1/hour", shadow=True, **options), limit("2/hour", **options), limit(0, enabled=False))
    with connected(serving_asgi(app)) as http:
        assert statuses(http, *(f"GET /x user={name}" for name in "aaabc")) == [200, 429, 429, 200, 429]
        assert statuses(http, *["GET /y"] * 3) == [200, 200, 429]


def test_the_bucket_follows_the_route_that_runs(tmp_path: Path) -> None:
    (tmp_path / "a.css").touch()
    app, hosted = FastAPI(), FastAPI()
    app.add_middleware(CORSMiddleware, allow_origins=["*"])
    limits = {"*": "2/hour", "POST /items/import": "1/hour", "/n/{id:int}": "1/hour", "/hosted": "1/hour"}
    limiter = RateLimit(app, **isolated(limits=limits, excluded=["/health"]))
    for route in ("GET /items/{id}", "POST /items/import", "GET /n/{id:int}", "GET /n/{id}", "GET /health"):
        add(app, route)
    for name in ("/one", "/two"):
        mounted = FastAPI()
        add(mounted, "GET /x", limiter.dependency("1/hour"))
        app.mount(name, mounted)
    app.mount("/static", StaticFiles(directory=tmp_path))
    add(hosted, "GET /hosted")
    app.host("localhost", hosted)

    with connected(serving_asgi(app, root_path="/api")) as http:
        for free, status in (
            ("PREFLIGHT /n/1", 200),
            ("GET /static/a.css", 200),
            ("GET /n/1/", 307),
            ("GET /health", 200),
        ):
            assert statuses(http, *[free] * 3) == [status] * 3
        for limited in ("POST /items/import", "GET /n/1", "GET /one/x", "GET /two/x"):
            assert statuses(http, limited, limited) == [200, 429]
        assert statuses(http, "GET /items/import", "GET /n/a", "GET /n/a") == [200] * 3
        assert [http.get("/hosted", headers={"host": "localhost"}).status_code for _ in range(2)] == [200, 429]


def test_decorators_handlers_and_resets() -> None:
    app = FastAPI(exception_handlers={429: lambda *_: Response("custom", 429)})  # type: ignore[dict-item]
    limiter = RateLimit(app, **isolated(default_limits="1/hour"))
    add(app, "OPTIONS /options")

    @app.get("/sync/{number}")
    @limiter.limit("1/hour")
    @limiter.limit("9/hour")
    def without_request(number: int) -> int:
        return number

    @app.get("/login")
    @limiter.limit("1/hour")
    async def login(request: Request) -> int:
        return await reset_request(request)

    class Items(HTTPEndpoint):
        @limiter.limit("2/hour")
        def get(self, _: Request) -> Response:
            return Response("ok")

    app.add_route("/class", Items)  # type: ignore[arg-type]
    with connected(serving_asgi(app)) as http:
        assert [
            each["name"] for each in http.get("/openapi.json").json()["paths"]["/sync/{number}"]["get"]["parameters"]
        ] == ["number"]
        assert statuses(http, "GET /class", "HEAD /class", "GET /class") == [200, 200, 429]
        assert statuses(http, "GET /login", "GET /login") == [200, 200]
        for request, route, body in (("GET /sync/7", "/sync/{n}", "7"), ("PREFLIGHT /options", "*", "ok")):
            assert [send(http, request).text for _ in range(2)] == [body, "custom"]
            assert asyncio.run(reset(app, route, "ann"))
            assert statuses(http, request, request) == [200, 429]


def test_a_dependency_limits_websocket_handshakes() -> None:
    app, router = FastAPI(), APIRouter(dependencies=[Depends(limit("1/hour", **isolated()))])

    @router.websocket("/ws")
    async def greet(websocket: WebSocket) -> None:
        await websocket.accept()
        await websocket.send_text("hello")
        await websocket.close()

    app.include_router(router)
    with serving_asgi(app, ws="websockets-sansio") as url:
        address = f"{url.replace('http', 'ws')}/ws"
        with connect(address, proxy=None, open_timeout=PATIENCE) as socket:
            assert socket.recv() == "hello"
        with pytest.raises(InvalidStatus, match="403"), connect(address, proxy=None, open_timeout=PATIENCE):
            pass


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda app: RateLimit(app, limits={"POST /logn": 1}), "did you mean 'POST /login'"),
        (lambda app: RateLimit(app, limits={"GET /login": 1}), "matches no route"),
        (lambda app: RateLimit().limit(1)(app.get("/x")(lambda: "")), "below the route"),
        (lambda app: add(app, "GET /x", RateLimit().limit(1)), "is a decorator"),
        (lambda app: add(app, "GET /x", RateLimit(default_limits=1).dependency(1)), "init_app"),
    ],
)
def test_a_mistake_fails_the_startup(mistake: Any, message: str) -> None:
    app, sent = FastAPI(), []
    add(app, "POST /login")
    mistake(app)

    async def receive() -> Any:
        return {"type": "lifespan.startup"}

    async def record(event: Any) -> None:
        sent.append(event["type"])

    with pytest.raises(ValueError, match=message):
        asyncio.run(app({"type": "lifespan", "state": {}}, receive, record))
    assert sent == ["lifespan.startup.failed"]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"default_limits": "1/hour"}, [101, 403, 101, 101, 101, 403]),
        ({"application_limits": "3/hour"}, [101, 101, 101, 403, 101, 403]),
        ({"limits": {"/plain": "1/hour"}}, [101, 403, 101, 101, 101, 403]),
    ],
)
def test_the_middleware_limits_and_bans_websocket_handshakes(
    client: Client, endpoint: str, options: Any, expected: list[int]
) -> None:
    client.put_limit(endpoint, prefix=endpoint, match={"key": "eve", "method": "GET"}, rate=0)
    app = FastAPI()
    limiter = RateLimit(app, **isolated(prefix=endpoint, **options))

    async def greet(websocket: WebSocket) -> None:
        await websocket.accept()
        await websocket.close()

    async def own(websocket: WebSocket) -> None:
        await greet(websocket)

    async def free(websocket: WebSocket) -> None:
        await greet(websocket)

    app.websocket("/plain")(greet)
    app.websocket("/own")(limiter.limit("9/hour")(own))
    app.websocket("/free")(limiter.exempt(free))

    def status(url: str, user: str) -> int:
        try:
            with connect(url.replace("http", "ws", 1), additional_headers={"x-user": user}, proxy=None):
                return 101
        except InvalidStatus as error:
            return error.response.status_code

    visits = [*[("plain", "ann")] * 2, *[("own", "ann")] * 2, ("free", "eve"), ("plain", "eve")]
    with serving_asgi(app, ws="websockets-sansio") as url:
        assert [status(f"{url}/{path}", user) for path, user in visits] == expected
