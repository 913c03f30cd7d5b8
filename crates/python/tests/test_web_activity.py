"""Tests that a node reports each limit of the middleware with its route, its rate and readable keys."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from processes import PATIENCE, Node, running
from sites import OURS, Page, header, statuses, with_fastapi, with_flask


@pytest.fixture
def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[httpx.Client]:
    """A node of the test's own, because a report covers all prefixes."""
    with running([Node(tmp_path)]) as (node,):
        monkeypatch.setenv("TOLLGATE_URL", node.url)
        with httpx.Client(base_url=node.url, timeout=PATIENCE, trust_env=False) as http:
            yield http


def rows(api: httpx.Client) -> dict[Any, Any]:
    """The rate, the counts and the keys of each route."""
    found = {}
    for limit in api.get("/v1/activity").json()["limits"]:
        inline, total = limit["inline"], limit["total"]
        rate = inline["definition"].get("requests_per_minute") or inline["definition"]["rate"]
        keys = sorted((key["labels"] for key in limit["keys"]), key=str)
        assert (inline.get("route"), rate) not in found
        found[inline.get("route"), rate] = (total["allowed"], total["denied"], keys)
    return found


@pytest.mark.parametrize("site", OURS)
def test_each_route_has_its_own_row(site: Any, api: httpx.Client) -> None:
    pages = [Page(["/login"], ["1/hour"]), Page(["/search"], ["100/hour"]), Page(["/suggest"], ["100/hour"])]
    with site(pages) as http:
        requests = ["POST /login", "POST /login", "GET /search", "GET /search user=ben", "GET /suggest"]
        assert statuses(http, *requests) == [200, 429, 200, 200, 200]

    ann, ben = {"key": "ann"}, {"key": "ben"}
    assert {(route.rpartition("/")[2], rate): row for (route, rate), row in rows(api).items()} == {
        ("login", 1): (1, 1, [ann]),
        ("search", 100): (2, 0, [ann, ben]),
        ("suggest", 100): (1, 0, [ann]),
    }


def test_shared_limits_have_one_row_and_defaults_one_for_each_route(api: httpx.Client) -> None:
    mail = {"figures": "7/hour", "scope": "mail", "per_method": True}
    pages = [Page(["/a"]), Page(["/b"]), Page(["/send"], [mail]), Page(["/forward"], [mail])]
    with with_flask(pages, default_limits="5/hour", application_limits="50/day") as http:
        assert statuses(http, "GET /a", "GET /b", "POST /send", "POST /forward", "GET /nothing") == [200] * 4 + [404]

    ann = [{"key": "ann"}]
    assert rows(api) == {
        ("a", 5): (1, 0, ann),
        ("b", 5): (1, 0, ann),
        ("unmatched", 5): (1, 0, ann),
        (None, 7): (2, 0, [{"key": "ann", "method": "POST"}]),
        (None, 50): (5, 0, ann),
    }


def test_a_row_selects_its_own_decisions_and_secrets_stay_hidden(api: httpx.Client) -> None:
    def identify(request: Any) -> dict[str, str]:
        return {"team": header(request, "x-team", "red"), "api_key": "hunter2"}

    long = "t" * 250
    with with_fastapi([Page(["/login"], ["1/hour"]), Page(["/search"], ["9/hour"])], identify=identify) as http:
        assert statuses(http, "GET /login", "GET /search", f"GET /search team={long}") == [200] * 3

    # A key that is too long for its label arrives as a hash, so its row is named after the endpoint.
    assert rows(api)["search", 9] == (1, 0, [{"api_key": "(hidden)", "ip": "127.0.0.1", "team": long}])
    activity = api.get("/v1/activity").json()
    login = next(limit for limit in activity["limits"] if limit["inline"]["route"].endswith("/login"))
    query = {"limit": login["name"], "inline": login["inline"]["id"]}
    (alone,) = api.get("/v1/activity", params=query).json()["limits"]
    assert (alone["total"]["allowed"], alone["keys"][0]["labels"]) == (1, {"api_key": "(hidden)", "team": "red"})
    (decision,) = api.get("/v1/decisions", params=query).json()["decisions"]
    assert decision["labels"] == {"api_key": "(hidden)", "ip": "127.0.0.1", "method": "GET", "team": "red"}
    assert decision["limits"][0]["inline"] == query["inline"]

    guess = json.dumps([login["inline"]["route"], "", {"api_key": "hunter2", "team": "red"}])
    for label in [{"label.bucket.limit.1h": guess}, {"label.api_key": "hunter2"}]:
        assert api.get("/v1/decisions", params=label).json()["decisions"] == []
    for path in ["/v1/activity", f"/v1/activity?limit={login['name']}", "/v1/decisions"]:
        assert "hunter2" not in api.get(path).text
