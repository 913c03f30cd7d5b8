"""Middleware for any WSGI application. For automatic route detection, use `tollgate.flask` or `tollgate.django`.

```python
application = RateLimitMiddleware(application, lambda environ: {"user": environ["REMOTE_ADDR"]}, endpoint="shop")
```
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Callable, Optional, Union

from tollgate._call import Policy
from tollgate._gate import TIMEOUT, BlockingGate, Figures, Labels
from tollgate.client import Client

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIApplication, WSGIEnvironment


class RateLimitMiddleware:
    """Rate limits the requests of an application. Denied requests get a 429."""

    def __init__(
        self,
        app: WSGIApplication,
        identify: Callable[[WSGIEnvironment], Labels],
        url: Union[str, Sequence[str], None] = None,
        *,
        endpoint: Union[str, Callable[[WSGIEnvironment], str]],
        excluded: Sequence[str] = (),
        limits: Optional[Mapping[str, Figures]] = None,
        prefix: str = "app",
        shadow: bool = False,
        fallback: Policy = "local",
        timeout: float = TIMEOUT,
        client: Optional[Client] = None,
    ) -> None:
        """Wraps an application. The arguments match `tollgate.asgi.RateLimitMiddleware`, except for `endpoint`.

        `endpoint` is required. It is a string, or a function that takes the WSGI environment and returns one. Use a
        route template such as `users/_id`, because raw paths have too many distinct values.
        """
        self._app = app
        self._endpoint = endpoint if callable(endpoint) else lambda _: endpoint
        options = {"excluded": excluded, "limits": limits, "prefix": prefix, "shadow": shadow, "fallback": fallback}
        self._gate = BlockingGate(identify, url, client, timeout, **options)

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        """Handles a request."""
        if self._gate.excludes(environ.get("PATH_INFO", "")):
            return self._app(environ, start_response)
        answer = self._gate.decide(environ, environ["REQUEST_METHOD"], self._endpoint)
        denial = self._gate.denial(answer)
        if denial is not None:
            status = f"{denial.status} {HTTPStatus(denial.status).phrase}"
            start_response(status, [*denial.headers.items(), ("content-length", str(len(denial.body)))])
            return [denial.body]

        added = [] if answer is None else list(answer.headers.items())

        def start_with_headers(status: str, headers: list[tuple[str, str]], *error: Any) -> Callable[[bytes], object]:
            return start_response(status, [*headers, *added], *error)

        return self._app(environ, start_with_headers)
