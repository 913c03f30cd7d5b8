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

    The endpoint is the route template, such as `users/_id` for `/users/{id}`. The `method` label is the HTTP method.
    Responses include the `RateLimit` and `RateLimit-Policy` headers. Bodies are streamed unchanged, and WebSockets are
    not limited.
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
            app: The ASGI application.
            identify: Takes the scope and returns the caller's labels, such as `{"user": "42", "tier": "pro"}`, or None
                to exempt the request. May be a coroutine function.
            url: One or more node URLs. Default: TOLLGATE_URL.
            endpoint: Takes the scope and returns the endpoint, for applications without Starlette routes.
            excluded: Paths to exempt, such as `["/health", "/static/*"]`.
            limits: Additional limits by method and endpoint: `{"GET users/_id": 600, "POST": 60}`. A key is a method,
                an endpoint, both, or `*`. The most specific key applies.
            prefix: Namespace of the requests.
            shadow: True to count requests without denying any.
            fallback: Policy while Tollgate is unavailable: `"local"` enforces the last known limits in this process,
                `"allow"` allows all requests, and `"deny"` responds with 503. If `identify` raises, the request is
                allowed unless the policy is `"deny"`.
            timeout: Timeout per decision in seconds. Default: 1, or 5 during a leader election.
            client: Existing client to use instead of creating one.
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
    """Returns the endpoint of a request, derived from its Starlette route."""
    template = _template(getattr(scope.get("app"), "routes", ()), scope)
    return UNMATCHED if template is None else endpoint_of(template)


def _template(routes: Sequence[Any], scope: Scope) -> Optional[str]:
    """Returns the template of the first matching Starlette route, including mounted routes.

    Middleware runs before routing, so it must match the routes itself.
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
