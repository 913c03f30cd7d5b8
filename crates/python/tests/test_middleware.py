"""Tests each framework's middleware in a running application."""

from __future__ import annotations

import itertools
import logging
from typing import Any

import applications
import httpx
import pytest
from applications import Serve
from processes import PATIENCE, outage

from tollgate import Client
from tollgate.fastapi import limit
from tollgate.models import AcquireRequest
from tollgate.wsgi import RateLimitMiddleware

frameworks = pytest.mark.parametrize("serve", applications.ALL, ids=lambda serve: serve.__name__.strip("_"))
_prefixes = (f"shop-{number}" for number in itertools.count())


@pytest.fixture
def prefix(client: Client) -> str:
    """A namespace in which each user may see two users in an hour."""
    name = next(_prefixes)
    client.put_limit(
        name, prefix=name, match={"endpoint": "users/_number", "method": "GET"}, by=["user"], rate=2, per="1h"
    )
    return name


def get(url: str, path: str, user: str) -> httpx.Response:
    return httpx.get(f"{url}{path}", headers={"x-user": user}, trust_env=False)


@frameworks
def test_a_user_is_limited_by_the_template_of_the_route(serve: Serve, prefix: str) -> None:
    with serve(timeout=PATIENCE, prefix=prefix) as url:
        answers = [get(url, f"/users/{number}", "ann") for number in range(3)]
        assert [answer.status_code for answer in answers] == [200, 200, 429]
        assert get(url, "/users/1", "ben").status_code == 200
        assert answers[0].headers["ratelimit-policy"] == f'"{prefix}";q=2;w=3600'
        assert answers[0].headers["ratelimit"].startswith(f'"{prefix}";r=1;t=')

        denied = answers[-1]
        assert denied.headers["content-type"] == "application/problem+json"
        assert denied.headers["ratelimit"].startswith(f'"{prefix}";r=0;t=')
        assert 0 < int(denied.headers["retry-after"]) <= 3600
        assert denied.json()["status"] == 429
        assert denied.json()["violated-policies"] == [prefix]


@frameworks
def test_excluded_paths_and_some_callers_are_not_limited(serve: Serve, prefix: str) -> None:
    with serve(timeout=PATIENCE, prefix=prefix) as url:
        for path, user in (("/health", "ann"), ("/users/1", "nobody")):
            answers = [get(url, path, user) for _ in range(4)]
            assert [answer.status_code for answer in answers] == [200] * 4
            assert "ratelimit" not in answers[0].headers


@frameworks
def test_a_shadow_denies_nothing_and_says_what_it_would(serve: Serve, prefix: str) -> None:
    with serve(timeout=PATIENCE, prefix=prefix, shadow=True) as url:
        answers = [get(url, "/users/1", "ann") for _ in range(3)]
    assert [answer.status_code for answer in answers] == [200] * 3
    assert ";r=0;" in answers[-1].headers["ratelimit"]


@frameworks
@pytest.mark.parametrize("fallback", [None, "local", "allow", "deny"])
def test_a_failing_identify_denies_with_any_fallback_and_is_logged_once(
    serve: Serve, fallback: str, caplog: pytest.LogCaptureFixture
) -> None:
    with serve(fallback=fallback) as url:
        answers = [get(url, "/users/1", "error") for _ in range(3)]
    assert [answer.status_code for answer in answers] == [503] * 3
    assert [record.levelno for record in caplog.records if record.name == "tollgate"] == [logging.ERROR]
    assert "no such user" in caplog.text


@frameworks
@pytest.mark.parametrize(("fallback", "status"), [(None, 503), ("local", 200), ("allow", 200), ("deny", 503)])
def test_the_application_goes_on_while_tollgate_is_away(serve: Serve, fallback: str, status: int) -> None:
    with serve(**{**outage(), "fallback": fallback}) as url:
        answer = get(url, "/users/1", "ann")
    assert answer.status_code == status
    if status == 503:
        assert answer.headers["content-type"] == "application/problem+json"


@frameworks
def test_a_name_that_is_too_long_does_not_get_round_the_limit(serve: Serve, prefix: str) -> None:
    with serve(timeout=PATIENCE, prefix=prefix) as url:
        assert [get(url, "/users/1", "x" * 1000).status_code for _ in range(3)] == [200, 200, 429]


@frameworks
def test_limits_can_be_written_in_the_application(serve: Serve, endpoint: str) -> None:
    limits = {"GET users/_number": {"rate": 1, "per": "1h"}, "GET": 1000}
    with serve(timeout=PATIENCE, prefix=endpoint, limits=limits) as url:
        assert [get(url, "/users/1", user).status_code for user in ("ann", "ann", "ben")] == [200, 429, 200]


def test_a_limit_with_an_unknown_field_is_an_error_at_once() -> None:
    with pytest.raises(TypeError, match="requests_a_minute"):
        limit({"requests_a_minute": 60})


def test_a_rejected_call_is_denied_even_if_the_fallback_allows() -> None:
    def unauthorized(environ: Any, start_response: Any) -> list[bytes]:
        environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        start_response("401 Unauthorized", [("content-type", "application/problem+json")])
        return [b'{"type": "about:blank", "title": "Unauthorized", "status": 401, "detail": "expired token"}']

    with (
        applications.serving_wsgi(unauthorized) as node,
        applications.flask_(timeout=PATIENCE, fallback="allow", url=node) as url,
    ):
        response = get(url, "/users/1", "ann")
    assert (response.status_code, response.headers["retry-after"]) == (503, "1")


def test_integer_and_boolean_labels_are_their_json_text(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, match={"endpoint": endpoint, "paid": "true"}, by=["user", "paid"], rate=9, per="1d")
    labels: dict[str, Any] = {"user": 42, "paid": True}
    limited = RateLimitMiddleware(applications.wsgi_ok, lambda _: labels, endpoint=endpoint, client=client)
    assert applications.passes(limited)
    client.acquire(endpoint, labels=labels)
    client.acquire(endpoint, labels={"user": "42", "paid": "true"})
    client.acquire_many([AcquireRequest(endpoint, labels=labels)])
    client.acquire_batch(endpoint, count=1, labels=labels)
    assert client.bucket(endpoint, labels=labels).remaining == 4
