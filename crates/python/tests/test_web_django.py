"""Tests routes, views and handlers that are specific to Django."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from applications import configure_django
from django.conf.urls.i18n import i18n_patterns
from django.http import HttpResponse
from django.urls import include, path, re_path
from django.utils.decorators import method_decorator
from django.views import View, static
from sites import django_site, isolated, send, statuses

from tollgate import Client
from tollgate.django import exempt, limit, reset, reset_request

MIDDLEWARE = "tollgate.django.RateLimitMiddleware"


def ok(*_: object, **__: object) -> Any:
    return HttpResponse("ok")


async def async_ok(*_: object) -> Any:
    return HttpResponse("ok")


def test_the_bucket_follows_the_pattern(tmp_path: Path) -> None:
    configure_django()
    (tmp_path / "a.css").touch()
    patterns = [
        path("api/", include(([re_path(r"^years/(?P<year>\d{4})/?$", ok), path("n", ok, name="named")], "api"))),
        path("free", exempt(ok)),
        path("plain", ok),
        path("reset", limit("1/hour")(lambda request: HttpResponse(reset_request(request)))),
        path("static/<path:path>", static.serve, {"document_root": tmp_path}),
        *i18n_patterns(path("login/", ok)),
    ]
    urls = {"urlpatterns": patterns, "handler429": lambda _, denial: HttpResponse("custom", status=denial.status)}
    limits = {"*": "2/hour", **dict.fromkeys(("POST /login", "/api/years/{year}", "api:named"), "1/hour")}
    middleware = ["django.middleware.locale.LocaleMiddleware", MIDDLEWARE]

    with django_site(urls, TOLLGATE=isolated(limits=limits), MIDDLEWARE=middleware) as http:
        for pair in (
            ("POST /en/login/", "POST /de/login/"),
            ("GET /api/years/2020", "GET /api/years/2021/"),
            ["GET /api/n"] * 2,
        ):
            assert [send(http, request).text for request in pair] == ["ok", "custom"]
        assert statuses(http, *["GET /free", "GET /static/a.css", "GET /reset"] * 3) == [200] * 9
        # A function view runs for every method.
        assert statuses(http, "PREFLIGHT /plain", "PURGE /plain", "GET /plain") == [200, 200, 429]
        assert reset("POST /login", "ann") == 1
        assert statuses(http, "POST /fr/login/") == [200]


@pytest.mark.parametrize("middleware", [[], [MIDDLEWARE]])
@pytest.mark.parametrize("handler", [ok, async_ok])
def test_class_based_views_are_one_call(client: Client, endpoint: str, middleware: list[str], handler: Any) -> None:
    client.put_limit(endpoint, prefix=endpoint, rate=10, per="1d")
    methods = {"get": handler, "post": method_decorator(limit("1/hour"))(handler), "put": limit("1/hour")(handler)}
    view = method_decorator(limit("3/hour"), name="dispatch")(type("Items", (View,), methods))
    urls = {"urlpatterns": [path("a", view.as_view()), path("b", view.as_view())]}

    with django_site(urls, TOLLGATE=isolated(prefix=endpoint), MIDDLEWARE=middleware) as http:
        assert statuses(http, "PREFLIGHT /a", "POST /a", "POST /b", "PUT /a", "PUT /a") == [200, 200, 429, 200, 429]
        assert send(http, "HEAD /b").headers["x-ratelimit-remaining"] == "0"
        assert statuses(http, "GET /a", "GET /a user=intruder") == [429, 403]
    assert client.bucket(endpoint, prefix=endpoint).remaining == 7


def test_an_unknown_route_fails_the_startup() -> None:
    site = django_site({"urlpatterns": [path("login", ok)]}, TOLLGATE={"limits": {"/logn": 1}})
    with pytest.raises(ValueError, match="matches no route"), site:
        pass


@pytest.mark.parametrize("is_async", [False, True])
def test_unknown_paths_count_as_unmatched(client: Client, endpoint: str, is_async: bool) -> None:
    client.put_limit(endpoint, prefix=endpoint, match={"key": "eve", "endpoint": "unmatched"}, rate=0)
    urls = {"urlpatterns": [path("list/", ok), path("gone", lambda _: HttpResponse(status=404))]}
    settings: Any = {
        "TOLLGATE": isolated(prefix=endpoint, default_limits="2/hour", excluded=["/skipped"]),
        "MIDDLEWARE": ["django.middleware.common.CommonMiddleware", MIDDLEWARE],
    }
    with django_site(urls, is_async=is_async, **settings) as http:
        assert statuses(http, "GET /list", "GET /gone", "GET /skipped", "PREFLIGHT /a") == [301, 404, 404, 404]
        assert statuses(http, "GET /a", "GET /b", "GET /c", "GET /a user=eve") == [404, 404, 429, 429]
