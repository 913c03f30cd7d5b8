"""Decisions of Python's rate limiters in one thread, as many as possible.

    client.py tollgate | tollgate-without-slices URL SECONDS
    client.py limits | slowapi REDIS_URL SECONDS

All are asked for the same: may user 1 call the endpoint `bench`? Prints a line of JSON.
"""

from __future__ import annotations

import json
import sys
import time
from typing import Callable

#: More than any of them decides, so that no request is denied.
RATE = "100000000/second"


def tollgate(url: str, slices: bool = True) -> Callable[[], object]:
    from tollgate import Client

    client = Client(url, slices=slices)
    return lambda: client.acquire("bench", labels={"user": "1"})


def limits(redis_url: str) -> Callable[[], object]:
    """Counts by fixed windows, its fastest strategy and the default of `slowapi`."""
    from limits import parse
    from limits.storage import storage_from_string
    from limits.strategies import FixedWindowRateLimiter

    limiter, rate = FixedWindowRateLimiter(storage_from_string(redis_url)), parse(RATE)
    return lambda: limiter.hit(rate, "bench", "1")


def slowapi(redis_url: str) -> Callable[[], object]:
    """Calls a limited endpoint without an HTTP server."""
    from slowapi import Limiter
    from starlette.requests import Request

    limiter = Limiter(key_func=lambda request: request.query_params["user"], storage_uri=redis_url)

    @limiter.limit(RATE)
    def bench(request: Request) -> bool:
        return True

    scope = {"type": "http", "path": "/bench", "query_string": b"user=1", "headers": []}
    # Each request has a state of its own, by which it is counted once.
    return lambda: bench(Request(dict(scope)))


LIMITERS = {
    "tollgate": tollgate,
    "tollgate-without-slices": lambda url: tollgate(url, slices=False),
    "limits": limits,
    "slowapi": slowapi,
}


def main(name: str, url: str, seconds: str) -> None:
    decide = LIMITERS[name](url)
    if not decide():
        sys.exit(f"{name} denied the first request")

    decisions, cpu, begun = 0, time.process_time(), time.monotonic()
    until = begun + float(seconds)
    while time.monotonic() < until:
        decide()
        decisions += 1
    figures = {
        "decisions": decisions,
        "seconds": round(time.monotonic() - begun, 3),
        "cpu_seconds": round(time.process_time() - cpu, 3),
    }
    print(json.dumps(figures))


if __name__ == "__main__":
    main(*sys.argv[1:])
