"""Middleware for FastAPI, Starlette and any other ASGI application.

```python
app = FastAPI()
app.add_middleware(RateLimitMiddleware, limits={"*": "600/minute"})
```
"""

from __future__ import annotations

from collections.abc import Awaitable, Mapping, MutableMapping, Sequence
from typing import TYPE_CHECKING, Any, Callable, Optional, Union

from tollgate._call import Policy
from tollgate._gate import TIMEOUT, Gate, MiddlewareOptions
from tollgate._web.addresses import PEER_ADDRESS
from tollgate._web.asgi_middleware import GateMiddleware
from tollgate._web.asgi_observer import observer_of
from tollgate._web.callbacks import Labels, callback
from tollgate._web.limit import Figures
from tollgate._web.starlette_routes import resolve, router_of
from tollgate.async_client import AsyncClient

if TYPE_CHECKING:
    from typing_extensions import Unpack

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Application = Callable[[Scope, Receive, Send], Awaitable[None]]


class RateLimitMiddleware(GateMiddleware):
    """Rate limits the HTTP requests of an application. Denied requests get a 429.

    The endpoint is the route template, such as `users/_id` for `/users/{id}`. The `method` label is the HTTP method.
    Responses include the `RateLimit`, `RateLimit-Policy` and `X-RateLimit-*` headers. Bodies are streamed unchanged.
    The handshake of a WebSocket counts as a GET request, and gets 403 if it is denied.
    """

    def __init__(
        self,
        app: Application,
        identify: Union[
            Callable[[Scope], Union[Labels, Awaitable[Labels]]], Callable[[], Union[Labels, Awaitable[Labels]]]
        ] = PEER_ADDRESS,
        url: Union[str, Sequence[str], None] = None,
        *,
        endpoint: Optional[Callable[[Scope], str]] = None,
        excluded: Sequence[str] = (),
        limits: Optional[Mapping[str, Figures]] = None,
        prefix: str = "app",
        shadow: bool = False,
        fallback: Optional[Policy] = None,
        timeout: float = TIMEOUT,
        client: Optional[AsyncClient] = None,
        **options: Unpack[MiddlewareOptions],
    ) -> None:
        """Wraps an application.

        Args:
            app: The ASGI application.
            identify: Takes the scope and returns the caller's labels, such as `{"user": "42", "tier": "pro"}`, a key,
                or None to exempt the request. May be a coroutine function, which can await `read_body`. If it fails,
                the request gets 503. Default: the peer's address.
            url: One or more node URLs. Default: TOLLGATE_URL.
            endpoint: Takes the scope and returns the endpoint, for applications without Starlette routes.
            excluded: Paths to exempt, such as `["/health", "/static/*"]`.
            limits: Limits by method and route: `{"GET /users/{id}": "10/second", "POST": 60}`. A key is a method, a
                route, both, or `*`. The most specific key applies. A key that matches no route fails at startup.
            prefix: Namespace of the requests.
            shadow: True to count requests without denying any.
            fallback: Policy for a request that the cluster does not decide in time. By default, it gets 503, as with
                `"deny"`. `"allow"` allows it. `"local"` enforces this process's share of the last known limits while no
                node responds.
            timeout: Timeout per decision in seconds, including the wait for an election or a restart. Default: 5.
            client: Existing client to use instead of creating one. Its URLs and timeouts replace `url` and `timeout`.
                If it has a fallback, that decides during an outage.
            **options: `default_limits` is short for the key `*`. `application_limits` have one bucket per caller for
                all routes. `cost` is the cost of a request, or a function that returns it. `enabled=False` counts and
                denies nothing. `exempt_preflights=True` exempts CORS preflights even if they run a handler.
                `report_failures=True` reports 5xx responses to the endpoint's circuit breaker.
        """
        gate = Gate(
            AsyncClient,
            identify,
            url,
            client,
            timeout,
            excluded=excluded,
            limits=limits,
            prefix=prefix,
            shadow=shadow,
            fallback=fallback,
            **options,
        )
        super().__init__(
            app, gate, None if endpoint is None or endpoint is route_endpoint else callback("endpoint", endpoint)
        )


async def read_body(scope: Scope) -> bytes:
    """Returns the body of a request to a function of a limit, such as `identify`. The application can still read it.

    A request whose body exceeds 1 MiB gets 413 instead.
    """
    observer = observer_of(scope)
    if observer is None or observer.body is None:
        raise RuntimeError("`read_body` needs a request that `RateLimitMiddleware` is serving")
    return await observer.body.read()


def route_endpoint(scope: Scope) -> str:
    """Returns the endpoint of a request, derived from its Starlette route."""
    return resolve(router_of(scope.get("app")), scope).route().endpoint
