"""Creates limits with exceptions, replacements, networks and route parameters, and requests that tell them apart."""

from __future__ import annotations

import json
from typing import Any

from features import REGIONS
from processes import Server, expect

QUOTA: dict[str, Any] = {"by": ["user"], "rate": 10, "per": "360d"}

#: The units that each limit's bucket has used.
USED = 4

EXCEPTIONS = [{"ip": "10.0.0.0/8"}, {"user": "monitor", "method": "GET"}]


def limits(name: str) -> dict[str, dict[str, Any]]:
    """Limits with each of the optional fields alone, and one with all of them."""
    regional = {"max_loss": 1, "scope": "region"}
    combined = {**regional, "except": EXCEPTIONS, "replaces": [f"{name}-everyone", f"{name}-paying"]}
    fields: dict[str, dict[str, Any]] = {
        "everyone": {"match": {"endpoint": f"{name}/plans"}, "except": EXCEPTIONS},
        "paying": {"match": {"endpoint": f"{name}/plans", "plan": "paid"}, "replaces": [f"{name}-everyone"]},
        "combined": {"match": {"endpoint": f"{name}/plans", "ip": "192.0.2.0/24"}, **combined},
        "network": {"match": {"endpoint": f"{name}/network", "ip": ["203.0.113.0/24", "2001:db8::/32"]}},
        "route": {"match": {"endpoint": f"/{name}/users/{{id}}"}},
        "eventual": {"match": {"endpoint": f"{name}/eventual"}, "consistency": "eventual", "except": EXCEPTIONS},
        "lossless": {"match": {"endpoint": f"{name}/lossless"}, "max_loss": 0},
        "regional": {"match": {"endpoint": f"{name}/regional"}, **regional},
    }
    return {f"{name}-{kind}": {**QUOTA, **limit} for kind, limit in fields.items()}


#: The configuration file of every node.
CONFIGURATION = json.dumps({"limits": [{"name": name, **limit} for name, limit in limits("file").items()]}) + "\n"


def matches(name: str) -> list[dict[str, Any]]:
    """Requests, each with the names of the limits that apply to it."""
    cases: list[tuple[str, dict[str, str], list[str]]] = [
        ("plans", {}, ["everyone"]),
        ("plans", {"ip": "10.1.2.3"}, []),
        ("plans", {"user": "monitor", "method": "GET"}, []),
        ("plans", {"user": "monitor", "method": "POST"}, ["everyone"]),
        ("plans", {"plan": "paid"}, ["paying"]),
        ("plans", {"plan": "paid", "ip": "192.0.2.7"}, ["combined"]),
        ("plans", {"user": "monitor", "method": "GET", "ip": "192.0.2.7"}, []),
        ("network", {"ip": "203.0.113.9"}, ["network"]),
        ("network", {"user": "bob", "ip": "2001:db8::1"}, ["network"]),
        ("network", {"ip": "203.0.114.9"}, []),
        ("users/_id", {}, ["route"]),
        ("users/42", {}, []),
        ("eventual", {}, ["eventual"]),
        ("eventual", {"ip": "10.1.2.3"}, []),
        ("lossless", {}, ["lossless"]),
        ("regional", {}, ["regional"]),
    ]
    return [
        {
            "request": {"endpoint": f"{name}/{endpoint}", "labels": {"user": "ann", **labels}},
            "limits": [f"{name}-{kind}" for kind in kinds],
        }
        for endpoint, labels, kinds in cases
    ]


def define(node: Server, name: str) -> None:
    """Creates the limits through the API."""
    for limit_name, limit in limits(name).items():
        node.call("PUT", f"/v1/limits/{limit_name}", limit)


def use(node: Server, name: str) -> None:
    """Sends each request, which charges one bucket of `ann` in each limit."""
    for case in matches(name):
        decision = node.call("POST", "/v1/acquire", {**case["request"], "cost": USED})
        applied = [limit["name"] for limit in decision["limits"]]
        expect(applied == case["limits"], f"{case} matches {applied}")


def responses(node: Server, names: list[str]) -> dict[str, Any]:
    """The responses that describe the buckets of `ann`. Fails unless they show her usage."""
    described = {}
    for limit_name, limit in [item for name in names for item in limits(name).items()]:
        region = f"&region={REGIONS[0]}" if "scope" in limit else ""
        path = f"/v1/buckets/{limit_name}?user=ann{region}"
        described[path] = {"remaining": node.call("GET", path)["remaining"]}
        # After a crash, a unit that was granted to the leader and not spent also counts as spent.
        expect(QUOTA["rate"] - described[path]["remaining"] in (USED, USED + 1), f"{path}: {described[path]}")
    return described
