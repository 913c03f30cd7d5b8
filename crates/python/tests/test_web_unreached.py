"""Tests that a default limit applies to a request that ends before the limit that replaces it."""

from __future__ import annotations

import asyncio
import functools
from typing import Annotated, Any, Callable

import flask
import flask_restful
import httpx
import pytest
from applications import serving_asgi, serving_wsgi
from django.http import HttpResponse
from django.urls import path
from django.views import View
from fastapi import APIRouter, Depends, FastAPI, HTTPException, Request, Response
from fastapi.routing import APIRoute
from flask.views import MethodView
from processes import PATIENCE, outage
from pydantic import AfterValidator
from sites import OURS, Page, connected, django_site, header, isolated, statuses, user
from test_web_layers import get
from test_web_rest_framework import drf, ok  # noqa: F401 - a fixture

import tollgate.django
import tollgate.flask
from tollgate import Client
from tollgate._gate import Gate
from tollgate._web.addresses import visitor_address
from tollgate.fastapi import RateLimit, reset
from tollgate.web import ClientAddress, Limit

#: Records a login attempt, and returns True if it fails.
Fails = Callable[[Any], bool]


def guard(fails: Fails, rejection: Callable[[], Any]) -> Callable[[Any], Any]:
    def decorate(view: Any) -> Any:
        @functools.wraps(view)
        def guarded(*args: Any) -> Any:
            return rejection() if fails(args[0] if args else None) else view(*args)

        return guarded

    return decorate


def fastapi_dependency(fails: Fails, options: Any) -> Any:
    def authenticate(request: Request) -> None:
        if fails(request):
            raise HTTPException(401)

    app = FastAPI()
    app.get("/x", dependencies=[Depends(authenticate)])(RateLimit(app, **options).limit("5/hour")(lambda: ""))
    return connected(serving_asgi(app))


def fastapi_middleware(fails: Fails, options: Any) -> Any:
    app = FastAPI()

    @app.middleware("http")
    async def authenticate(request: Request, call_next: Any) -> Any:
        return Response(status_code=401) if fails(request) else await call_next(request)

    app.get("/x")(RateLimit(app, **options).limit("5/hour")(lambda: ""))
    return connected(serving_asgi(app))


def fastapi_route_class(fails: Fails, options: Any) -> Any:
    class Authenticating(APIRoute):
        def get_route_handler(self) -> Any:
            handler = super().get_route_handler()

            async def authenticate(request: Request) -> Response:
                return Response(status_code=401) if fails(request) else await handler(request)

            return authenticate

    app, router = FastAPI(), APIRouter(route_class=Authenticating)
    router.get("/x")(RateLimit(app, **options).limit("5/hour")(lambda: ""))
    app.include_router(router)
    return connected(serving_asgi(app))


def flask_site(style: str, fails: Fails, options: Any) -> Any:
    guarded = guard(fails, lambda: flask.abort(401))

    class Authenticating(flask.Flask):
        def dispatch_request(self, *args: Any) -> Any:
            return flask.abort(401) if fails(None) else super().dispatch_request(*args)

    app = (Authenticating if style == "subclass" else flask.Flask)("site")
    limiter = tollgate.flask.RateLimit(app, **options)
    limited = limiter.limit("5/hour")
    if style == "subclass":
        app.get("/x")(limited(lambda: ""))
    elif style == "identify":
        app.get("/x")(limiter.limit("5/hour", identify=guarded(lambda _: "ann"))(lambda: ""))
    elif style == "decorator":
        app.get("/x")(guarded(limited(lambda: "")))
    elif style == "hook":
        app.before_request(guarded(lambda: None))
        app.get("/x")(limited(lambda: ""))
    elif style == "class":
        view: Any = type("Login", (MethodView,), {"decorators": [guarded], "get": limited(lambda _: "")})
        app.add_url_rule("/x", view_func=view.as_view("login"))
    else:
        members = {"method_decorators": [limited, guarded], "get": lambda _: ""}
        flask_restful.Api(app).add_resource(type("Login", (flask_restful.Resource,), members), "/x")
    return connected(serving_wsgi(app))


def django_views(style: str, fails: Fails, options: Any) -> Any:
    limited, guarded = tollgate.django.limit("5/hour"), guard(fails, lambda: HttpResponse(status=401))
    login: Any = type("Login", (View,), {"get": limited(lambda *_: ok())})
    view = guarded(login.as_view() if style == "class" else limited(lambda _: ok()))
    return django_site({"urlpatterns": [path("x", view)]}, TOLLGATE=options, is_async=style == "asgi")


SITES: dict[str, Any] = {
    "fastapi-dependency": fastapi_dependency,
    "fastapi-middleware": fastapi_middleware,
    "fastapi-route-class": fastapi_route_class,
    **{f"flask-{each}": functools.partial(flask_site, each) for each in ("subclass", "identify")},
    **{f"flask-{each}": functools.partial(flask_site, each) for each in ("decorator", "hook", "class", "restful")},
    **{f"django-{each}": functools.partial(django_views, each) for each in ("decorator", "class", "asgi")},
}


