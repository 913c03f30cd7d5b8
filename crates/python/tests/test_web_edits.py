"""Tests that a caller keeps its usage when the limits in the code are edited and deployed again."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import flask
import pytest
from fastapi import Depends, FastAPI
from processes import outage
from sites import OURS, Page, header, isolated, statuses, with_flask
from test_web_layers import get

import tollgate.flask
from tollgate.fastapi import RateLimit
from tollgate.limiter import Limiter
from tollgate.web import ClientAddress, Limit

BUCKET = {"algorithm": "token_bucket", "rate": 99, "per": "1h"}
PERMITS = {"algorithm": "concurrency", "burst_limit": 9}
BY_ADDRESS = {"figures": "99/hour", "identify": ClientAddress()}
DEDUCTED = {"figures": "3/hour", "deduct_when": lambda _: True}
WEIGHED = {"figures": "3/hour", "cost": lambda: 1}
PER_METHOD = {"figures": "3/hour", "per_method": True}
GROUPED = {"algorithm": "sliding_window", "rate": 3, "per": "1h", "by": ["method"]}


def by_team(figures: Any) -> dict[str, Any]:
    return {"figures": figures, "identify": lambda request: header(request, "x-team", "red")}


def by_plan(figures: Any) -> dict[str, Any]:
    return {"figures": figures, "identify": lambda request: header(request, "x-plan", "pro")}


#: The decorators before and after an edit. A caller has used 2 of the 3 requests of one limit.
EDITS: dict[str, tuple[Sequence[Any], Sequence[Any]]] = {
    "reordered": (["3/hour", "99/day"], ["99/day", "3/hour"]),
    "added-above": (["3/hour"], [by_team("99/day"), PERMITS, "3/hour"]),
    "removed-above": (["99/day", by_team("3/hour")], [by_team("3/hour")]),
    "split": (["99/day; 3/hour"], ["99/day", "3/hour"]),
    "respelled": (["3/hour"], ["3 per 60 minutes"]),
    "new-rate": (["99/day", "9/hour"], ["3/hour", "99/day"]),
    "new-option": (["3/hour"], [{"figures": "3/hour", "cost": 1, "methods": ["GET"]}]),
    "rate-function": (["3/hour", "99/day"], ["99/day", lambda: "3/hour"]),
    "two-algorithms": (["3/hour", BUCKET], [BUCKET, "3/hour"]),
    "buckets-in-a-list": ([[{**BUCKET, "rate": 3}, 600]], [[600, {**BUCKET, "rate": 3}]]),
    "named": (
        [{"figures": {**BUCKET, "rate": 3, "name": "a"}}],
        [BUCKET, {"figures": {**BUCKET, "rate": 3, "name": "a"}}],
    ),
    "one-period": (["3/hour", by_team("99/hour")], [by_team("99/hour"), "3/hour"]),
    "one-period-new-rates": (["9/hour", by_team("50/hour")], [by_team("3/hour"), "99/hour"]),
    "one-period-two-lambdas": ([by_team("3/hour"), by_plan("9/hour")], [by_plan("99/hour"), by_team("3/hour")]),
    "one-period-added": (["3/hour"], [by_team("99/hour"), {"figures": lambda: "99/hour"}, "3/hour"]),
    "plain-twin-added": ([by_team("3/hour")], ["99/hour", by_team("3/hour")]),
    "plain-twin-removed": (["99/hour", by_team("3/hour")], [by_team("3/hour")]),
    "twin-by-address-added": ([by_team("3/hour")], [BY_ADDRESS, by_team("3/hour")]),
    "twin-of-a-deduction-added": ([DEDUCTED], ["99/hour", DEDUCTED]),
    "twin-of-a-cost-added": ([WEIGHED], ["99/hour", WEIGHED]),
    "twin-of-a-method-added": ([PER_METHOD], ["99/hour", PER_METHOD]),
    "twin-of-a-grouping-added": ([[GROUPED]], ["99/hour", ["50/hour", GROUPED]]),
    "stricter-twin-added": (["50/hour"], ["50/hour", "3/hour"]),
    "new-identify-function": ([by_team("3/hour")], [{"figures": "3/hour", "identify": lambda: "red"}]),
    "scope": (
        [{"figures": [{**BUCKET, "rate": 3}, 600], "scope": "s"}],
        [{"figures": [600, {**BUCKET, "rate": 3}], "scope": "s"}],
    ),
}


def decorators(limits: Sequence[Any]) -> list[Any]:
    """`Page` takes a mapping for the arguments of a decorator."""
    return [{"figures": each} if each in (BUCKET, PERMITS) else each for each in limits]


@pytest.mark.parametrize("site", OURS)
def test_an_edit_of_the_decorators_keeps_the_usage(site: Any, endpoint: str) -> None:
    found: dict[str, list[int]] = {name: [] for name in EDITS}
    for version in (0, 1):
        pages = [Page([f"/{name}"], decorators(edit[version])) for name, edit in EDITS.items()]
        with site(pages, prefix=endpoint) as http:
            for name in EDITS:
                found[name] += statuses(http, *[f"GET /{name}"] * 2)
    assert found == {name: [200, 200, 200, 429] for name in EDITS}


@pytest.mark.parametrize("option", ["default_limits", "application_limits", "limits"])
@pytest.mark.parametrize("other", ["99/day", "99/hour"])
def test_reordering_a_list_in_the_options_keeps_the_usage(option: str, other: str, endpoint: str) -> None:
    limits, found = [Limit("3/hour"), Limit(**by_team(other))], []
    for ordered in (limits, limits[::-1]):
        options: Any = {option: {"/x": ordered} if option == "limits" else ordered}
        with with_flask([Page(["/x"])], prefix=endpoint, **options) as http:
            found += statuses(http, "GET /x", "GET /x")
    assert found == [200, 200, 200, 429]


def test_reordering_dependencies_keeps_the_usage(endpoint: str) -> None:
    found = []
    for step in (1, -1):
        app = FastAPI()
        limiter = RateLimit(app, **isolated(prefix=endpoint))
        dependencies = [Depends(limiter.dependency("3/hour")), Depends(limiter.dependency(**by_team("99/hour")))]
        app.get("/x", dependencies=dependencies[::step])(lambda: "")
        found += get(app, ["/x"] * 2)
    assert found == [200, 200, 200, 429]


def test_reordering_the_limits_of_a_blueprint_keeps_the_usage(endpoint: str) -> None:
    found = []
    for step in (1, -1):
        app, blueprint = flask.Flask("site"), flask.Blueprint("shop", "shop")
        limiter = tollgate.flask.RateLimit(app, **isolated(prefix=endpoint))
        for each in [limiter.limit("3/hour"), limiter.limit(**by_team("99/hour"))][::step]:
            each(blueprint)
        blueprint.get("/x")(lambda: "")
        app.register_blueprint(blueprint)
        found += [app.test_client().get("/x").status_code for _ in range(2)]
    assert found == [200, 200, 200, 429]


def test_a_new_rate_of_a_function_that_a_handler_calls_keeps_the_usage(endpoint: str) -> None:
    found = []
    for rates in (("9/hour", "99/day"), ("99/day", "3/hour")):
        app = FastAPI()
        module: dict[str, Any] = {"__name__": "mail", "limit": RateLimit(app, **isolated(prefix=endpoint)).limit}
        exec("@limit({!r})\n@limit({!r})\nasync def send(): ...\nasync def view(): await send()".format(*rates), module)
        app.get("/x")(module["view"])
        found += get(app, ["/x"] * 2)
    assert found == [200, 200, 200, 429]


@pytest.mark.usefixtures("tollgate_clock")
def test_reordering_the_limits_of_a_limiter_keeps_the_usage() -> None:
    limits: list[Any] = ["3/hour", BUCKET]
    limiters = [Limiter(ordered, name="mail") for ordered in (limits, limits, limits[::-1], limits[::-1])]
    assert [bool(limiter.try_acquire()) for limiter in limiters] == [True, True, True, False]


def test_long_names_fit(endpoint: str) -> None:
    rate = {"algorithm": "leaky_bucket", "rate": 1, "per": "123456789ms", "by": ["key"]}
    limits = [{"figures": [rate, rate], "scope": "s" * 40}, {"figures": [{**rate, "name": "n" * 64}]}]
    with with_flask([Page(["/x"], limits)], prefix=endpoint) as http:
        assert statuses(http, "GET /x", "GET /x") == [200, 429]


@pytest.mark.parametrize("where", ["node", "memory", "outage"])
@pytest.mark.parametrize("limit", [{"requests_per_minute": 2}, {"rate": "2/hour"}, {"rate": 2, "per": "59s"}])
def test_a_burst_keeps_the_usage_and_another_algorithm_does_not(where: str, limit: Any, endpoint: str) -> None:
    options = outage() if where == "outage" else {"url": "memory://" if where == "memory" else None}
    edits: list[Any] = [{}, {"burst_limit": 2}, {}, {"algorithm": "token_bucket"}, {"algorithm": "sliding_window"}]
    limits = ({**limit, **edit} for edit in edits)
    with with_flask([Page(["/x"], [lambda: next(limits)])], prefix=endpoint, **options) as http:
        assert statuses(http, *["GET /x"] * 5) == [200, 200, 429, 429, 200]
