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


LIBRARIES = {
    "django-ratelimit": django_ratelimit,
    "limits/fixed-window": lambda: limits("fixed-window"),
    "limits/sliding-window-counter": lambda: limits("sliding-window-counter"),
    "limits/moving-window": lambda: limits("moving-window"),
    "Flask-Limiter": flask_limiter,
    "slowapi": slowapi,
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