def check_login(site: Any, **options: Any) -> None:
    attempts = []

    def fails(request: Any) -> bool:
        attempts.append(header(request, "x-user"))
        return not header(request, "x-password")

    with site(fails, isolated(default_limits="3/hour", **options)) as http:
        assert statuses(http, *["GET /x user=eve"] * 5) == [401] * 3 + [429] * 2
        assert statuses(http, *["GET /x user=ann password=1"] * 6) == [200] * 5 + [429]
        assert statuses(http, *["GET /x user=ann"] * 4) == [401] * 3 + [429]
    assert attempts.count("eve") == 3


@pytest.mark.parametrize("name", SITES)
def test_the_default_counts_only_failed_logins(name: str) -> None:
    check_login(SITES[name])


@pytest.mark.parametrize("is_outage", [True, False])
def test_it_does_so_without_a_server(is_outage: bool) -> None:
    check_login(fastapi_dependency, **(outage() if is_outage else {"url": "memory://"}))


def test_it_covers_the_authentication_of_rest_framework(drf: Any) -> None:  # noqa: F811
    def site(fails: Fails, options: Any) -> Any:
        class Authentication:
            def authenticate(self, request: Any) -> None:
                if fails(request):
                    raise drf.exceptions.AuthenticationFailed

            def authenticate_header(self, _: object) -> str:
                return "Basic"

        limited = tollgate.django.limit("5/hour")(lambda _: ok())
        view = drf.decorators.api_view()(drf.decorators.authentication_classes([Authentication])(limited))
        return django_site({"urlpatterns": [path("x", view)]}, TOLLGATE=options)

    check_login(site)


def overlapping(count: int, **options: Any) -> FastAPI:
    """An application whose first `count` requests are all in authentication at the same time."""
    arrived: list[asyncio.Event] = []

    async def authenticate(request: Request) -> None:
        arrived.append(asyncio.Event())
        for each in arrived if len(arrived) >= count else ():
            each.set()
        await asyncio.wait_for(arrived[-1].wait(), PATIENCE)
        if not request.url.query:
            raise HTTPException(401)

    app = FastAPI()
    app.get("/x", dependencies=[Depends(authenticate)])(RateLimit(app, **isolated(**options)).limit(999)(lambda: ""))
    return app


@pytest.mark.parametrize("default", ["1/hour", 0, {"algorithm": "concurrency", "burst_limit": 1}])
def test_valid_requests_do_not_compete_for_the_default(default: Any) -> None:
    assert get(overlapping(10, default_limits=default), ["/x?password"] * 10, is_concurrent=True) == [200] * 10


@pytest.mark.parametrize("where", ["node", "memory", "outage"])
@pytest.mark.parametrize(("count", "hours"), [(10, 4.5), (30, 10.5)])
def test_concurrent_failures_are_paid_back_up_to_max_debt(where: str, count: int, hours: float) -> None:
    options = outage() if where == "outage" else {"url": "memory://" if where == "memory" else None}
    app = overlapping(count, default_limits="2/hour", **options)
    assert get(app, ["/x"] * count, is_concurrent=True) == [401] * count

    async def again() -> httpx.Response:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://127.0.0.1") as http:
            return await http.get("/x?password")

    assert int(asyncio.run(again()).headers["retry-after"]) == pytest.approx(hours * 3600, abs=600)


def test_it_covers_validators() -> None:
    app, attempts = FastAPI(), []

    def check(password: str) -> str:
        attempts.append(password)
        if password != "right":
            raise HTTPException(401)
        return password

    def login(password: str) -> None: ...

    login.__annotations__["password"] = Annotated[str, AfterValidator(check)]
    app.get("/x")(RateLimit(app, **isolated(default_limits="3/hour")).limit("2/hour")(login))
    assert get(app, ["/x?password=wrong"] * 4 + ["/x?password=right"]) == [401] * 3 + [429] * 2
    assert len(attempts) == 3


def unauthenticated(request: Any) -> Any:
    return request.state.plan


@pytest.mark.parametrize("name", ["fastapi-dependency", "flask-hook", "django-decorator"])
@pytest.mark.parametrize(
    ("default", "failures"),
    [
        (unauthenticated, [401] * 5 + [429]),
        (Limit("1/hour", cost=unauthenticated), [401, 429, 429]),
        (Limit("1/hour", exempt_when=unauthenticated), [401, 429, 429]),
        (Limit("2/hour", identify=unauthenticated), [401, 401, 429]),
        (Limit("2/hour", identify=lambda: None), [401] * 3),
        (Limit("1/hour", cost=2), [401, 429, 429]),
        (Limit("1/hour", deduct_when=lambda response: response.status_code != 401), [401] * 3),
        ({"algorithm": "fixed_window", "rate": 2, "per": "1d"}, [401, 401, 429]),
    ],
)
def test_no_option_of_the_default_affects_valid_requests(name: str, default: Any, failures: list[int]) -> None:
    options = isolated(default_limits=default)
    with SITES[name](lambda request: not header(request, "x-password"), options) as http:
        assert statuses(http, *["GET /x password=1"] * 3, *["GET /x"] * len(failures)) == [200] * 3 + failures


