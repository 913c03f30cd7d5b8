"""Measures the single-threaded throughput of Python rate limiters.

    client.py tollgate | tollgate-without-slices URL SECONDS
    client.py limits | slowapi | lua REDIS_URL SECONDS

All but `lua` decide the same request: user 1 calls the endpoint `bench`. Prints a line of JSON.
`lua` runs the program that the variable REDIS_BENCHMARK names.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from typing import Callable

#: Above the throughput of any limiter, so that no request is denied.
RATE = "100000000/second"
#: Decisions between two readings of the clock.
STRIDE = 100
#: A token bucket of a million requests a second, with times in microseconds.
GCRA = """
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local arrival = math.max(tonumber(redis.call('GET', KEYS[1])) or 0, now) + 1
if arrival - now > 1000000 then return 0 end
redis.call('SET', KEYS[1], arrival, 'PX', 1000)
return 1
"""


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
    def bench(request: Request) -> bool:  # noqa: ARG001 (slowapi finds the parameter by name)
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
    if name == "lua":
        lua(url)
        return
    decide = LIMITERS[name](url)
    if not decide():
        sys.exit(f"{name} denied the first request")

    decisions, cpu, begun = 0, time.process_time(), time.monotonic()
    until = begun + float(seconds)
    while time.monotonic() < until:
        for _ in range(STRIDE):
            if not decide():
                sys.exit(f"{name} denied a request")
        decisions += STRIDE
    report(decisions, time.monotonic() - begun, time.process_time() - cpu)


def lua(redis_url: str) -> None:
    """Runs `redis-benchmark` on a Lua token bucket for 10,000 users, over 4 connections with 64 requests each."""
    import redis

    client = redis.from_url(redis_url)
    script = client.script_load(GCRA)
    if client.evalsha(script, 1, "user") != 1:
        sys.exit("the script denied the first request")
    decisions, begun = 256_000, time.monotonic()
    options = ["-u", redis_url, "-c", "4", "-P", "64", "-r", "10000", "-n", str(decisions)]
    command = [os.environ["REDIS_BENCHMARK"], *options, "EVALSHA", script, "1", "user:__rand_int__"]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
    report(decisions, time.monotonic() - begun, os.times().children_user + os.times().children_system)


def report(decisions: int, seconds: float, cpu_seconds: float) -> None:
    print(json.dumps({"decisions": decisions, "seconds": seconds, "cpu_seconds": cpu_seconds}))


if __name__ == "__main__":
    main(*sys.argv[1:])
