"""One table of scenarios gives the same admissions with slowapi, Flask-Limiter and each of our frameworks."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import pytest
from sites import OURS, Page, header, statuses, with_flask_limiter, with_slowapi


class Scenario(NamedTuple):
    pages: Sequence[Page]
    requests: Sequence[str]
    expected: Sequence[int]


def one(limits: Sequence[Any], requests: Sequence[str], expected: Sequence[int]) -> Scenario:
    return Scenario([Page(["/x"], limits)], requests, expected)


def team(request: Any = None) -> str:
    return header(request, "x-team")


def size(request: Any = None) -> int:
    return int(header(request, "x-size"))


def is_admin(request: Any = None) -> bool:
    return header(request, "x-role") == "admin"


GET, POST, OK, NO = "GET /x", "POST /x", 200, 429
SHARED = {"figures": "3/hour", "scope": "mail"}
#: The default limit is 2/hour.
SCENARIOS = {
    "default-per-route": Scenario([Page(["/x"]), Page(["/y"])], [GET, POST, GET, "GET /y"], [OK, OK, NO, OK]),
    "per-caller": one(["1/hour"], [GET, GET, f"{GET} user=ben"], [OK, NO, OK]),
    "decorator-replaces-default": one(["3/hour"], [GET] * 4, [OK, OK, OK, NO]),
    "decorator-adds-to-default": one([{"figures": "9/day", "override_defaults": False}], [GET] * 3, [OK, OK, NO]),
    "two-rates": one(["100/minute; 1 per day"], [GET] * 2, [OK, NO]),
    "stacked": one(["1/hour", "100/second"], [GET] * 2, [OK, NO]),
    "stacked-with-one-period": one(["100/hour", "2/hour"], [GET] * 3, [OK, OK, NO]),
    "methods-share": one(["2/hour"], [GET, "HEAD /x", POST, "PUT /x", "DELETE /x"], [OK, OK, NO, NO, NO]),
    "per-method": one([{"figures": "1/hour", "per_method": True}], [GET, POST, GET], [OK, OK, NO]),
    "only-post": one([{"figures": "1/hour", "methods": ["post"]}], [POST, POST, GET], [OK, NO, OK]),
    "parameters-share": Scenario([Page(["/x/{id}"], ["1/hour"])], ["GET /x/1", "GET /x/2?a=b"], [OK, NO]),
    "two-paths": Scenario([Page(["/x", "/y"], ["1/hour"])], [GET, "GET /y"], [OK, NO]),
    "similar-paths": Scenario(
        [Page(["/a:b"], ["1/hour"]), Page(["/a_b"], ["1/hour"])], ["GET /a:b", "GET /a_b"], [OK, OK]
    ),
    "exempt": one(["exempt"], [GET] * 3, [OK] * 3),
    "exempt-when": one([{"figures": "1/hour", "exempt_when": is_admin}], [GET, GET, f"{GET} role=admin"], [OK, NO, OK]),
    "cost": one([{"figures": "5/hour", "cost": 2}], [GET] * 3, [OK, OK, NO]),
    "cost-function": one(
        [{"figures": "5/hour", "cost": size}], [f"{GET} size={n}" for n in (9, 4, 2, 1)], [NO, OK, NO, OK]
    ),
    "rate-function": one([lambda: "1/hour"], [GET] * 2, [OK, NO]),
    "shared-scope": Scenario(
        [Page(["/x"], [SHARED]), Page(["/y"], [{**SHARED, "cost": 2}])], [GET, "GET /y", GET], [OK, OK, NO]
    ),
    "own-keys": one(
        ["1/hour", {"figures": "2/hour", "identify": team}],
        [f"{GET} user={name} team={color}" for name, color in ("ar", "br", "cr", "dg", "dy")],
        [OK, OK, NO, OK, NO],
    ),
    "http-exception-in-identify": one(["1/hour"], [f"{GET} user=intruder", GET], [403, OK]),
    "errors-count": one(["1/hour"], [f"{GET} status=500", GET], [500, NO]),
    "preflights": one(["1/hour"], ["PREFLIGHT /nowhere"] * 3 + [GET], [404, 404, 404, OK]),
    "deduct-when": one(
        [{"figures": "2/hour", "deduct_when": lambda response: response.status_code == 401}],
        [GET] * 3 + [f"{GET} status=401"] * 2 + [GET],
        [OK, OK, OK, 401, 401, NO],
    ),
}


@pytest.mark.parametrize("site", [with_slowapi, with_flask_limiter, *OURS])
def test_admissions_match_the_table(site: Any) -> None:
    # slowapi has no `deduct_when`.
    scenarios = {name: each for name, each in SCENARIOS.items() if (site, name) != (with_slowapi, "deduct-when")}
    pages = [
        page._replace(paths=[f"/{name}{path}" for path in page.paths])
        for name, each in scenarios.items()
        for page in each.pages
    ]
    with site(pages, default_limits=["2/hour"]) as http:
        found = {
            name: statuses(http, *(request.replace(" /", f" /{name}/") for request in each.requests))
            for name, each in scenarios.items()
        }
    assert found == {name: each.expected for name, each in scenarios.items()}
