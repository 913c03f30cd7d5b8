"""Serves the same pages with each framework, limited by Tollgate, slowapi or Flask-Limiter."""

from __future__ import annotations

import functools
import itertools
import types
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Callable, NamedTuple, Optional

import fastapi
import flask
import flask_limiter
import httpx
import slowapi
from applications import configure_django, serving_asgi, serving_wsgi
from asgiref.sync import sync_to_async
from django.core.asgi import get_asgi_application
from django.core.exceptions import PermissionDenied
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, StreamingHttpResponse
from django.test.utils import override_settings
from django.urls import path as django_path
from processes import PATIENCE
from slowapi.errors import RateLimitExceeded
from slowapi.middleware import SlowAPIMiddleware
from starlette.applications import Starlette
from starlette.concurrency import iterate_in_threadpool
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

import tollgate.django
import tollgate.fastapi
import tollgate.flask
import tollgate.starlette

METHODS = ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH"]
_prefixes = (f"site-{number}" for number in itertools.count())


class Page(NamedTuple):
    """A handler. It responds with the status in `x-status`, and raises if that is not a number."""

    paths: Sequence[str]
    #: Arguments of the limit decorators, outermost first, or `"exempt"`.
    limits: Sequence[Any] = ()
    stream: Optional[Callable[[], Iterator[bytes]]] = None


def new_prefix() -> str:
    return next(_prefixes)


def header(request: Any, name: str, default: str = "") -> str:
    """Flask-Limiter passes no request to its functions."""
    return str((flask.request if request is None else request).headers.get(name, default))


def user(request: Any = None) -> str:
    name = header(request, "x-user", "ann")
    if name == "error":
        raise KeyError(name)
    if name == "intruder":
        if flask.has_request_context():
            flask.abort(403)
        raise fastapi.HTTPException(403) if isinstance(request, Request) else PermissionDenied()
    return name


def send(http: httpx.Client, request: str) -> httpx.Response:
    """Sends a request such as `POST /login user=ben`, where each pair is an `x-` header."""
    method, path, *pairs = request.split()
    headers = {f"x-{name}": value for name, value in (pair.split("=") for pair in pairs)}
    if method == "PREFLIGHT":
        method, headers = "OPTIONS", {**headers, "origin": "http://127.0.0.1", "access-control-request-method": "GET"}
    return http.request(method, path, headers=headers)


def statuses(http: httpx.Client, *requests: str) -> list[int]:
    return [send(http, request).status_code for request in requests]


@contextmanager
def connected(serving: Any) -> Iterator[httpx.Client]:
    # A server closes the connection after an exception. Loading CA certificates is slow, and plain HTTP needs none.
    options: dict[str, Any] = {"headers": {"connection": "close"}, "verify": False, "trust_env": False}
    with serving as url, httpx.Client(base_url=url, timeout=PATIENCE, **options) as http:
        yield http


def isolated(**options: Any) -> dict[str, Any]:
    """Options that use the shared node with a prefix of their own."""
    return {"identify": user, "prefix": new_prefix(), "timeout": PATIENCE, **options}


def _views(pages: Sequence[Page], make: Callable[[Page], Any], limit: Any, exempt: Any) -> Iterator[tuple[str, Any]]:
    for number, page in enumerate(pages):
        view = make(page)
        view.__name__ = view.__qualname__ = f"view_{number}"
        for each in reversed(page.limits):
            arguments = dict(each) if isinstance(each, Mapping) else {"figures": each}
            view = exempt(view) if each == "exempt" else limit(arguments.pop("figures", None), **arguments)(view)
        yield from ((path, view) for path in page.paths)


def _starlette_view(page: Page) -> Any:
    async def view(request: Request) -> Response:
        status = int(header(request, "x-status", "200"))
        return StreamingResponse(page.stream(), status) if page.stream else Response("ok", status)

    return view


def _flask_view(page: Page) -> Any:
    return lambda **_: flask.Response(page.stream() if page.stream else "ok", int(header(None, "x-status", "200")))


