"""An application with the limiters from PyPI. `../application.rs` describes its arguments, requests and responses."""

import asyncio
import functools
import sys

import redis

URL, LIMIT = sys.argv[1], int(sys.argv[2])


def describe(status, headers):
    hours = round(float(headers.get("retry-after", 0)) / 3600)
    return status, headers.get("x-ratelimit-remaining"), f"{hours}h"


def django_ratelimit():
    from django.conf import settings
    from django.http import HttpRequest
    from django_ratelimit.core import get_usage

    caches = {
        "default": {"BACKEND": "django.core.cache.backends.dummy.DummyCache"},
        "limits": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL},
    }
    settings.configure(CACHES=caches, RATELIMIT_USE_CACHE="limits")

    def usage(rate, user, increment=True):
        usage = get_usage(HttpRequest(), group="api", key=lambda *_: user, rate=rate, increment=increment)
        return 429 if usage["should_limit"] else 200, usage["count"]

    # Windows follow the calendar. This one is too long to end during a test.
    rate = f"{LIMIT}/10000d"
    return {
        "hit": lambda user: usage(rate, user),
        "brief": lambda user: usage("1/s", user),
        "read": lambda user: ("ok", usage(rate, user, increment=False)[1]),
    }


def limits(strategy):
    from limits import parse, storage, strategies

    limiter = strategies.STRATEGIES[strategy](storage.storage_from_string(URL))
    hourly = parse(f"{LIMIT}/hour")

    def hit(limit, user, cost=1):
        is_allowed = limiter.hit(limit, strategy, user, cost=cost)
        return 200 if is_allowed else 429, limiter.get_window_stats(limit, strategy, user).remaining

    return {
        "hit": lambda user: hit(hourly, user),
        "double": lambda user: hit(hourly, user, cost=2),
        "brief": lambda user: hit(parse("1/second"), user),
        "read": lambda user: ("ok", limiter.test(hourly, strategy, user)),
        "reset": lambda user: ("ok", limiter.clear(hourly, strategy, user)),
    }


def flask_limiter():
    from flask import Flask, request
    from flask_limiter import Limiter

    application = Flask(__name__)
    limiter = Limiter(lambda: request.args["user"], app=application, storage_uri=URL, headers_enabled=True)

    @application.get("/hit")
    @limiter.limit(f"{LIMIT}/hour")
    def hit():
        return ""

    @application.get("/brief")
    @limiter.limit("1/second")
    def brief():
        return ""

    @application.get("/login")
    @limiter.limit("1/hour", deduct_when=lambda response: response.status_code == 401)
    def login():
        return "", 200 if request.args["user"] == "ann" else 401

    def get(route, user):
        response = application.test_client().get(f"/{route}?user={user}")
        return describe(response.status_code, response.headers)

    return {route: functools.partial(get, route) for route in ["hit", "brief", "login"]}


def slowapi():
    from slowapi import Limiter, _rate_limit_exceeded_handler
    from slowapi.errors import RateLimitExceeded
    from starlette.applications import Starlette
    from starlette.datastructures import Headers
    from starlette.responses import Response
    from starlette.routing import Route

    limiter = Limiter(lambda request: request.path_params["user"], storage_uri=URL, headers_enabled=True)

    @limiter.limit(f"{LIMIT}/hour")
    def hit(request):
        return Response(request.url.path)

    @limiter.limit("1/second")
    def brief(request):
        return Response(request.url.path)

    application = Starlette(routes=[Route("/hit/{user}", hit), Route("/brief/{user}", brief)])
    application.state.limiter = limiter
    application.add_exception_handler(RateLimitExceeded, _rate_limit_exceeded_handler)

    def get(route, user):
        request = {"type": "http", "method": "GET", "path": f"/{route}/{user}", "headers": []}
        sent = asyncio.Queue()
        asyncio.run(application(request, None, sent.put))
        response = sent.get_nowait()
        return describe(response["status"], Headers(raw=response["headers"]))

    return {route: functools.partial(get, route) for route in ["hit", "brief"]}


def pyrate_limiter(algorithm):
    import pyrate_limiter as pyrate

    client = redis.Redis.from_url(URL)

    @functools.cache
    def limiter(user, limit, period_ms):
        rates, key = [pyrate.Rate(limit, period_ms)], f"{algorithm}:{period_ms}:{user}"
        if algorithm == "RedisBucket":
            return pyrate.Limiter(pyrate.RedisBucket.init(rates, client, key))
        store = pyrate.RedisStateStore(client, key)
        return pyrate.Limiter(pyrate.StateBucket(rates, getattr(pyrate, algorithm)(), store))

    # Windows follow the calendar. The default is too long to end during a test.
    def hit(user, cost=1, limit=LIMIT, period_ms=10_000 * 86_400_000):
        return [200 if limiter(user, limit, period_ms).try_acquire(user, weight=cost, blocking=False) else 429]

    return {
        "hit": hit,
        "double": lambda user: hit(user, cost=2),
        "brief": lambda user: hit(user, limit=1, period_ms=1000),
    }


BUCKET_SCRIPT = """
local capacity, rate, cost = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local time = redis.call('TIME')
local now = time[1] + time[2] / 1000000

local stored = redis.call('HMGET', KEYS[1], 'tokens', 'updated_at')
local elapsed = math.max(0, now - (tonumber(stored[2]) or now))
local tokens = math.min(capacity, (tonumber(stored[1]) or capacity) + elapsed * rate)
local is_allowed = tokens >= cost
if is_allowed then
    tokens = tokens - cost
end

redis.call('HMSET', KEYS[1], 'tokens', tokens, 'updated_at', now)
redis.call('EXPIRE', KEYS[1], math.ceil(capacity / rate))
return {is_allowed and 1 or 0, tostring(tokens)}
"""


def token_bucket():
    """The script that teams write themselves: fractional tokens and a time in a hash."""
    client = redis.Redis.from_url(URL)
    script = client.register_script(BUCKET_SCRIPT)

    def take(user, cost=1, capacity=LIMIT, per_second=1 / 86400):
        is_allowed, tokens = script([f"bucket:{user}"], [capacity, per_second, cost])
        return 200 if is_allowed else 429, round(float(tokens), 1)

    return {
        "hit": take,
        "double": lambda user: take(user, cost=2),
        "half": lambda user: take(user, cost=0.5),
        "brief": lambda user: take(f"brief:{user}", capacity=1, per_second=1),
        "read": lambda user: ("ok", list(client.hgetall(f"bucket:{user}"))),
        "reset": lambda user: ("ok", client.delete(f"bucket:{user}")),
    }


LIBRARIES = {
    "django-ratelimit": django_ratelimit,
    "limits/fixed-window": lambda: limits("fixed-window"),
    "limits/sliding-window-counter": lambda: limits("sliding-window-counter"),
    "limits/moving-window": lambda: limits("moving-window"),
    "Flask-Limiter": flask_limiter,
    "slowapi": slowapi,
    "PyrateLimiter/RedisBucket": lambda: pyrate_limiter("RedisBucket"),
    "PyrateLimiter/TokenBucket": lambda: pyrate_limiter("TokenBucket"),
    "PyrateLimiter/WeightedSlidingWindowCounter": lambda: pyrate_limiter("WeightedSlidingWindowCounter"),
    "token-bucket": token_bucket,
}


@functools.cache
def load(library):
    return LIBRARIES[library]()


for line in sys.stdin:
    library, operation, user = line.split()
    try:
        print(*load(library)[operation](user), flush=True)
    except redis.RedisError as error:
        print(500, error, flush=True)