@pytest.mark.parametrize("name", ["fastapi-dependency", "flask-hook", "django-decorator"])
@pytest.mark.parametrize("rate", ["1/hour", {"rate": 1, "per": "1h", "by": ["user"]}])
def test_an_unidentified_failure_locks_out_only_its_address(name: str, rate: Any) -> None:
    options = isolated(default_limits=Limit(rate, identify=unauthenticated))
    with SITES[name](lambda request: not header(request, "x-password"), options) as http:
        chains = ["203.0.113.1", "192.0.2.9,203.0.113.1", "203.0.113.2", "2001:db8::1", "2001:db8::2"]
        assert statuses(http, *(f"GET /x forwarded-for={chain}" for chain in chains)) == [401, 429, 401, 401, 429]
        assert statuses(http, "GET /x password=1 forwarded-for=203.0.113.3") == [200]


@pytest.mark.parametrize(
    ("identify", "peer", "expected"),
    [
        (user, "10.0.0.1", "192.0.2.9"),
        (user, "", "192.0.2.9"),
        (user, "203.0.113.1", "203.0.113.1"),
        (ClientAddress(["203.0.113.0/24"]), "203.0.113.1", "192.0.2.9"),
        (ClientAddress(), "10.0.0.1", "10.0.0.1"),
    ],
)
def test_only_a_proxy_can_name_an_unidentified_visitor(identify: Any, peer: str, expected: str) -> None:
    assert visitor_address(identify, {"REMOTE_ADDR": peer, "HTTP_X_FORWARDED_FOR": "192.0.2.9"}) == {"ip": expected}


def test_only_the_most_specific_default_counts() -> None:
    with fastapi_dependency(lambda _: True, isolated(limits={"*": "1/hour", "GET": "2/hour"})) as http:
        assert statuses(http, *["GET /x"] * 3) == [401, 401, 429]


def test_a_default_with_a_scope_is_replaced() -> None:
    app = FastAPI()
    limiter = RateLimit(app, **isolated(default_limits=Limit("2/hour", scope="all")))
    app.get("/d")(lambda: "")
    app.get("/x", dependencies=[Depends(lambda: None)])(limiter.limit("9/hour")(lambda: ""))
    assert get(app, ["/d"] * 3 + ["/x"] * 3) == [200, 200, 429, 200, 200, 200]


@pytest.mark.parametrize("site", OURS)
def test_a_limit_that_runs_first_needs_one_call(site: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    paths, send = [], Gate.send

    async def record(gate: Gate, call: Any) -> Any:
        paths.append(call.path)
        return await send(gate, call)

    monkeypatch.setattr(Gate, "send", record)
    with site([Page(["/x"], ["5/hour"])], default_limits="1/hour") as http:
        assert statuses(http, "GET /x") == [200]
    assert paths == ["/v1/acquire"]


@pytest.mark.parametrize("scope", [None, "all"])
def test_a_reset_allows_further_attempts(scope: Any) -> None:
    def reject() -> None:
        raise HTTPException(401)

    app = FastAPI()
    limiter = RateLimit(app, **isolated(default_limits=Limit("1/hour", scope=scope)))
    app.get("/x", dependencies=[Depends(reject)])(limiter.limit("5/hour")(lambda: ""))
    assert get(app, ["/x"] * 2) == [401, 429]
    asyncio.run(reset(app, "GET /x", "ann"))
    assert get(app, ["/x"] * 2) == [401, 429]


def test_invalid_requests_count_toward_the_default_and_configured_limits_once(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, rate=100, per="100d")
    app = FastAPI()

    @app.get("/x")
    @RateLimit(app, **isolated(prefix=endpoint, default_limits="2/hour")).limit("9/hour")
    def typed(number: int) -> int:
        return number

    assert get(app, ["/x"] * 3 + ["/x?number=1"]) == [422, 422, 429, 429]
    assert client.bucket(endpoint, prefix=endpoint).remaining == 98


@pytest.mark.parametrize("is_by_method", [False, True])
def test_method_decorators_replace_the_default(is_by_method: bool) -> None:
    app = flask.Flask("site")
    limiter, api = tollgate.flask.RateLimit(app, **isolated(default_limits="1/hour")), flask_restful.Api(app)
    for name, decorator in (("limited", limiter.limit("3/hour")), ("exempt", limiter.exempt)):
        decorators = {"get": [decorator]} if is_by_method else [decorator]
        members = {"method_decorators": decorators, "get": lambda _: "", "post": lambda _: ""}
        api.add_resource(type(name, (flask_restful.Resource,), members), f"/{name}")
    with connected(serving_wsgi(app)) as http:
        assert statuses(http, *["GET /limited"] * 4) == [200, 200, 200, 429]
        assert statuses(http, *["GET /exempt"] * 4) == [200] * 4
        assert statuses(http, *["POST /limited"] * 2) == [200 if is_by_method else 429, 429]
        assert limiter.reset("GET /limited", "ann") == 1
        assert statuses(http, "GET /limited") == [200]
