"""Lockouts in the web frameworks, `Limiter`, `memory://` and the local fallback."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import timedelta
from typing import Any

import httpx
import pytest
from applications import serving_asgi, serving_wsgi, wsgi_ok
from fastapi import Depends, FastAPI, HTTPException, Request, Response
from processes import PATIENCE, Node, free_port
from scene import ACQUIRE, DOWN, QUOTA, SETTLED, decided, impatient, state
from sites import OURS, Page, connected, header, isolated, send, statuses

from tollgate import Client, calls, wsgi
from tollgate._local_limits import LocalLimits
from tollgate._steps import DirectAttempt, Outcome, Send
from tollgate.fastapi import RateLimit, limit, reset, reset_request
from tollgate.limiter import Limiter
from tollgate.models import LimitDocument
from tollgate.testing import Clock
from tollgate.web import Limit

FAILURE = "POST /login status=401"
LOGINS = LimitDocument(algorithm="sliding_window", rate=1, per="10s", lockout=["1m", "1h"])


def has_failed(response: Any) -> bool:
    return bool(response.status_code == 401)


def hours_blocked(http: httpx.Client, request: str = "POST /login") -> int:
    denial = send(http, request)
    assert denial.status_code == 429
    return round(int(denial.headers["retry-after"]) / 3600)


@pytest.fixture(params=["node", "memory"])
def url(request: pytest.FixtureRequest, node: Node) -> str:
    return node.url if request.param == "node" else "memory://"


@pytest.mark.parametrize("site", OURS)
def test_the_first_denial_after_failed_logins_starts_the_block(site: Any, url: str) -> None:
    options = {"figures": "2/hour", "deduct_when": has_failed, "lockout": ["5h", "1d"]}
    with site([Page(["/login"], [options])], url=url) as http:
        assert statuses(http, *["POST /login"] * 3, FAILURE, "POST /login", FAILURE) == [200, 200, 200, 401, 200, 401]
        assert [hours_blocked(http), hours_blocked(http)] == [5, 5]
        assert statuses(http, "POST /login user=ben") == [200]


def test_dependencies_and_middleware_take_a_lockout() -> None:
    app = FastAPI()
    limiter = RateLimit(app, **isolated(limits={"POST /named": Limit("1/hour", lockout="2h")}))
    dependencies = {
        "/named": [],
        "/shared": [Depends(limiter.dependency(lambda: "1/hour", lockout=timedelta(hours=3)))],
        "/own": [Depends(limit("1/hour; 9/day", lockout="4 hours", **isolated()))],
        "/field": [Depends(limiter.dependency({"rate": "1/hour", "lockout": 5 * 3600}, lockout="9h"))],
    }
    for path, each in dependencies.items():
        app.add_api_route(path, lambda: "", methods=["POST"], dependencies=each)
    with connected(serving_asgi(app)) as http:
        assert statuses(http, *(f"POST {path}" for path in dependencies)) == [200] * 4
        assert [hours_blocked(http, f"POST {path}") for path in dependencies] == [2, 3, 4, 5]

    plain = wsgi.RateLimitMiddleware(
        wsgi_ok, endpoint="a", **isolated(identify=lambda _: "ann"), default_limits=Limit(1, lockout="6h")
    )
    with connected(serving_wsgi(plain)) as http:
        assert (statuses(http, "POST /login"), hours_blocked(http)) == ([200], 6)


def test_a_reset_lifts_the_block_and_a_successful_login_forgets_it(url: str) -> None:
    app = FastAPI()
    limiter = RateLimit(app, **isolated(url=url))

    @app.post("/login")
    @limiter.limit(
        "3/hour", cost=lambda request: int(header(request, "x-cost", "1")), deduct_when=has_failed, lockout=["1s", "9h"]
    )
    async def login(request: Request) -> Response:
        if header(request, "x-status"):
            return Response(status_code=401)
        await reset_request(request)
        return Response()

    @app.post("/support")
    async def support() -> int:
        return await reset(app, "POST /login", "ann")

    # A denial of the whole capacity starts a block that ends while the bucket still has a unit.
    costly = f"{FAILURE} cost=3"
    with connected(serving_asgi(app)) as http:
        for _ in range(2):
            assert (statuses(http, FAILURE), hours_blocked(http, costly)) == ([401], 1)
            time.sleep(1.1)
            assert statuses(http, "POST /login") == [200]

        assert (statuses(http, FAILURE), hours_blocked(http, costly)) == ([401], 1)
        time.sleep(1.1)
        assert [hours_blocked(http, costly), hours_blocked(http)] == [9, 9]
        assert statuses(http, "POST /support", "POST /login") == [200, 200]


def test_a_replaced_default_blocks_the_callers_that_fail_authentication(url: str) -> None:
    app = FastAPI()
    limiter = RateLimit(app, **isolated(url=url, default_limits=Limit("2/hour", lockout="5h")))

    def authenticate() -> None:
        raise HTTPException(401)

    app.post("/login", dependencies=[Depends(authenticate)])(limiter.limit("20/hour")(lambda: ""))
    with connected(serving_asgi(app)) as http:
        assert (statuses(http, FAILURE, FAILURE), hours_blocked(http)) == ([401, 401], 5)


@pytest.mark.parametrize("figures", ["5/minute", lambda: "5/minute"])
@pytest.mark.parametrize("lockout", ["31d", 0, "soon", ["1m"] * 9, [None], True, {"1m"}])
def test_an_invalid_lockout_fails_at_startup(figures: Any, lockout: Any) -> None:
    with pytest.raises(ValueError, match=r"^lockout: "):
        Limit(figures, lockout=lockout)


def test_a_lockout_needs_a_rate() -> None:
    with pytest.raises(ValueError, match="need a rate"):
        Limit(lockout="1m")


@pytest.mark.parametrize("is_outage", [False, True])
def test_a_limiter_takes_a_lockout(url: str, endpoint: str, is_outage: bool) -> None:
    outage = {"url": f"http://127.0.0.1:{free_port()}", "fallback": "local", "attempts": 1}
    where: dict[str, Any] = outage if is_outage else {"url": url}
    limiter = Limiter("1/hour", name=endpoint, lockout="5h", **where)
    assert limiter.try_acquire()
    assert round((limiter.try_acquire().retry_after_ms or 0) / 3_600_000) == 5
    limiter.close()


#: Seconds since the previous request, its cost, and the expected wait in seconds.
HISTORY = [
    *((0, 1, 0), (0, 0, 10), (10, 1, 0)),  # A peek starts no block.
    *((0, 1, 60), (20, 1, 40), (0, 0, 40), (40, 1, 0)),  # A denial does not prolong it.
    *((0, 1, 3600), (3600, 1, 0), (0, 1, 3600)),  # The last duration repeats.
    *((3600 + 86_399, 1, 0), (0, 1, 3600), (3600 + 86_400, 1, 0), (0, 1, 60)),  # A day later, it starts again.
]


def test_repeats_take_the_next_duration_in_memory_and_in_the_fallback(tollgate_clock: Clock) -> None:
    local, now = LocalLimits(), 0
    with Client(timeout=PATIENCE) as client:
        for seconds, cost, wait in HISTORY:
            tollgate_clock.advance(seconds)
            now += seconds
            request: dict[str, Any] = {"endpoint": "login", "cost": cost, "limit": LOGINS}
            for answer in (client.acquire(**request), local.acquire(request, now)):
                assert (answer.retry_after_ms, answer.remaining) == (wait * 1000, 0), now
                assert answer.limits[0].used == (None if cost else 1)

    local.reset(request)
    assert [local.acquire(request, now).retry_after_ms for _ in range(2)] == [0, 60_000]


@pytest.mark.usefixtures("sole_process")
def test_the_fallback_continues_the_blocks_of_the_cluster() -> None:
    scene = impatient().learn(replace(QUOTA, algorithm="sliding_window", lockout=["1h", "9h"]))
    scene.run(ACQUIRE, decided(state(0, 1_800_000, reset_after_ms=1_800_000)))
    for scene.now, expected in ((1799, 0), (1801, 10), (1801 + 8 * 3600, 0)):
        assert scene.admitted() == expected

    # The cluster has lifted the block.
    scene.now += 100
    scene.run(ACQUIRE, decided(state(9)))
    assert scene.admitted() == 9


def test_the_charge_after_an_outage_starts_no_block() -> None:
    scene, sent = impatient(), []

    def node(step: Send) -> Outcome:
        assert isinstance(step, DirectAttempt)
        sent.append((step.path, b"lockout" in step.content))
        return SETTLED if step.path == "/v1/settle" else decided(state(0), reservation="r")

    assert scene.run(calls.acquire("login", limit=LOGINS), DOWN)
    scene.now = 9
    scene.run(calls.acquire("login", limit=LOGINS), node)
    assert sent[:3] == [("/v1/reserve", False), ("/v1/settle", False), ("/v1/acquire", True)]
