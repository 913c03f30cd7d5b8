"""Observes an ASGI response: adds the headers, and finishes the passage when the response ends."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import importlib
import math
import sys
from typing import TYPE_CHECKING, Any, Callable

import httpx

from tollgate._side_loop import is_trio
from tollgate._web.asgi_errors import encoded, send_error
from tollgate._web.passage import PASSAGE, Passage
from tollgate._web.responses import Denial, ResponseHead
from tollgate._web.starlette_routes import prepare, router_of

if TYPE_CHECKING:
    from tollgate.asgi import Application, Message, Receive, Scope, Send

#: Key in the scope of the `root_path` with which the innermost application was entered. Mounts change the original.
APP_ROOT = "tollgate.root_path"

#: Settlements that may outlive a cancelled request. An event loop references its tasks weakly.
_settling: set[asyncio.Future[None]] = set()


class _Observer:
    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.passage = Passage()
        self._scope, self._receive, self._send = scope, receive, send
        self._is_replaced = False
        self._cors: list[tuple[bytes, bytes]] = []
        self._bytes_left = math.inf

    async def send(self, message: Message) -> None:
        passage = self.passage
        if message["type"] == "http.response.start" and (passage.pending or passage.awaits_end):
            status, headers = message["status"], [(name, value) for name, value in message.get("headers", ())]
            message = {**message, "headers": headers}
            try:
                await passage.respond(status, lambda: ResponseHead(status, httpx.Headers(headers)))
            except Denial as denial:
                self._is_replaced = True
                self._cors = [header for header in headers if header[0].startswith((b"access-control-", b"vary"))]
                await send_error(self._scope.get("app"), denial, self._scope, self._receive, self._forward)
        if not self._is_replaced:
            await self._forward(message)

    async def _forward(self, message: Message) -> None:
        if self.passage.headers and message["type"] in ("http.response.start", "websocket.accept"):
            headers = list(message.get("headers") or ())
            present = {name.lower() for name, _ in headers}
            headers += [each for each in (*encoded(self.passage.headers), *self._cors) if each[0] not in present]
            message = {**message, "headers": headers}
        # Settle first. Otherwise the client's next request could find its own permit still held.
        if self.passage.awaits_end and self._is_last(message):
            await self.finish()
        await self._send(message)

    def _is_last(self, message: Message) -> bool:
        if message["type"] == "http.response.start":
            length = next((value for name, value in message["headers"] if name.lower() == b"content-length"), b"")
            if length.isdigit():
                self._bytes_left = 0 if self._scope["method"] == "HEAD" else int(length)
            return self._bytes_left == 0 or message["status"] in (204, 304)
        if message["type"] == "http.response.body":
            self._bytes_left -= len(message.get("body", b""))
            return self._bytes_left <= 0 or not message.get("more_body")
        return False

    async def finish(self) -> None:
        if not self.passage.reservations and not self.passage.pending:
            await self.passage.finish()
            return
        if is_trio():
            with sys.modules["trio"].CancelScope(shield=True):
                await self._settle()
            return
        task = asyncio.ensure_future(self._settle())
        _settling.add(task)
        task.add_done_callback(_settling.discard)
        await asyncio.shield(task)

    async def _settle(self) -> None:
        # A request that ends without an HTTP response still counts for the limits that it has passed.
        with contextlib.suppress(Denial):
            await self.passage.decide()
        await self.passage.finish()


async def observe(app: Application, scope: Scope, receive: Receive, send: Send) -> None:
    """Runs an application with a passage in its scope. The outermost caller owns the passage."""
    if PASSAGE in scope:
        await app(scope, receive, send)
        return
    observer = _Observer(scope, receive, send)
    scope[PASSAGE] = observer.passage
    try:
        await app(scope, receive, observer.send)
    except Exception as error:
        # A client must not be able to open the breaker by disconnecting.
        if type(error).__name__ not in ("ClientDisconnect", "ClientDisconnected", "WebSocketDisconnect"):
            observer.passage.has_failed = True
        raise
    finally:
        scope.pop(PASSAGE, None)
        await observer.finish()


def checking_startup(send: Send, check: Callable[[], None]) -> Send:
    """Runs a check after the application's startup code, which may add routes.

    Starlette converts the exception to `lifespan.startup.failed`, which stops the server.
    """

    async def checked_send(message: Message) -> None:
        if message["type"] == "lifespan.startup.complete":
            check()
        await send(message)

    return checked_send


@functools.cache
def observe_starlette() -> None:
    """Wraps `Starlette.__call__`, once per process.

    Starlette has no other hook that sees every response. A dependency sees neither a returned `Response` nor an error
    response, and added middleware does not see the 500 response. Requests that reach no limit pass unchanged.
    """
    starlette = importlib.import_module("starlette.applications").Starlette
    original = starlette.__call__

    @functools.wraps(original)
    async def call(app: Any, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await original(app, scope, receive, checking_startup(send, lambda: prepare(router_of(app))))
            return
        prepare(router_of(app))
        scope[APP_ROOT] = scope.get("root_path", "")
        await observe(functools.partial(original, app), scope, receive, send)

    starlette.__call__ = call
