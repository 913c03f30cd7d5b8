"""Connects a passage to a Django response."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager
from typing import Any, Callable, Optional

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseBase, JsonResponse
from django.urls import get_callable, get_resolver

from tollgate._web.body import Body
from tollgate._web.callbacks import is_http_error, run_blocking
from tollgate._web.passage import Passage
from tollgate._web.responses import PROBLEM, Denial

#: Marks a request for which `Interrupted` was raised.
INTERRUPTED = "tollgate.interrupted"

#: Makes the context in which the middleware serves a request.
Serving = Callable[[], AbstractContextManager[None]]


class Interrupted(PermissionDenied):  # type: ignore[misc] # Django has no type hints
    """Carries a denial out of a function that a view calls. Django does not report its base class as a crash."""

    def __init__(self, denial: Denial) -> None:
        super().__init__(denial.detail)
        self.denial = denial


def denied(request: HttpRequest, denial: Denial) -> HttpResponse:
    """The response of the URLconf's `handler429`, or a problem document."""
    urlconf = getattr(request, "urlconf", None) or getattr(settings, "ROOT_URLCONF", None)
    handler = urlconf and getattr(get_resolver(urlconf).urlconf_module, "handler429", None)
    response = get_callable(handler)(request, denial) if handler and denial.status == 429 else None
    # Django would take None as permission to run the view.
    if response is None:
        return HttpResponse(denial.body, status=denial.status, headers=PROBLEM)
    return response.render() if hasattr(response, "render") else response


def rejected(error: Any) -> HttpResponse:
    """The response to an `APIException` that is raised where Django REST framework cannot handle it."""
    body = error.detail if isinstance(error.detail, (list, dict)) else {"detail": error.detail}
    response = JsonResponse(body, status=error.status_code, safe=False)
    for header, attribute in (("WWW-Authenticate", "auth_header"), ("Retry-After", "wait")):
        if value := getattr(error, attribute, None):
            response[header] = value
    return response


def respond(
    passage: Passage, request: HttpRequest, response: HttpResponseBase, serving: Optional[Serving] = None
) -> HttpResponseBase:
    """Adds the headers, and finishes the passage when the response is complete. A body is made within `serving`."""
    try:
        # Django or its REST framework has converted an `Interrupted` into a response.
        if passage.denial and response.status_code == 403 and INTERRUPTED in vars(request):
            response = denied(request, passage.denial)
        run_blocking(passage.respond(response.status_code, lambda: response))
    except Denial as denial:
        response = denied(request, denial)
    for name, value in passage.headers.items():
        response.headers.setdefault(name, value)

    is_async = getattr(response, "is_async", False)
    # Replacing the content of a file would keep the server from sending it directly.
    if serving and response.streaming and getattr(response, "file_to_stream", None) is None:
        response.streaming_content = (_served_async if is_async else _served)(response.streaming_content, serving)
    elif not response.streaming or not passage.awaits_end:
        finish(passage)
        return response
    response.streaming_content = (_AsyncBody if is_async else Body)(response.streaming_content, passage)
    return response


def _served(parts: Iterator[bytes], serving: Serving) -> Iterator[bytes]:
    while True:
        # The server may read each part in another context.
        with serving():
            part = next(parts, None)
        if part is None:
            return
        yield part


async def _served_async(parts: AsyncIterator[bytes], serving: Serving) -> AsyncIterator[bytes]:
    while True:
        try:
            with serving():
                part = await parts.__anext__()
        except StopAsyncIteration:
            return
        yield part


def finish(passage: Passage, error: Optional[BaseException] = None) -> None:
    """Finishes a passage. A cancellation is not a failure of the endpoint."""
    if isinstance(error, Exception):
        passage.has_failed = True
    run_blocking(passage.finish())


def status_of(error: BaseException) -> int:
    """The status that Django gives to an exception. A cancelled request gets 499, as in the logs of nginx."""
    if not isinstance(error, Exception):
        return 499
    if not is_http_error(error):
        return 500
    return (
        404
        if isinstance(error, Http404)
        else 403
        if isinstance(error, PermissionDenied)
        else getattr(error, "status_code", 400)
    )


async def _finish_async(passage: Passage, error: Optional[BaseException] = None) -> None:
    """Like `finish`. It does not use the request's thread, which may be gone after a disconnect."""
    await sync_to_async(finish, thread_sensitive=False)(passage, error)


class _AsyncBody:
    def __init__(self, parts: AsyncIterator[bytes], passage: Passage) -> None:
        self._parts = parts
        self._passage = passage

    async def __aiter__(self) -> AsyncIterator[bytes]:
        try:
            async for part in self._parts:
                yield part
        except BaseException as error:
            await _finish_async(self._passage, error)
            raise
        await _finish_async(self._passage)

    def close(self) -> None:
        finish(self._passage)
