"""Per-route rate limits for FastAPI.

```python
@app.get("/search", dependencies=[Depends(limit(60, identify=lambda request: {"user": request.client.host}))])
async def search(q: str): ...
```
"""

from __future__ import annotations

from collections.abc import Awaitable, Coroutine, Mapping, Sequence
from typing import Any, Callable, Optional, Union

from fastapi import HTTPException, Request, Response

from tollgate._call import Policy
from tollgate._gate import TIMEOUT, AsyncGate, Figures, Labels
from tollgate.asgi import route_endpoint
from tollgate.async_client import AsyncClient


def _nobody(_: Request) -> Mapping[str, object]:
    return {}


def limit(
    figures: Optional[Figures] = None,
    *,
    identify: Callable[[Request], Union[Labels, Awaitable[Labels]]] = _nobody,
    url: Union[str, Sequence[str], None] = None,
    prefix: str = "app",
    shadow: bool = False,
    fallback: Policy = "local",
    timeout: float = TIMEOUT,
    client: Optional[AsyncClient] = None,
) -> Callable[[Request, Response], Coroutine[Any, Any, None]]:
    """Creates a dependency that raises an `HTTPException` with status 429 if the request is denied.

    Args:
        figures: Requests per minute, or limit fields such as `{"rate": 5, "per": "1s"}`. Each combination of labels has
            its own bucket. Default: only the cluster's limits apply.
        identify: Takes the request and returns the caller's labels, or None to exempt the request. Default: all
            requests share the limit.
        url: One or more node URLs. Default: TOLLGATE_URL.
        prefix: Namespace of the requests.
        shadow: True to count requests without denying any.
        fallback: Policy while Tollgate is unavailable, as in `tollgate.asgi.RateLimitMiddleware`.
        timeout: Timeout per decision in seconds. Default: 1, or 5 during a leader election.
        client: Existing client to use instead of creating one.
    """
    limits = None if figures is None else {"*": figures}
    gate = AsyncGate(identify, url, client, timeout, limits=limits, prefix=prefix, shadow=shadow, fallback=fallback)

    async def check(request: Request, response: Response) -> None:
        answer = await gate.decide(request, request.method, lambda request: route_endpoint(request.scope))
        denial = gate.denial(answer)
        if denial is not None:
            raise HTTPException(denial.status, denial.detail, dict(denial.headers))
        if answer is not None:
            response.headers.update(answer.headers)

    return check
