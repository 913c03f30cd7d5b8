"""Middleware for FastAPI, Starlette and any other ASGI application.

```python
app = FastAPI()
app.add_middleware(RateLimitMiddleware, identify=lambda scope: {"user": scope["client"][0]})
```
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Mapping, MutableMapping, Sequence
from typing import Any, Callable, Optional, Union

from tollgate._call import Policy
from tollgate._gate import TIMEOUT, UNMATCHED, AsyncGate, Denial, Figures, Labels, endpoint_of
from tollgate.async_client import AsyncClient
from tollgate.models import AcquireAnswer

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Application = Callable[[Scope, Receive, Send], Awaitable[None]]


class RateLimitMiddleware:
    """Rate limits the HTTP requests of an application. Denied requests get a 429.

    The endpoint is the template of the route, such as `users/_id` for `/users/{id}`, and the label `method` is that of
    the request. Responses have the headers `RateLimit` and `RateLimit-Policy`. Bodies are streamed unchanged, and
    websockets are not limited.
    """

    def __init__(
        self,
        app: Application,
        identify: Callable[[Scope], Union[Labels, Awaitable[Labels]]],
        url: Union[str, Sequence[str], None] = None,
        *,
        endpoint: Optional[Callable[[Scope], str]] = None,
        excluded: Sequence[str] = (),
        limits: Optional[Mapping[str, Figures]] = None,
        prefix: str = "app",
        shadow: bool = False,
        fallback: Policy = "local",
        timeout: float = TIMEOUT,
        client: Optional[AsyncClient] = None,
    ) -> None:
        """Wraps an application.

        Args:
            app: The application.
            identify: Function from the scope to the labels of the caller, such as `{"user": "42", "tier": "pro"}`, or
                to None for a request that is not limited. It may be a coroutine function.
            url: Addresses of Tollgate. Default: TOLLGATE_URL.
            endpoint: Function from the scope to the endpoint, for applications without routes of Starlette.
            excluded: Paths that are not limited, such as `["/health", "/static/*"]`.
            limits: Additional limits by method and endpoint: `{"GET users/_id": 600, "POST": 60}`.
                A key is a method and an endpoint, one of them, or `*`. The most specific one applies.
            prefix: Namespace of the requests.
            shadow: True to count requests without denying any.
            fallback: Policy while Tollgate is unavailable: `"local"` applies the last known limits in this process,
                `"allow"` allows all requests, `"deny"` answers with 503. If `identify` raises, requests are allowed
                unless this is `"deny"`.
            timeout: Deadline of a decision in seconds. Default: 1, or 5 while the cluster elects a leader.
            client: Client to use instead of a new one.
        """
        self._app = app
        self._endpoint = endpoint or route_endpoint
        options = {"excluded": excluded, "limits": limits, "prefix": prefix, "shadow": shadow, "fallback": fallback}
        self._gate = AsyncGate(identify, url, client, timeout, **options)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles a request."""
        if scope["type"] != "http" or self._gate.excludes(scope["path"]):
            await self._app(scope, receive, send)
            return
        answer = await self._gate.decide(scope, scope["method"], self._endpoint)
        denial = self._gate.denial(answer)
        if denial is not None:
            await _respond(send, denial)
        else:
            await self._app(scope, receive, _with_headers(send, answer))


def _with_headers(send: Send, answer: Optional[AcquireAnswer]) -> Send:
    """Adds the headers of the decision to the response."""
    if answer is None or not answer.headers:
        return send
    headers = _encoded(answer.headers)

    async def send_with_headers(message: Message) -> None:
        if message["type"] == "http.response.start":
            message = {**message, "headers": [*message.get("headers", ()), *headers]}
        await send(message)

    return send_with_headers


async def _respond(send: Send, denial: Denial) -> None:
    headers = _encoded({**denial.headers, "content-length": str(len(denial.body))})
    await send({"type": "http.response.start", "status": denial.status, "headers": headers})
    await send({"type": "http.response.body", "body": denial.body})


def _encoded(headers: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
    return [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers.items()]


def route_endpoint(scope: Scope) -> str:
    """The endpoint of a request, by the routes of Starlette."""
    template = _template(getattr(scope.get("app"), "routes", ()), scope)
    return UNMATCHED if template is None else endpoint_of(template)


def _template(routes: Sequence[Any], scope: Scope) -> Optional[str]:
    """The template of the first route of Starlette that matches, those within mounts included.

    A middleware runs before the routes are looked at, so this does it for itself.
    """
    # FastAPI represents an included router by one route, and has a function that lists its routes.
    listed = getattr(sys.modules.get("fastapi.routing"), "iter_route_contexts", iter)
    for route in listed(routes):
        match, child_scope = route.matches(scope)
        if match.name != "NONE":
            inner = getattr(route, "routes", None)
            within = _template(inner, {**scope, **child_scope}) if inner else ""
            return None if within is None else f"{route.path}{within}"
    return None
