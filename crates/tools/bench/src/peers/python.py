"""Decides a request for each user, one at a time. Reads a plan as JSON, and prints a `Sample` as JSON."""

from __future__ import annotations

import json
import sys
import time
from collections import Counter
from typing import Callable

#: Returns "allowed", "denied", or the kind of failure.
Decide = Callable[[str], str]


def tollgate(url: str, endpoint: str) -> Decide:
    from tollgate import Client

    client = Client(url)

    def decide(user: str) -> str:
        response = client.acquire(endpoint, labels={"user": user})
        return "degraded" if response.degraded else "allowed" if response else "denied"

    return decide


def limits(url: str, endpoint: str, rate: str) -> Decide:
    from limits import parse
    from limits.storage import storage_from_string
    from limits.strategies import FixedWindowRateLimiter

    limiter, item = FixedWindowRateLimiter(storage_from_string(url)), parse(rate)
    return lambda user: "allowed" if limiter.hit(item, endpoint, user) else "denied"


def run(decide: Decide, users: list[str]) -> tuple[Counter[str], list[int]]:
    """Returns the count of each outcome, and the latencies in microseconds."""
    outcomes, latencies = [], []
    for user in users:
        started = time.monotonic_ns()
        try:
            outcomes.append(decide(user))
        except Exception as error:  # noqa: BLE001 (every kind is counted)
            outcomes.append(type(error).__name__)
        latencies.append((time.monotonic_ns() - started) // 1000)
    return Counter(outcomes), latencies


def duration(nanoseconds: int) -> dict[str, int]:
    return {"secs": nanoseconds // 10**9, "nanos": nanoseconds % 10**9}


def main() -> None:
    plan = json.load(sys.stdin)
    url, endpoint = plan["url"], plan["endpoint"]
    decide = limits(url, endpoint, plan["rate"]) if url.startswith("redis:") else tollgate(url, endpoint)
    warm_up, _ = run(decide, plan["warm_up"])

    cpu, started = time.process_time_ns(), time.monotonic_ns()
    outcomes, latencies = run(decide, plan["measured"])
    sample = {
        "cpu": duration(time.process_time_ns() - cpu),
        "elapsed": duration(time.monotonic_ns() - started),
        "decisions": outcomes["allowed"] + outcomes["denied"],
        "denials": outcomes["denied"],
        "failures": {kind: count for kind, count in (warm_up + outcomes).items() if kind not in ("allowed", "denied")},
        "latencies_micros": latencies,
    }
    print(json.dumps(sample))


main()
