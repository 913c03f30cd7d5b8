"""The headers of a decision, and the response to a denied request. No I/O."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any, NamedTuple, Optional

from tollgate._local_response import UNAVAILABLE_RETRY
from tollgate._matching import GUARD
from tollgate.models import AcquireAnswer

QUOTA_EXCEEDED = "https://iana.org/assignments/http-problem-types#quota-exceeded"
UNREACHABLE = "The rate limiter cannot be reached."
PROBLEM = {"content-type": "application/problem+json"}


class ResponseHead(NamedTuple):
    """The argument of `deduct_when` in ASGI and WSGI applications."""

    status_code: int
    #: Names are case-insensitive.
    headers: Mapping[str, str]


class Denial(Exception):  # noqa: N818 - a decision, not a failure
    """A denied request, with status 429 or 503, or 413 if its body is too large for a limit to read."""

    def __init__(self, status: int, detail: str, headers: Mapping[str, str], violated: Sequence[str] = ()) -> None:
        super().__init__(detail)
        self.status = status
        self.detail = detail
        #: The rate limit headers and `retry-after`.
        self.headers = headers
        #: Names of the exceeded limits.
        self.violated = violated

    @property
    def body(self) -> bytes:
        """The problem document (RFC 9457)."""
        title = HTTPStatus(self.status).phrase
        problem = {"type": "about:blank", "title": title, "status": self.status, "detail": self.detail}
        if self.status == 429:
            problem |= {"type": QUOTA_EXCEEDED, "title": "Quota exceeded", "violated-policies": self.violated}
        return json.dumps(problem).encode()


def denial_of(answer: AcquireAnswer, now: float, message: Optional[str] = None) -> Denial:
    """Converts a negative decision. `now` is the Unix time in seconds."""
    headers = {**answer.headers, **headers_of([answer], now)}
    if answer.retry_after_ms is not None:
        headers.setdefault("retry-after", str(math.ceil(answer.retry_after_ms / 1000)))
    if answer.degraded and not answer.limits:
        return Denial(503, UNREACHABLE, headers)

    violated = [limit.name for limit in answer.limits if not limit.allowed and not limit.shadow]
    if f"{GUARD}breaker_open" in violated:
        return Denial(503, "The circuit breaker of this endpoint is open.", headers)
    return Denial(429, message or f"The request was denied by {', '.join(violated)}.", headers, violated)


def failure(detail: str) -> Denial:
    """Denies a request that has no decision although the cluster may be available."""
    return Denial(503, detail, {"retry-after": str(math.ceil(UNAVAILABLE_RETRY))})


def headers_of(answers: Sequence[AcquireAnswer], now: float) -> dict[str, str]:
    """The `RateLimit` headers of all limits, and the `X-RateLimit` headers of the strictest.

    A limit that is in several responses is described by the last one.
    """
    headers = {}
    for name in ("ratelimit-policy", "ratelimit"):
        items: list[str] = []
        for added in (answer.headers[name].split(", ") for answer in answers if name in answer.headers):
            limit_names = {item.partition(";")[0] for item in added}
            items = [item for item in items if item.partition(";")[0] not in limit_names] + added
        if items:
            headers[name] = ", ".join(items)

    if limits := [limit for answer in answers for limit in answer.limits if not limit.name.startswith(GUARD)]:
        strictest = min(
            limits, key=lambda each: (bool(each.shadow), each.allowed, each.remaining, -each.reset_after_ms)
        )
        headers["x-ratelimit-limit"] = str(strictest.limit)
        headers["x-ratelimit-remaining"] = str(strictest.remaining)
        headers["x-ratelimit-reset"] = str(math.ceil(now + strictest.reset_after_ms / 1000))
    return headers


def is_preflight(method: str, environ: Mapping[str, object]) -> bool:
    """True for a CORS preflight. Any client can send these headers."""
    return method == "OPTIONS" and "HTTP_ORIGIN" in environ and "HTTP_ACCESS_CONTROL_REQUEST_METHOD" in environ


def is_asgi_preflight(scope: Mapping[str, Any]) -> bool:
    """Like `is_preflight`, for an ASGI scope."""
    required = {b"origin", b"access-control-request-method"}
    return scope.get("method") == "OPTIONS" and required.issubset(name for name, _ in scope["headers"])
