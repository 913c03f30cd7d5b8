"""Rate limit decorators for Starlette. For FastAPI, use `tollgate.fastapi`.

```python
limiter = RateLimit()


@limiter.limit("5/minute")
async def search(request): ...


app = Starlette(routes=[Route("/search", search)])
```
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Callable, Optional, Union

from starlette.applications import Starlette
from starlette.requests import HTTPConnection, Request
from starlette.types import Receive, Scope

from tollgate._call import Policy
from tollgate._gate import TIMEOUT, Gate, MiddlewareOptions, Placed
from tollgate._web.addresses import PEER_ADDRESS
from tollgate._web.asgi_middleware import GateMiddleware, middleware_limits
from tollgate._web.asgi_observer import observe_starlette, observer_of
from tollgate._web.callbacks import Labels
from tollgate._web.limit import Figures, Identify, Limit, LimitOptions, Rates
from tollgate._web.plan import Checkpoint, F, exempt
from tollgate._web.resets import reset_passage, reset_route
from tollgate._web.starlette_checkpoints import decorator
from tollgate._web.starlette_routes import Target, layers_of, router_of, targets
from tollgate.asgi import Application
from tollgate.async_client import AsyncClient

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["RateLimit", "exempt", "reset", "reset_request"]


class RateLimit:
    """Creates decorators that share a client and options. With an application, it also checks every route."""

    def __init__(
        self,
        app: Optional[Starlette] = None,
        *,
        identify: Identify = PEER_ADDRESS,
        url: Union[str, Sequence[str], None] = None,
        excluded: Sequence[str] = (),
        limits: Optional[Mapping[str, Figures]] = None,
        prefix: str = "app",
        shadow: bool = False,
        fallback: Optional[Policy] = None,
        timeout: float = TIMEOUT,
        client: Optional[AsyncClient] = None,
        **options: Unpack[MiddlewareOptions],
    ) -> None:
        """The arguments match `tollgate.asgi.RateLimitMiddleware`, but functions take a `Request`, not the scope."""
        self._gate = Gate(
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
        if app is not None:
            self.init_app(app)

    def init_app(self, app: Starlette) -> None:
        """Adds the middleware to an application."""
        observe_starlette()
        if not any(each.kwargs.get("gate") is self._gate for each in app.user_middleware):
            app.add_middleware(GateMiddleware, gate=self._gate, request_of=_request_of)
        self._gate.is_installed = True

    @property
    def enabled(self) -> bool:
        """Set to False to stop counting and denying requests."""
        return self._gate.enabled

    @enabled.setter
    def enabled(self, value: bool) -> None:
        self._gate.enabled = value

    def limit(self, figures: Optional[Rates] = None, **options: Unpack[LimitOptions]) -> Callable[[F], F]:
        """Creates a decorator, which goes below that of the route. For the arguments, see `tollgate.web.Limit`."""
        return decorator(Checkpoint(lambda: self._gate, Limit(figures, **options)))

    exempt = staticmethod(exempt)


def _request_of(scope: Scope, receive: Receive) -> Request:
    """The handshake of a WebSocket is an HTTP request too, so one function can identify both."""
    return Request(scope if scope["type"] == "http" else {**scope, "type": "http"}, receive)


async def reset(app: Application, route: str, caller: Labels) -> int:
    """Refills a caller's buckets on a route, and returns their number.

    Args:
        app: The application.
        route: A key as in `limits`, such as `"POST /login"` or `"*"`.
        caller: The result of `identify` for the caller.
    """
    of_middleware = middleware_limits(app)

    def limits_on(target: Target, method: str) -> list[Placed]:
        return [*of_middleware(target, method), *(target.placed(step) for step in target.plan(method) if step)]

    routes = [(target.route(), target) for target in targets(router_of(layers_of(app)[-1]))]
    return await reset_route(route, caller, routes, limits_on)


async def reset_request(request: HTTPConnection) -> int:
    """Refills the route's buckets that a request was charged to, and returns their number."""
    observer = observer_of(request.scope)
    return await reset_passage(observer.passage if observer else None)