def _django_view(page: Page, adapt: Callable[[Any], Any] = iter) -> Any:
    def view(request: Any, **_: object) -> Any:
        status = int(header(request, "x-status", "200"))
        return StreamingHttpResponse(adapt(page.stream())) if page.stream else HttpResponse("ok", status=status)

    return view


def _async_django_view(page: Page) -> Any:
    async def view(request: Any, **_: object) -> Any:
        return await sync_to_async(_django_view(page, iterate_in_threadpool))(request)

    return view


def _angled(path: str) -> str:
    return path.replace("{", "<").replace("}", ">")


def with_fastapi(pages: Sequence[Page], **options: Any) -> Any:
    app = fastapi.FastAPI()
    limiter = tollgate.fastapi.RateLimit(app, **isolated(**options))
    for path, view in _views(pages, _starlette_view, limiter.limit, limiter.exempt):
        app.add_api_route(path, view, methods=METHODS)
    return connected(serving_asgi(app))


def with_starlette(pages: Sequence[Page], **options: Any) -> Any:
    app = Starlette()
    limiter = tollgate.starlette.RateLimit(app, **isolated(**options))
    for path, view in _views(pages, _starlette_view, limiter.limit, limiter.exempt):
        app.add_route(path, view, methods=METHODS)
    return connected(serving_asgi(app))


def with_flask(pages: Sequence[Page], **options: Any) -> Any:
    app = flask.Flask("site")
    limiter = tollgate.flask.RateLimit(app, **isolated(**options))
    for path, view in _views(pages, _flask_view, limiter.limit, limiter.exempt):
        app.add_url_rule(_angled(path), view_func=view, methods=METHODS)
    return connected(serving_wsgi(app))


@contextmanager
def django_site(urls: Mapping[str, Any], *, is_async: bool = False, **settings: Any) -> Iterator[httpx.Client]:
    """Serves a URLconf with the variables `urls`."""
    configure_django()
    urlconf = types.ModuleType("urls")
    vars(urlconf).update(urls)
    with override_settings(ROOT_URLCONF=urlconf, **settings):
        serving = serving_asgi(get_asgi_application()) if is_async else serving_wsgi(get_wsgi_application())
        with connected(serving) as http:
            yield http


def with_django(pages: Sequence[Page], *, is_async: bool = False, **options: Any) -> Any:
    make = _async_django_view if is_async else _django_view
    views = _views(pages, make, tollgate.django.limit, tollgate.django.exempt)
    patterns = [django_path(_angled(path)[1:], view) for path, view in views]
    return django_site({"urlpatterns": patterns}, is_async=is_async, TOLLGATE=isolated(**options))


def with_async_django(pages: Sequence[Page], **options: Any) -> Any:
    return with_django(pages, is_async=True, **options)


def _their_limit(limiter: Any, figures: Any, identify: Any = None, **options: Any) -> Any:
    return (limiter.shared_limit if "scope" in options else limiter.limit)(figures, key_func=identify, **options)


def with_slowapi(pages: Sequence[Page], **options: Any) -> Any:
    app: Any = fastapi.FastAPI()
    limiter = app.state.limiter = slowapi.Limiter(user, strategy="moving-window", key_style="endpoint", **options)
    app.add_exception_handler(RateLimitExceeded, slowapi._rate_limit_exceeded_handler)
    app.add_middleware(SlowAPIMiddleware)
    for path, view in _views(pages, _starlette_view, functools.partial(_their_limit, limiter), limiter.exempt):
        app.add_api_route(path, view, methods=METHODS)
    return connected(serving_asgi(app))


def with_flask_limiter(pages: Sequence[Page], **options: Any) -> Any:
    app = flask.Flask("site")
    limiter = flask_limiter.Limiter(user, app=app, strategy="moving-window", storage_uri="memory://", **options)
    for path, view in _views(pages, _flask_view, functools.partial(_their_limit, limiter), limiter.exempt):
        app.add_url_rule(_angled(path), view_func=view, methods=METHODS)
    return connected(serving_wsgi(app))


OURS = [with_fastapi, with_starlette, with_flask, with_django, with_async_django]
