"""The same small test application in each framework, served over HTTP.

`GET /users/{number}` is rate limited, and `GET /health` is not. The `x-user` header identifies the caller. The user
`nobody` is exempt, and the user `error` makes `identify` raise.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from socketserver import ThreadingMixIn
from typing import Any, Callable, Optional
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import django
import flask
import httpx
import uvicorn
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.test.utils import override_settings
from django.urls import path
from fastapi import FastAPI
from processes import wait_until

from tollgate import wsgi
from tollgate.asgi import RateLimitMiddleware
from tollgate.flask import RateLimit

#: Serves an application with options of the middleware, and gives its address.
Serve = Callable[..., Any]
EXCLUDED = ["/health"]


def labels(user: Optional[str]) -> Optional[Mapping[str, object]]:
    if user == "error":
        raise KeyError("no such user")
    return None if user == "nobody" else {"user": user}


@contextmanager
def serving_asgi(app: Any, **options: Any) -> Iterator[str]:
    server = uvicorn.Server(uvicorn.Config(app, port=0, log_level="error", **{"ws": "none", **options}))
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        wait_until("uvicorn listens", lambda: server.started)
        yield f"http://127.0.0.1:{server.servers[0].sockets[0].getsockname()[1]}"
    finally:
        server.should_exit = True
        thread.join()


class _Quiet(WSGIRequestHandler):
    def log_message(self, *_: object) -> None: ...


class _Threaded(ThreadingMixIn, WSGIServer):
    request_queue_size = 64


@contextmanager
def serving_wsgi(app: Any) -> Iterator[str]:
    with make_server("127.0.0.1", 0, app, _Threaded, handler_class=_Quiet) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


@contextmanager
def fastapi(**options: Any) -> Iterator[str]:
    app = FastAPI()

    def identify(scope: Any) -> Any:
        return labels(dict(scope["headers"]).get(b"x-user", b"").decode())

    app.add_middleware(RateLimitMiddleware, identify=identify, excluded=EXCLUDED, **options)

    @app.get("/users/{number}")
    async def user(number: int) -> int:
        return number

    @app.get("/health")
    async def health() -> str:
        return "ok"

    with serving_asgi(app) as url:
        yield url


@contextmanager
def flask_(**options: Any) -> Iterator[str]:
    app = flask.Flask("shop")
    RateLimit(app, identify=lambda request: labels(request.headers.get("x-user")), excluded=EXCLUDED, **options)
    app.add_url_rule("/users/<int:number>", "user", lambda number: str(number))
    app.add_url_rule("/health", "health", lambda: "ok")
    with serving_wsgi(app) as url:
        yield url


def _answer(_: HttpRequest, **__: object) -> HttpResponse:
    return HttpResponse("ok")


urlpatterns = [path("users/<int:number>", _answer), path("health", _answer)]


def configure_django() -> None:
    if not settings.configured:
        middleware = ["tollgate.django.RateLimitMiddleware"]
        settings.configure(
            ROOT_URLCONF=__name__, MIDDLEWARE=middleware, ALLOWED_HOSTS=["127.0.0.1"], LOGGING_CONFIG=None
        )
        django.setup()


@contextmanager
def django_(**options: Any) -> Iterator[str]:
    configure_django()
    tollgate = {"identify": f"{__name__}.identify_in_django", "excluded": EXCLUDED, **options}
    with override_settings(TOLLGATE=tollgate), serving_wsgi(get_wsgi_application()) as url:
        yield url


def identify_in_django(request: HttpRequest) -> Optional[Mapping[str, object]]:
    return labels(request.headers.get("x-user"))


def wsgi_ok(_: Any, start_response: Any) -> list[bytes]:
    start_response("200 OK", [])
    return [b"ok"]


def passes(app: Any, path: str = "/") -> bool:
    """True if a WSGI application admits a request."""
    with httpx.Client(transport=httpx.WSGITransport(app), trust_env=False) as http:
        return http.get(f"http://127.0.0.1{path}").is_success


@contextmanager
def plain_wsgi(**options: Any) -> Iterator[str]:
    limited = wsgi.RateLimitMiddleware(
        wsgi_ok,
        lambda environ: labels(environ.get("HTTP_X_USER")),
        endpoint=lambda _: "users/_number",
        excluded=EXCLUDED,
        **options,
    )
    with serving_wsgi(limited) as url:
        yield url


ALL = [fastapi, flask_, django_, plain_wsgi]
