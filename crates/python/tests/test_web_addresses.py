"""Tests that the addresses of one IPv6 network share the buckets of the limits in code."""

from __future__ import annotations

import asyncio
from typing import Any

import flask
import httpx
import pytest
from fastapi import FastAPI
from processes import PATIENCE

import tollgate.flask
from tollgate import Client
from tollgate.fastapi import RateLimit, reset
from tollgate.web import ClientAddress, client_address


def limited(prefix: str, figures: Any = "2/hour", **options: Any) -> FastAPI:
    app = FastAPI()
    app.get("/x")(RateLimit(app, prefix=prefix, timeout=PATIENCE, **options).limit(figures)(lambda: ""))
    return app


def visits(app: FastAPI, *addresses: str) -> list[int]:
    """Calls the application in this process, as if from each address."""

    async def visit(address: str) -> int:
        transport = httpx.ASGITransport(app, client=(address, 1))
        async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as http:
            return (await http.get("/x")).status_code

    return [asyncio.run(visit(address)) for address in addresses]


@pytest.mark.parametrize(
    "options",
    [{}, {"identify": ClientAddress(["10.0.0.0/8"])}, {"identify": lambda each: {"ip": client_address(each), "a": 1}}],
)
def test_a_network_of_64_bits_has_one_bucket(endpoint: str, options: dict[str, Any]) -> None:
    addresses = ["2001:db8::1", "2001:db8::2", "2001:db8:0:0:8000::3", "2001:db8:0:1::1"]
    assert visits(limited(endpoint, **options), *addresses) == [200, 200, 429, 200]


def test_each_ipv4_address_has_its_own_bucket_however_it_is_written(endpoint: str) -> None:
    addresses = ["::ffff:192.0.2.1", "192.0.2.1", "::ffff:192.0.2.1", "::ffff:192.0.2.2", "192.0.2.3"]
    assert visits(limited(endpoint), *addresses) == [200, 200, 429, 200, 200]


def test_by_ip_gives_each_address_a_bucket(endpoint: str) -> None:
    app = limited(endpoint, {"rate": 1, "per": "1h", "by": ["ip"]})
    assert visits(app, "2001:db8::1", "2001:db8::2", "2001:db8::1") == [200, 200, 429]


def test_configured_limits_see_the_whole_address(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, match={"ip": ["2001:db8::7", "2001:db8::100/120"]}, rate=0)
    addresses = ["2001:db8::7", "2001:db8::101", "2001:db8::8"]
    assert visits(limited(endpoint), *addresses) == [429, 429, 200]


def test_a_reset_takes_any_address_of_the_network(endpoint: str) -> None:
    app = limited(endpoint, "1/hour")
    assert visits(app, "2001:db8::1", "2001:db8::2") == [200, 429]
    asyncio.run(reset(app, "/x", {"ip": "2001:db8::3"}))
    assert visits(app, "2001:db8::2") == [200]


def test_the_default_limits_of_wsgi_applications_group_too(endpoint: str) -> None:
    app = flask.Flask("site")
    tollgate.flask.RateLimit(app, prefix=endpoint, timeout=PATIENCE, default_limits="1/hour")
    app.get("/x")(lambda: "")
    responses = [app.test_client().get("/x", environ_base={"REMOTE_ADDR": f"2001:db8::{last}"}) for last in (1, 2)]
    assert [response.status_code for response in responses] == [200, 429]


def statuses_by_peer(app: flask.Flask, *visits: tuple[str, str]) -> list[int]:
    """Sends requests from a peer, with an `X-Forwarded-For` unless it is empty."""
    environments = [{"REMOTE_ADDR": peer, "HTTP_X_FORWARDED_FOR": forwarded} for peer, forwarded in visits]
    return [app.test_client().get("/x", environ_base=each).status_code for each in environments]


def test_the_cluster_sees_the_address_beside_other_labels(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, rate=0, except_={"ip": ["10.0.0.0/8", "192.0.2.0/24"]})
    app = flask.Flask("site")
    tollgate.flask.RateLimit(app, prefix=endpoint, identify=lambda: {"user": "ann"}, default_limits="3/hour")
    app.get("/x")(lambda: "")

    # Neither a forged header nor the address of a proxy exempts a visitor.
    assert statuses_by_peer(app, ("203.0.113.9", "10.0.0.1"), ("10.0.0.1", "203.0.113.9")) == [429, 429]
    # The user has one bucket for all addresses.
    exempt = [("10.0.0.1", ""), ("192.0.2.1", "203.0.113.9"), ("192.0.2.2", ""), ("192.0.2.3", "")]
    assert statuses_by_peer(app, *exempt) == [200, 200, 200, 429]


def test_a_limit_by_ip_needs_no_such_label_from_identify(endpoint: str) -> None:
    app = flask.Flask("site")
    limiter = tollgate.flask.RateLimit(app, prefix=endpoint, identify=ClientAddress(["10.0.0.0/8"]))
    app.get("/x")(limiter.limit({"rate": "1/hour", "by": "ip/64"}, identify=lambda: "ann")(lambda: ""))
    visits = [("10.0.0.1", visitor) for visitor in ("192.0.2.1", "192.0.2.2", "192.0.2.1")]
    assert statuses_by_peer(app, *visits) == [200, 200, 429]
