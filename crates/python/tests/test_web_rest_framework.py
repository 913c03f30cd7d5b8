"""Tests the Django middleware and decorators with Django REST framework."""

from __future__ import annotations

import importlib
from collections.abc import Iterator
from typing import Any

import pytest
from applications import configure_django
from django.http import HttpResponse
from django.test.utils import override_settings
from django.urls import include, path
from sites import django_site, isolated, send, statuses

from tollgate import Client
from tollgate.django import exempt, limit, reset


@pytest.fixture(scope="module")
def drf() -> Iterator[Any]:
    """The framework, which reads the settings when it is imported."""
    configure_django()
    with override_settings(REST_FRAMEWORK={"DEFAULT_AUTHENTICATION_CLASSES": [], "UNAUTHENTICATED_USER": None}):
        for module in ("decorators", "routers", "viewsets"):
            importlib.import_module(f"rest_framework.{module}")
        yield importlib.import_module("rest_framework")


def ok(*_: object, **__: object) -> Any:
    return HttpResponse("ok")


def test_limits_below_api_view_charge_a_configured_limit_once(drf: Any, client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, rate=10, per="1d")
    view = drf.decorators.api_view(["GET", "POST"])(limit("9/hour")(limit("2/hour")(ok)))
    options = isolated(prefix=endpoint, default_limits="1/hour")
    with django_site({"urlpatterns": [path("a", view), path("b", view)]}, TOLLGATE=options) as http:
        assert statuses(http, "GET /a", "POST /a", "GET /b") == [200, 200, 429]
    assert client.bucket(endpoint, prefix=endpoint).remaining == 8


def test_the_middleware_denies_before_authentication(drf: Any) -> None:
    attempts: list[object] = []

    class Authentication:
        authenticate = attempts.append

    view = drf.decorators.api_view()(drf.decorators.authentication_classes([Authentication])(limit("9/hour")(ok)))
    with django_site({"urlpatterns": [path("a", view)]}, TOLLGATE=isolated(application_limits="1/hour")) as http:
        assert statuses(http, "GET /a", "GET /a") == [200, 429]
    assert len(attempts) == 1


def test_exempt_works_on_either_side_of_api_view(drf: Any) -> None:
    api = drf.decorators.api_view()
    patterns = [path("a", api(exempt(ok))), path("b", exempt(api(ok))), path("c", api(ok))]
    with django_site({"urlpatterns": patterns}, TOLLGATE=isolated(default_limits="1/hour")) as http:
        assert statuses(http, *["GET /a", "GET /b", "GET /c"] * 2) == [200] * 5 + [429]


@pytest.mark.parametrize("use_regex_path", [True, False])
def test_a_format_suffix_shares_the_buckets_of_its_route(drf: Any, use_regex_path: bool) -> None:
    router = drf.routers.DefaultRouter(use_regex_path=use_regex_path)
    router.register("k", type("Items", (drf.viewsets.ViewSet,), {"list": ok, "retrieve": ok}), "k")
    plain = drf.urlpatterns.format_suffix_patterns([path("a/", ok), path("b/", ok)], allowed=["json", "csv"])
    urls = {"urlpatterns": [path("v1/", include(router.urls)), *plain]}

    with django_site(urls, TOLLGATE=isolated(default_limits="1/hour", limits={"/v1/k/": "2/hour"})) as http:
        assert statuses(http, "GET /v1/k/", "GET /v1/k.json", "GET /v1/k.json/", "GET /v1/k/") == [200, 200, 429, 429]
        assert statuses(http, "GET /v1/k/1/", "GET /v1/k/2.json") == [200, 429]
        assert statuses(http, "GET /a/", "GET /a.csv", "GET /b.csv") == [200, 429, 200]
        assert reset("/v1/k/", "ann") == 1
        assert statuses(http, "GET /v1/k.json") == [200]


@pytest.mark.parametrize("middleware", [[], ["tollgate.django.RateLimitMiddleware"]])
def test_an_api_exception_from_identify_keeps_its_status(drf: Any, middleware: list[str]) -> None:
    def identify(request: Any) -> str:
        raise drf.exceptions.Throttled(7) if request.GET else drf.exceptions.NotAuthenticated("no token")

    api, limited = drf.decorators.api_view(), limit("9/hour")
    urls = {"urlpatterns": [path("a", limited(api(ok))), path("b", api(limited(ok)))]}
    with django_site(urls, TOLLGATE=isolated(identify=identify), MIDDLEWARE=middleware) as http:
        response = send(http, "GET /a")
        assert (response.status_code, response.json()) == (401, {"detail": "no token"})
        response = send(http, "GET /b?slow")
        assert (response.status_code, response.headers["retry-after"]) == (429, "7")
