"""Limits with `rate_by`, `anchor`, `record` and `warn_at`: their calls, the local fallback and `memory://`."""

from __future__ import annotations

import csv
import time
from dataclasses import replace
from typing import Any

import pytest
from processes import PATIENCE
from scene import decided, impatient, state

from tollgate import Client, Refused, calls
from tollgate._local_limits import LocalLimits
from tollgate.models import LimitDocument, RateBy
from tollgate.web import Limit

pytestmark = pytest.mark.usefixtures("sole_process")

MONTH: dict[str, Any] = {"algorithm": "fixed_window", "per": "1mo", "calendar": "utc", "by": ["customer"]}
PLANS = RateBy("plan", {"trial": 2, "pro": 10, "closed": 0})
FIELDS: dict[str, Any] = {"rate_by": PLANS, "anchor": "day", "record": True, "warn_at": [80]}


def test_credits_and_usage(client: Client, endpoint: str) -> None:
    client.put_limit(endpoint, prefix=endpoint, rate=5, **MONTH, **FIELDS)
    ann: dict[str, Any] = {"prefix": endpoint, "labels": {"customer": "ann", "plan": "trial"}}
    assert [client.acquire("a", **ann).allowed for _ in range(3)] == [True, True, False]
    assert [client.grant_credits(endpoint, id="invoice-1", units=4, **ann).granted for _ in range(2)] == [4, 0]

    bucket = client.bucket(endpoint, **ann)
    assert (bucket.limit, bucket.used, bucket.credits, bucket.remaining) == (6, 2, 4, 4)
    assert client.acquire("a", cost=0, **ann).limits[0].used == 2

    deadline = time.monotonic() + PATIENCE
    while not any(row.denied for row in client.usage(endpoint, since="2d").rows):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    (row,) = client.usage(endpoint, since="2d", labels={"customer": "ann"}).rows
    assert (row.labels, row.allowed, row.denied) == ({"customer": "ann"}, 2, 1)
    (line,) = csv.DictReader(client.export_usage(endpoint, since="2d", format="csv").splitlines())
    assert (line["customer"], line["allowed"], line["denied"]) == ("ann", "2", "1")


def test_a_dry_run_of_a_sync_changes_nothing(client: Client, endpoint: str) -> None:
    limit = LimitDocument(name=endpoint, prefix=endpoint, rate=5, **MONTH, **FIELDS)
    (created,) = client.sync_limits([limit], dry_run=True).created
    assert created.rate_by == PLANS
    assert endpoint not in [each.name for each in client.limits().limits]


@pytest.mark.parametrize("shape", [{**MONTH, "anchor": "day"}, {"per": "1h", "by": ["customer"]}])
@pytest.mark.parametrize("rate", [0, 3])
@pytest.mark.parametrize("rate_by", [PLANS, RateBy("plan")])
def test_the_fallback_admits_what_a_node_admits(
    client: Client, endpoint: str, shape: dict[str, Any], rate: int, rate_by: RateBy
) -> None:
    local = LocalLimits()
    local.learn([client.put_limit(endpoint, prefix=endpoint, rate=rate, rate_by=rate_by, record=True, **shape)])
    for plan in (None, "trial", "4", "closed", "0", "-1", "1e3", "9" * 20, "\u0667", "pro", "+11", "trial"):
        labels = {"customer": "ann", **({"plan": plan} if plan else {})}
        request: dict[str, Any] = {"endpoint": "a", "prefix": endpoint, "labels": labels}
        for _ in range(7):
            real, ours = client.acquire(**request), local.acquire(request, 0)
            assert (ours.allowed, ours.remaining, ours.limits[0].limit) == (
                real.allowed,
                real.remaining,
                real.limits[0].limit,
            ), plan


QUOTA = LimitDocument(name="quota", algorithm="sliding_window", rate=5, per="1000s", rate_by=PLANS)
TRIAL, PRO = (calls.acquire("a", labels={"plan": plan}) for plan in ("trial", "pro"))


def test_the_fallback_remembers_the_usage_that_a_smaller_plan_hides() -> None:
    scene = impatient().learn(QUOTA)
    scene.run(PRO, decided(state(3)))
    scene.run(TRIAL, decided(state(0, 500_000, limit=2)))
    assert [scene.admitted(TRIAL), scene.admitted(PRO)] == [0, 3]


def test_the_fallback_keeps_the_smaller_plan_that_a_token_binds() -> None:
    scene = impatient().learn(replace(QUOTA, algorithm="fixed_window"))
    scene.run(PRO, decided(state(1, limit=2)))
    for scene.now, expected in ((1, 1), (2000, 2)):
        assert scene.admitted(PRO) == expected


@pytest.mark.parametrize("field", FIELDS)
def test_only_a_limit_of_a_cluster_takes_these_fields(field: str) -> None:
    fields = {"rate": 5, **MONTH, field: FIELDS[field]}
    with pytest.raises(ValueError, match=f"{field}: is not supported in inline limits"):
        Limit(fields)
    with Client("memory://") as client, pytest.raises(Refused, match=f"{field}: needs a Tollgate server"):
        client.put_limit("plans", **fields)
