"""Tests blueprints, views and handlers that are specific to Flask."""

from __future__ import annotations

import functools
from pathlib import Path
from typing import Any

import flask
import pytest
from applications import serving_wsgi
from flask.views import MethodView
from sites import connected, isolated, send, statuses

from tollgate import Client
from tollgate.flask import RateLimit


def ok() -> str:
    return "ok"


def test_inner_limits_replace_outer_ones(tmp_path: Path) -> None:
    (tmp_path / "a.css").touch()
    app, limiter = flask.Flask("site", "/static", tmp_path), RateLimit(**isolated(default_limits="1/hour"))
    outer, inner, free = (flask.Blueprint(name, __name__) for name in ("outer", "inner", "free"))
    limiter.limit("2/hour")(outer)
    limiter.exempt(free)

    class Items(MethodView):
        @limiter.limit("3/hour")
        async def get(self) -> str:
            return "ok"

    inner.add_url_rule("/inherited/", view_func=ok)
    inner.add_url_rule("/own", view_func=Items.as_view("own"))
    free.add_url_rule("/free", view_func=ok)
    for child in (inner, free):
        outer.register_blueprint(child)
    app.register_blueprint(outer)
    app.add_url_rule("/options", view_func=ok, methods=["OPTIONS"])
    limiter.init_app(app)

    expected = {
        "PREFLIGHT /inherited/": 4,
        "GET /inherited": 4,
        "GET /inherited/": 2,
        "HEAD /own": 3,
        "GET /free": 4,
        "GET /static/a.css": 4,
        "PREFLIGHT /options": 1,
    }
    with connected(serving_wsgi(app)) as http:
        assert {each: sum(status < 400 for status in statuses(http, *[each] * 4)) for each in expected} == expected


def test_limits_around_authentication_and_two_extensions_are_one_call(client: Client, endpoint: str) -> None:
    def authenticated(view: Any) -> Any:
        @functools.wraps(view)
        def wrapper() -> Any:
            flask.g.user = flask.request.headers.get("x-user") or flask.abort(401)
            return view()

        return wrapper

    client.put_limit(endpoint, prefix=endpoint, rate=10, per="1d")
    app = flask.Flask("site")
    limiter = RateLimit(app, **isolated(prefix=endpoint, application_limits="9/hour"))
    RateLimit(app, **isolated(prefix=endpoint, identify=lambda: "all", application_limits="4/hour"))
    app.add_url_rule("/x", "x", authenticated(limiter.limit("1/hour", identify=lambda: flask.g.user)(ok)))
    app.add_url_rule("/y", "y", ok)
    with connected(serving_wsgi(app)) as http:
        assert statuses(http, "GET /x user=a", "GET /x user=a", "GET /x user=b") == [200, 429, 200]
        assert statuses(http, "GET /y", "GET /x", "GET /x", "GET /y") == [200, 401, 429, 429]
    assert client.bucket(endpoint, prefix=endpoint).remaining == 6


@pytest.mark.parametrize(("handled", "body"), [(429, "custom"), (Exception, "Quota exceeded")])
def test_handlers_resets_and_the_switch(handled: Any, body: str) -> None:
    app = flask.Flask("site")
    limiter = RateLimit(app, **isolated(limits={"plain": "1/hour"}))
    app.register_error_handler(handled, lambda _: ("custom", 429))
    helper = limiter.limit("1/hour")(ok)
    app.add_url_rule("/x", "plain", ok)
    app.add_url_rule("/y", "decorated", limiter.limit("1/hour")(ok))
    app.add_url_rule("/helper", "helper", lambda: helper())
    app.add_url_rule("/login", "login", limiter.limit("1/hour")(lambda: str(limiter.reset_request())))

    with connected(serving_wsgi(app)) as http:
        assert statuses(http, "GET /login", "GET /login", "GET /helper", "GET /helper") == [200, 200, 200, 429]
        for route in ("GET /x", "GET /y"):
            assert statuses(http, route, f"{route} user=ben") == [200, 200]
            denied = send(http, route)
            assert (body in denied.text, "retry-after" in denied.headers) == (True, True)
            assert limiter.reset(route, "ann") == 1
            assert statuses(http, route, route, f"{route} user=ben") == [200, 429, 429]
        limiter.enabled = False
        assert statuses(http, "GET /x", "GET /y") == [200, 200]


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda app: RateLimit(app, limits={"/nowhere": 1}), "matches no route"),
        (lambda app: RateLimit(app).limit(1)(app.get("/")(lambda: "")), "below the route"),
        (lambda app: app.get("/")(RateLimit().limit(1)(ok)), "init_app"),
        (lambda app: app.get("/")(RateLimit(app).limit(lambda: "often")(ok)), "cannot parse"),
        (lambda app: app.get("/")(RateLimit(app).limit(1, cost=lambda: -1)(ok)), "cost"),
        (lambda app: RateLimit(app, identify=lambda _: dict.fromkeys("abcdefghijklmnop", 1)), "16 labels"),
    ],
)
def test_a_mistake_fails_every_request(mistake: Any, message: str) -> None:
    app = flask.Flask("site")
    app.testing = True
    mistake(app)
    for _ in range(2):
        with pytest.raises((ValueError, RuntimeError), match=message):
            app.test_client().get("/")
