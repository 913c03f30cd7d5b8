"""Tests the validation of middleware options, client addresses, and plain WSGI."""

from __future__ import annotations

from typing import Any

import pytest
from applications import passes, serving_asgi, serving_wsgi, wsgi_ok
from processes import PATIENCE
from sites import connected, statuses
from test_package import PAGES, examples

from tollgate import Client
from tollgate.web import Limit, client_address
from tollgate.wsgi import RateLimitMiddleware


async def coroutine_function(_: object) -> None: ...


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"limits": {"*": {"rate": 5, "per": "fortnight"}}}, "per"),
        ({"limits": {"*": None}}, "None"),
        ({"limits": {"PSOT /shop": 1}}, "unknown HTTP method"),
        ({"limits": {"/shop/*": 1}}, "matches no route"),
        ({"limits": {"/shop": 1, "shop": 2}}, "same requests"),
        ({"limits": "5/minute"}, "default_limits"),
        ({"default_limit": 1}, "default_limit"),
        ({"prefix": "not a prefix"}, "prefix"),
        ({"fallback": "open"}, "fallback"),
        ({"enabled": None}, "enabled"),
        ({"shadow": "false"}, "shadow"),
        ({"identify": "user"}, "identify"),
        ({"identify": coroutine_function}, "async"),
    ],
)
def test_an_invalid_option_fails_at_startup(options: dict[str, Any], message: str) -> None:
    with pytest.raises((TypeError, ValueError), match=message):
        RateLimitMiddleware(wsgi_ok, endpoint="shop", **options)


@pytest.mark.parametrize(
    "options",
    [{"cost": -1}, {"cost": 0.5}, {"methods": []}, {"methods": ["PSOT"]}, {"scope": ""}, {"exempt_when": True}],
)
def test_an_invalid_limit_option_is_named(options: dict[str, Any]) -> None:
    with pytest.raises((TypeError, ValueError), match=next(iter(options))):
        Limit("5/minute", **options)


@pytest.mark.parametrize(
    ("peer", "forwarded", "trusted", "expected"),
    [
        ("192.0.2.1", "192.0.2.9", [], "192.0.2.1"),
        ("192.0.2.1", "192.0.2.9", ["10.0.0.0/8"], "192.0.2.1"),
        ("10.0.0.1", "192.0.2.9, 192.0.2.1:443, 10.0.0.2", ["10.0.0.0/8"], "192.0.2.1"),
        ("::ffff:10.0.0.1", "[2001:DB8::01]:443", ["10.0.0.1"], "2001:db8::1"),
        ("10.0.0.1", "192.0.2.9, nonsense", ["10.0.0.0/8"], "10.0.0.1"),
        ("", "192.0.2.9, 192.0.2.1", 1, "192.0.2.1"),
        ("", "", [], "unknown"),
    ],
)
def test_only_trusted_proxies_name_the_client(peer: str, forwarded: str, trusted: Any, expected: str) -> None:
    headers = [(b"x-forwarded-for", entry.encode()) for entry in forwarded.split(",")]
    assert client_address({"type": "http", "client": (peer, 1), "headers": headers}, trusted) == expected
    assert client_address({"REMOTE_ADDR": peer, "HTTP_X_FORWARDED_FOR": forwarded}, trusted) == expected


def test_by_selects_among_the_labels(client: Client, endpoint: str) -> None:
    rate = {"rate": 1, "per": "1h", "by": ["ip/64"]}
    app = RateLimitMiddleware(
        wsgi_ok, lambda environ: {"ip": environ["PATH_INFO"][1:]}, endpoint=endpoint, default_limits=rate, client=client
    )
    assert [passes(app, f"/2001:db8:{rest}") for rest in (":1", ":2", "1::1")] == [True, False, True]


def test_a_cost_above_the_capacity_is_not_left_to_the_fallback(
    client: Client, endpoint: str, caplog: pytest.LogCaptureFixture
) -> None:
    rate = {"rate": 3, "per": "1h", "on_unavailable": "allow"}
    app = RateLimitMiddleware(wsgi_ok, endpoint=endpoint, default_limits=rate, cost=4, client=client)
    assert not any(passes(app) for _ in range(20))
    assert "fallback" not in caplog.text


def test_nested_wsgi_middlewares_are_one_call(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, rate=10, per="1d")
    app: Any = wsgi_ok
    rates: list[Any] = ["2/hour", "9/hour", {"algorithm": "concurrency", "burst_limit": 1}]
    for rate in rates:
        app = RateLimitMiddleware(
            app, endpoint="shop", default_limits=rate, prefix=endpoint, timeout=PATIENCE, exempt_preflights=True
        )
    with connected(serving_wsgi(app)) as http:
        assert statuses(http, "PREFLIGHT /", "GET /", "POST /", "GET /") == [200, 200, 200, 429]
    assert client.bucket(endpoint, prefix=endpoint).remaining == 8


def limits_search(example: str) -> bool:
    # The Flask-Limiter example checks its own responses, and some FastAPI examples have other routes.
    is_other = "flask_limiter" in example or ("FastAPI" in example and "/search" not in example)
    return "app = " in example and not is_other


@pytest.mark.usefixtures("tollgate_clock")
@pytest.mark.parametrize(
    "example",
    [each for page in PAGES for each in examples(page) if limits_search(each)],
    ids=lambda text: text.split()[1],
)
def test_the_documented_applications_limit(example: str) -> None:
    module: dict[str, Any] = {"__name__": __name__}
    exec(example, module)
    with connected((serving_asgi if "FastAPI" in example else serving_wsgi)(module["app"])) as http:
        assert statuses(http, *["GET /search"] * 6) == [200] * 5 + [429]


def test_an_option_that_the_client_replaces_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    client = Client("http://127.0.0.1:1", fallback="allow")
    RateLimitMiddleware(wsgi_ok, endpoint="e", client=client)
    assert not caplog.records

    RateLimitMiddleware(wsgi_ok, endpoint="e", client=client, fallback="deny", timeout=0.2)
    assert [record.args for record in caplog.records] == [("timeout",), ("fallback",)]
