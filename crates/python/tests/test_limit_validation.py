"""Compares the validation of limits with that of a real node."""

from __future__ import annotations

import itertools
from pathlib import Path
from random import Random
from typing import Any

import pytest
from processes import PATIENCE, Node, running

from tollgate import Client, Refused
from tollgate._limit_validation import InvalidLimit, validate_limit
from tollgate.models import LimitDocument

BASES: list[dict[str, Any]] = [
    {"rate": 100, "per": "1s"},
    {"rate": 100, "per": "1m"},
    {"requests_per_minute": 100, "algorithm": "sliding_window"},
    {"rate": 100, "per": "1mo", "algorithm": "fixed_window", "calendar": "utc"},
    {"burst_limit": 100, "algorithm": "concurrency"},
    {"rate": 0},
]
SHARED = {**BASES[1], "shared_strict": True, "match": {"endpoint": "a"}}
NUMBERS = [None, 0, 1, 100.0, 1.5, -1, "5", True, 10**9 + 1, 2**53, 2**53 + 1, 2**64]
PERIODS = [
    None,
    0,
    60,
    "60",
    "1ms",
    "1d",
    "7d",
    "8d",
    "1mo",
    "36600d",
    "36601d",
    "minute",
    "2 Days",
    "month",
    "1M",
    "1s\n",
    0.5,
]
VALUES: dict[str, list[Any]] = {
    "rate": [
        *NUMBERS,
        "5/min",
        "0/s",
        "5r/s",
        "5 Requests per 2 Hours",
        "5/month",
        "5/1mo",
        "5/1M",
        "5/s; 9/m",
        "5/60",
    ],
    "except_": [{}, [], {"a": "b"}, [{"a": "b"}, {"c": ["d"]}], [{}], {"a": []}, "a", ["a"], [{"a": "b"}] * 17],
    "replaces": [[], "basic", ["basic", "pro"], "a/b", 1, ["basic"] * 17],
    "requests_per_minute": NUMBERS,
    "burst_limit": NUMBERS,
    "per": PERIODS,
    "ttl": PERIODS,
    "max_debt": [0, -1],
    "max_loss": [0, 10, 11],
    "algorithm": ["leaky_bucket", "sliding_window", "fixed_window", "concurrency", "gcra"],
    "calendar": ["UTC", "Europe/Berlin", "europe/berlin", "Mars/Olympus", 1],
    "name": [".a", "a" * 64, "a" * 65],
    "prefix": ["a", "_a"],
    "unit": ["tokens", "", "a b"],
    "by": [[], "user", ["a", "a"], ["ip/64"], ["ip/129"], ["a b"], [f"l{number}" for number in range(18)]],
    "match": [{}, {"endpoint": "*"}, {"endpoint": "a b"}, {"a": []}, {"a": 1}, {"a": "é" * 129}, {"a": ["*"] * 257}],
    "slices": [{}, {"ttl": "9ms"}, {"max_share": 2}, {"other": 1}],
    "consistency": ["eventual", "strong"],
    "on_unavailable": ["error", "deny", "open"],
    "scope": ["global", "region", "zone"],
    "shadow": [True, 1],
    "adaptive": [True],
    "shared_strict": [True],
    "lockout": [[], "15m", 60, [60], ["1s", "30d"], "999ms", "31d", "1mo", "hour", ["1m"] * 8, ["1m"] * 9, [None]],
    "rate_by": [{"label": "plan"}],
    "anchor": ["day"],
    "record": [True, False, 0],
    "warn_at": [[], [80], 80, 0],
}
CHANGES = [{field: value} for field, values in VALUES.items() for value in values]


def disagreement(client: Client, fields: dict[str, Any], *, is_inline: bool) -> object:
    document = LimitDocument(**{"name": "checked", **fields})
    ours = theirs = None
    try:
        validate_limit(document, is_inline=is_inline)
    except InvalidLimit as error:
        ours = str(error)
    try:
        if is_inline:
            client.explain("a", limit=document)
        else:
            client.put_limit("checked", **fields)
            # The next definition would inherit this one's scope.
            client.delete_limit("checked")
    except Refused as error:
        theirs = str(error)
    return (ours is None) != (theirs is None) and (fields, ours, theirs)


def test_a_node_accepts_the_same_inline_limits(client: Client) -> None:
    random = Random(7)
    cases = [{**base, **change} for base in BASES for change in CHANGES]
    cases += [{**random.choice(cases), **random.choice(CHANGES)} for _ in range(200)]
    assert [found for case in cases if (found := disagreement(client, case, is_inline=True))] == []


