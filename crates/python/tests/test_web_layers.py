"""Tests that an inner or more specific limit never turns an outer one off."""

from __future__ import annotations

import asyncio
import functools
from typing import Any

import httpx
import pytest
from fastapi import Depends, FastAPI, HTTPException, Request, Response
from sites import OURS, Page, header, isolated, statuses

from tollgate import Client
from tollgate._local_limits import LocalLimits
from tollgate.asgi import RateLimitMiddleware
from tollgate.fastapi import RateLimit, limit
from tollgate.models import LimitDocument
from tollgate.web import Limit

SHADOW = {"rate": 1, "per": "1h", "shadow": True}


def get(app: FastAPI, paths: list[str], *, is_concurrent: bool = False) -> list[int]:
    async def run() -> list[int]:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://127.0.0.1") as http:
            sent = map(http.get, paths)
            responses = await asyncio.gather(*sent) if is_concurrent else [await each for each in sent]
        return [response.status_code for response in responses]

    return asyncio.run(run())


@pytest.mark.parametrize("is_configured", [False, True])
def test_outer_limits_protect_slow_authentication(client: Client, endpoint: str, *, is_configured: bool) -> None:
    attempts = []

    async def reject() -> None:
        attempts.append(1)
        await asyncio.sleep(0.1)
        raise HTTPException(401)

    client.put_limit(endpoint, prefix=endpoint, rate=2 if is_configured else 99, per="1d")
    app = FastAPI()
    limiter = RateLimit(app, **isolated(prefix=endpoint, default_limits="99/hour" if is_configured else "2/hour"))
    app.get("/x", dependencies=[Depends(reject), Depends(limiter.dependency(100))])(lambda: "")
    assert sorted(get(app, ["/x"] * 20, is_concurrent=True)) == [401] * 2 + [429] * 18
    assert len(attempts) == 2


@pytest.mark.parametrize("url", [None, "memory://"])
@pytest.mark.parametrize(
    ("inner", "expected"),
    [
        ({"figures": "9/hour"}, [200, 200, 200, 429, 429]),
        ({"figures": "9/hour", "identify": lambda request: dict(request.query_params)}, [200, 429, 200, 200, 429]),
        ({"figures": "1/hour", "identify": lambda request: request.url.query}, [200, 429, 200, 200, 429]),
        ({"cost": 3}, [200, 429, 429, 429, 429]),
    ],
)
def test_held_limits_are_charged_once_or_refunded(endpoint: str, url: Any, inner: Any, expected: list[int]) -> None:
    app, options = FastAPI(), isolated(url=url, prefix=endpoint, default_limits="3/hour")
    with Client(url, timeout=options["timeout"]) as client:
        client.put_limit(endpoint, prefix=endpoint, rate=3, per="1d")
        client.put_limit(f"{endpoint}-team", prefix=endpoint, rate=1, per="1d", by=["team"], match={"team": "*"})
        dependency = RateLimit(app, **options).dependency(**inner)
        app.get("/x", dependencies=[Depends(lambda: None), Depends(dependency)])(lambda: "")
        assert get(app, [f"/x?team={team}" for team in "aabcd"]) == expected
        assert not client.acquire("x", prefix=endpoint)


def test_the_fallback_skips_request_limits_for_an_inner_layer() -> None:
    limits = LocalLimits()
    limits.learn([LimitDocument(name="all", rate=1, per="1h")])
    assert limits.acquire({"endpoint": "x"}, 0)
    assert limits.acquire({"endpoint": "x", "cost": 0, "costs": {"layer.1": 1}}, 0)
    assert not limits.acquire({"endpoint": "x", "cost": 0, "costs": {"tokens": 1}}, 0)


@pytest.mark.parametrize("site", OURS)
def test_a_limit_that_enforces_nothing_keeps_the_default(site: Any) -> None:
    keyed = {"figures": "3/hour", "identify": lambda request: header(request, "x-key") or None}
    decorated = {"/shadow": {"figures": SHADOW}, "/dynamic": {"figures": lambda: SHADOW}, "/keyed": keyed}
    limits = {"/cost": Limit(cost=2), "/post": Limit("1/hour", methods=["POST"]), "/both": "1/hour"}
    pages = [*(Page([path], [each]) for path, each in decorated.items()), *(Page([path]) for path in limits)]
    with site(pages, default_limits="2/hour", limits={**limits, "GET /both": SHADOW}) as http:
        for path in (*decorated, "/post"):
            assert statuses(http, *[f"GET {path}"] * 3) == [200, 200, 429], path
        assert statuses(http, "GET /cost", "GET /cost", "GET /both", "POST /both") == [200, 429, 200, 429]
        assert statuses(http, *["GET /keyed key=a"] * 4) == [200, 200, 200, 429]


@pytest.mark.parametrize("key", ["s", "GET /s", "shop"])
def test_the_key_of_a_mount_covers_its_routes(key: str) -> None:
    app, mounted = FastAPI(), FastAPI()
    for path in ("/", "/x", "/own"):
        mounted.get(path)(lambda: "")
    app.mount("/s", mounted, name="shop")
    RateLimit(app, **isolated(limits={key: "2/hour", "/s/own": "1/hour"}))
    assert get(app, ["/s/", "/s/x", "/s/x", "/s/own", "/s/own"]) == [200, 200, 429, 200, 429]


@pytest.mark.parametrize("is_between_routes", [False, True])
def test_a_route_below_a_limit_is_rejected(*, is_between_routes: bool) -> None:
    app, limited = FastAPI(), RateLimit(**isolated()).limit(1)
    handler = app.get("/x")(lambda: "")
    if is_between_routes:
        app.get("/y")(limited(handler))
    else:
        limited(functools.wraps(handler)(lambda: ""))
    with pytest.raises(ValueError, match="below the route"):
        get(app, ["/x"])


@pytest.mark.parametrize(("key", "name"), [("get", "x"), ("get,post", "x"), ("post", "post")])
def test_a_lowercase_method_is_a_key_with_custom_endpoints(key: str, name: str) -> None:
    app, options = FastAPI(), isolated(identify=lambda _: "ann", limits={key: "1/hour"})
    app.add_middleware(RateLimitMiddleware, endpoint=lambda _: name, **options)
    app.get("/x")(lambda: "")
    assert get(app, ["/x"] * 2) == [200, 429]


def test_a_dependency_charges_each_time_it_is_awaited() -> None:
    app, check = FastAPI(), limit("4/hour", **isolated())

    @app.get("/x")
    async def twice(request: Request, response: Response) -> None:
        await check(request, response)
        await check(request, response)

    assert get(app, ["/x"] * 3) == [200, 200, 429]
