"""Middleware for Django.

```python
MIDDLEWARE = [..., "tollgate.django.RateLimitMiddleware"]
TOLLGATE = {"identify": "shop.limits.identify"}
```

`identify` is a function or its dotted path. It takes the request and returns the caller's labels, such as `{"user":
"42"}`, or None to exempt the request. The other keys are the arguments of `tollgate.asgi.RateLimitMiddleware`: `url`,
`excluded`, `limits`, `prefix`, `shadow`, `fallback`, `timeout`, `client`.
"""

from __future__ import annotations

from typing import Any, Callable, Optional

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.utils.module_loading import import_string

from tollgate._gate import BlockingGate, endpoint_of


class RateLimitMiddleware:
    """Rate limits the requests of all views. Denied requests get a 429."""

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        """Reads the settings."""
        options = dict(getattr(settings, "TOLLGATE", {}))
        if "identify" not in options:
            raise ImproperlyConfigured("TOLLGATE: set `identify` to a function that returns the caller's labels")
        identify = options.pop("identify")
        if isinstance(identify, str):
            identify = import_string(identify)
        self._get_response = get_response
        self._gate: BlockingGate[HttpRequest] = BlockingGate(
            identify, options.pop("url", None), options.pop("client", None), **options
        )

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        """Handles a request, and adds the headers of the decision to the response."""
        response = self._get_response(request)
        for name, value in getattr(request, "tollgate_headers", {}).items():
            response.headers.setdefault(name, value)
        return response

    def process_view(self, request: HttpRequest, *_: Any) -> Optional[HttpResponse]:
        """Response to a denied request; None if the view may run.

        Django has resolved the route at this point.
        """
        if self._gate.excludes(request.path):
            return None
        answer = self._gate.decide(request, request.method or "", _endpoint)
        denial = self._gate.denial(answer)
        if denial is not None:
            return HttpResponse(denial.body, status=denial.status, headers=dict(denial.headers))
        if answer is not None:
            request.tollgate_headers = answer.headers
        return None


def _endpoint(request: HttpRequest) -> str:
    match = request.resolver_match
    return endpoint_of(match.route if match else "")