def test_a_node_accepts_the_same_configured_limits(tmp_path: Path) -> None:
    changes = [
        change for change in CHANGES if change.keys() & {"match", "prefix", "max_loss", "shared_strict", "except_"}
    ]
    changes += [{"lockout": "1m"}, {"lockout": "1m", "slices": {}}, {"lockout": "1m", "on_unavailable": "local"}]
    changes += [{**change, "match": {"a": "b"}} for change in CHANGES if "replaces" in change]
    changes += [
        {"scope": "region", **more}
        for more in ({}, {"by": ["region"]}, {"match": {"region": "eu"}}, {"except_": {"region": "eu"}})
    ]
    cases = [{**base, **change} for base in (*BASES, SHARED) for change in changes]
    with running([Node(tmp_path)]) as (node,), Client(node.url, timeout=PATIENCE) as client:
        assert [found for case in cases if (found := disagreement(client, case, is_inline=False))] == []


GUESSES = [
    *("!192.0.2.1", "!admin", "!= a b", "not admin", "!10.0.0.0/8", "GET /search", "post:/login", "/search?q=1"),
    *(
        "^/api",
        "^api/(?P<id>[0-9]+)/$",
        r"^feeds/(?P<pk>[^/.]+)\.xml$",
        "^users/?$",
        "api/^users/(?P<pk>[^/.]+)/$",
        "/api/:path*",
        "/*/.*",
        "/api/.*",
        "/.*",
        ".*",
        "v1.*",
        "(a|b)",
        r"\d+",
        "~ api",
        "a$",
        "*.example.com",
    ),
    *("a,b", "a, b", "Doe, John", "52.5,13.4", "a|b", "auth0|42", "a;b", "a or b", "a b", "[a, b]", "/a,/b", "/a,b"),
    *("10.0.0.1,10.0.0.2", "10.0.0.1 10.0.0.2", "10.0.0.1-10.0.0.9", "10.0.0", "10.0.0.x", "10.*", "10.*/8", "unknown"),
    *("10.0.0.0/33", "[::1]", "::1/129", "10.0.0.1:80", "{user}", "$user", "${user}", "<ip>", ">5", "<= 10", "{1}"),
    *("/users/{id}", "/users/<int:id>", "/users/:id", "/users/{id", "a:b", "https://a/b", "a.example/b", "all", " a"),
]


def test_a_node_rejects_every_pattern_that_the_package_rejects(client: Client) -> None:
    random = Random(7)
    combined = ["".join(random.sample(GUESSES, 2))[random.randrange(3) :] for _ in range(60)]
    rejected = set()
    for label, pattern in itertools.product(("endpoint", "ip"), GUESSES + combined):
        fields = {"match": {label: pattern}, **BASES[0]}
        try:
            validate_limit(LimitDocument(name="checked", **fields), is_inline=False)
        except InvalidLimit as error:
            rejected.add((error.field, pattern))
            with pytest.raises(Refused, match=f"match.{label}"):
                client.put_limit("checked", **fields)

    assert rejected >= {("match.endpoint", each) for each in ("GET /search", "/search?q=1", "^/api", "a,b", "!admin")}
    assert rejected >= {("match.ip", each) for each in ("10.0.0", "10.0.0.x", "10.0.0.0/33", "10.0.0.1-10.0.0.9")}


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"by": "endpont"}, "by: .*`endpoint`"),
        ({"unit": "request"}, "unit: "),
        ({"match": {"ip": "!192.0.2.1"}}, "match.ip: .*except"),
    ],
)
def test_the_node_explains_a_probable_mistake(client: Client, fields: dict[str, Any], message: str) -> None:
    with pytest.raises(Refused, match=message):
        client.put_limit("checked", **BASES[0], **fields)


def test_a_node_rejects_the_same_exceptions_and_replacements(tmp_path: Path) -> None:
    changes: list[dict[str, Any]] = [{"except_": {"ip": "10.0.0.x"}}, {"except_": {"endpoint": "GET /search"}}]
    for match, exempt in (("10.0.0.0/8", "10.0.0.0/8"), ("10.0.0.1", "10.0.0.0/8"), ("10.0.0.0/8", "10.0.0.1")):
        changes.append({"match": {"ip": match}, "except_": {"ip": exempt}})
    for match, exempt in (("10.1.0.0/16", "10.0.0.0/8"), ("10.0.0.0/8", "10.0.0.0/16"), ("10.0.0.0/8", "10.0.0.*")):
        changes.append({"match": {"ip": match}, "except_": {"ip": exempt}})
    changes.append({"match": {"endpoint": "/users/{id}"}, "except_": {"endpoint": "users/_id"}})
    changes += [{"except_": {label: each}} for label in ("endpoint", "user") for each in ("*", "/*")]
    changes += [{"replaces": "basic", **more} for more in ({}, {"shadow": True}, {"prefix": "a"})]

    with running([Node(tmp_path)]) as (node,), Client(node.url, timeout=PATIENCE) as client:
        assert [found for each in changes if (found := disagreement(client, BASES[0] | each, is_inline=False))] == []
