"""Responds to an exception outside Starlette's exception middleware, with the application's own handlers."""

from __future__ import annotations

import importlib
import inspect
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from tollgate._web.callbacks import is_http_error, resolved
from tollgate._web.responses import PROBLEM, Denial

if TYPE_CHECKING:
    from tollgate.asgi import Receive, Scope, Send

#: Attribute of an HTTP exception that holds the denial it was made from.
CARRIED = "_tollgate_denial"
#: The close code of a denied WebSocket (RFC 6455).
POLICY_VIOLATION = 1008


def http_exception(denial: Denial, headers: Mapping[str, str]) -> Exception:
    """Converts a denial to FastAPI's exception, or to its base class if only Starlette is in use."""
    module = sys.modules.get("fastapi") or sys.modules["starlette.exceptions"]
    error: Exception = module.HTTPException(denial.status, denial.detail, {**headers, **denial.headers})
    vars(error)[CARRIED] = denial
    return error


def handler_of(app: object, error: Exception) -> Any:
    """The application's handler for an exception, other than its handler for server errors."""
    handlers = getattr(app, "exception_handlers", {})
    keys = (getattr(error, "status_code", None) if is_http_error(error) else None, *type(error).__mro__)
    return next((handlers[key] for key in keys if key in handlers and key not in (500, Exception)), None)


async def send_error(app: object, error: Exception, scope: Scope, receive: Receive, send: Send) -> None:
    """Sends the response for a denial or an HTTP exception. Raises any other exception that has no handler."""
    is_starlette = hasattr(app, "user_middleware")
    raised: Any = http_exception(error, {}) if isinstance(error, Denial) and is_starlette else error
    handler = handler_of(app, raised) if is_starlette else None
    is_custom = handler is not None and getattr(handler, "__module__", "") != "fastapi.exception_handlers"

    if isinstance(error, Denial) and not is_custom:
        await _send(send, error.status, {**PROBLEM, **error.headers}, error.body)
    elif handler is not None:
        request = sys.modules["starlette.requests"].Request({"app": app, **scope}, receive)
        in_thread = importlib.import_module("starlette.concurrency").run_in_threadpool
        is_async = inspect.iscoroutinefunction(handler)
        response = handler(request, raised) if is_async else await in_thread(handler, request, raised)
        await (await resolved(response))(scope, receive, send)
    elif is_http_error(error) and hasattr(error, "status_code"):
        body = b"" if raised.status_code in (204, 304) else str(raised.detail).encode()
        await _send(
            send, raised.status_code, {"content-type": "text/plain; charset=utf-8", **(raised.headers or {})}, body
        )
    else:
        raise error


async def close_handshake(app: object, error: Exception, send: Send) -> None:
    """Rejects a WebSocket, for which the server responds with 403. Raises an exception that has no response."""
    if not (isinstance(error, Denial) or is_http_error(error) or handler_of(app, error)):
        raise error
    await send({"type": "websocket.close", "code": POLICY_VIOLATION})


async def _send(send: Send, status: int, headers: Mapping[str, str], body: bytes) -> None:
    fields = encoded({**headers, "content-length": str(len(body))})
    await send({"type": "http.response.start", "status": status, "headers": fields})
    await send({"type": "http.response.body", "body": body})


def encoded(headers: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
    """Converts headers to their ASGI form."""
    return [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in headers.items()]
