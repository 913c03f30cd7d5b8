"""Framework-independent part of the middleware."""

from __future__ import annotations

import hashlib
import inspect
import json
import logging
import math
import re
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, Callable, Generic, Optional, TypeVar, Union

from tollgate._acquire import acquire_call
from tollgate._call import Call, Policy
from tollgate._failover import ELECTION
from tollgate._labels import label_text
from tollgate._local_response import undecided
from tollgate.async_client import AsyncClient
from tollgate.client import Client
from tollgate.models import AcquireAnswer, LimitDocument

logger = logging.getLogger("tollgate")

R = TypeVar("R")

#: Labels of the caller such as `{"user": "42", "tier": "pro"}`; None for a request that is not limited.
Labels = Optional[Mapping[str, object]]
#: Requests per minute, or the fields of a limit without `name` and `match`.
Figures = Union[int, Mapping[str, Any]]


class _DefaultTimeout(float):
    """Marks the default timeout, which an election extends. A timeout that the application sets is never exceeded."""


#: Default timeout per decision, in seconds.
TIMEOUT: float = _DefaultTimeout(1.0)
#: Endpoint shared by all requests that match no route, so that a scanner cannot create an endpoint per path.
UNMATCHED = "unmatched"
#: Valid characters of a label value.
VALUE = re.compile(r"[^\x00-\x1f\x7f-\x9f]*")
#: Maximum length of a label value in bytes.
MAX_VALUE = 256
#: Route parameters: `{id}`, `{id:int}`, `<id>`, `<int:id>`, and `(?P<id>…)` of Django's regular expressions.
PARAMETER = re.compile(r"\{(\w+)(?::\w+)?\}|<(?:[^<>:]+:)?(\w+)>")
NAMED_GROUP = re.compile(r"\(\?P<(\w+)>(?:[^()]|\([^()]*\))*\)")


@dataclass(frozen=True)
class Denial:
    """Response to a request that is denied."""

    status: int
    headers: Mapping[str, str]
    detail: str
    #: The problem document (RFC 9457).
    body: bytes


class Gate:
    """Applies the middleware options to requests."""

    def __init__(
        self,
        *,
        excluded: Sequence[str] = (),
        limits: Optional[Mapping[str, Figures]] = None,
        prefix: str = "app",
        shadow: bool = False,
        fallback: Policy = "local",
    ) -> None:
        if isinstance(excluded, str):
            raise TypeError("excluded: must be a list of paths, not a string")
        self._excluded = tuple(excluded)
        self._limits = {name: _limit(figures) for name, figures in (limits or {}).items()}
        self._prefix = prefix
        self._shadow = shadow
        self._fallback = fallback
        self._logged: set[type] = set()

    def excludes(self, path: str) -> bool:
        """True if requests for this path are not limited."""
        return any(fnmatchcase(path, pattern) for pattern in self._excluded)

    def call(self, method: str, endpoint: str, labels: Mapping[str, object]) -> Call[AcquireAnswer]:
        """Builds the acquire call for a request."""
        names = (f"{method} {endpoint}", endpoint, method, "*")
        limit = next((self._limits[name] for name in names if name in self._limits), None) if self._limits else None
        texts = {"method": method, **{name: _value(value) for name, value in labels.items()}}
        return acquire_call(endpoint, texts, {"limit": limit, "prefix": self._prefix}, self._fallback)

    def client_options(self, timeout: float) -> dict[str, Any]:
        """Arguments for the client that a middleware creates."""
        failover_timeout = timeout + ELECTION if isinstance(timeout, _DefaultTimeout) else None
        return {"timeout": timeout, "failover_timeout": failover_timeout, "fallback": self._fallback}

    def failed(self, error: Exception, *, is_identified: bool) -> AcquireAnswer:
        """Handles an error. `identify` errors follow the policy. A rejected call is denied, as a ban may apply."""
        is_allowed = not is_identified and self._fallback != "deny"
        if type(error) not in self._logged:
            self._logged.add(type(error))
            outcome = "allowed" if is_allowed else "denied"
            logger.error(
                "request %s without a decision; further errors of this kind are not logged", outcome, exc_info=error
            )
        return undecided(is_allowed=is_allowed)

    def denial(self, answer: Optional[AcquireAnswer]) -> Optional[Denial]:
        """Returns the response for a denied request, or None if the request is allowed or exempt."""
        if answer is None or answer or self._shadow:
            return None
        headers = dict(answer.headers)
        if answer.retry_after_ms is not None:
            headers.setdefault("retry-after", str(math.ceil(answer.retry_after_ms / 1000)))
        if answer.degraded and not answer.limits:
            return _problem(503, "about:blank", "Service Unavailable", "The rate limiter cannot be reached.", headers)
        violated = [limit.name for limit in answer.limits if not limit.allowed]
        detail = f"The request was denied by {', '.join(violated)}."
        kind = "https://iana.org/assignments/http-problem-types#quota-exceeded"
        return _problem(429, kind, "Quota exceeded", detail, headers, **{"violated-policies": violated})


class AsyncGate(Gate, Generic[R]):
    """Rate limit check for asyncio middleware."""

    def __init__(
        self,
        identify: Callable[[R], Union[Labels, Awaitable[Labels]]],
        url: Union[str, Sequence[str], None],
        client: Optional[AsyncClient],
        timeout: float = TIMEOUT,
        **options: Any,
    ) -> None:
        super().__init__(**options)
        self._identify = identify
        self._client = client or AsyncClient(url, **self.client_options(timeout))

    async def decide(self, request: R, method: str, endpoint: Callable[[R], str]) -> Optional[AcquireAnswer]:
        """Returns the decision, or None if the request is exempt."""
        call = None
        try:
            labels = self._identify(request)
            if inspect.isawaitable(labels):
                labels = await labels
            if labels is None:
                return None
            call = self.call(method, endpoint(request), labels)
            return await self._client.send(call)
        except Exception as error:  # noqa: BLE001 - must not crash the application
            return self.failed(error, is_identified=call is not None)


class BlockingGate(Gate, Generic[R]):
    """Rate limit check for blocking middleware."""

    def __init__(
        self,
        identify: Callable[[R], Labels],
        url: Union[str, Sequence[str], None],
        client: Optional[Client],
        timeout: float = TIMEOUT,
        **options: Any,
    ) -> None:
        super().__init__(**options)
        self._identify = identify
        self._client = client or Client(url, **self.client_options(timeout))

    def decide(self, request: R, method: str, endpoint: Callable[[R], str]) -> Optional[AcquireAnswer]:
        """Returns the decision, or None if the request is exempt."""
        call = None
        try:
            labels = self._identify(request)
            if labels is None:
                return None
            call = self.call(method, endpoint(request), labels)
            return self._client.send(call)
        except Exception as error:  # noqa: BLE001 - must not crash the application
            return self.failed(error, is_identified=call is not None)


def _problem(status: int, kind: str, title: str, detail: str, headers: Mapping[str, str], **others: object) -> Denial:
    problem = {"type": kind, "title": title, "status": status, "detail": detail, **others}
    return Denial(status, {"content-type": "application/problem+json", **headers}, detail, json.dumps(problem).encode())


def _limit(figures: Figures) -> LimitDocument:
    return LimitDocument(requests_per_minute=figures) if isinstance(figures, int) else LimitDocument(**figures)


def _value(value: object) -> str:
    """Converts a label value to text.

    Values that the API rejects are replaced by their digest. Otherwise a client could evade its limit with a name that
    is too long.
    """
    text = str(label_text(value) if isinstance(value, bool) else value)
    encoded = text.encode("utf-8", "surrogatepass")
    is_taken = len(encoded) <= MAX_VALUE and VALUE.fullmatch(text) and text.isprintable()
    return text if is_taken else hashlib.sha256(encoded).hexdigest()


def endpoint_of(template: str) -> str:
    """Endpoint of a route: its template without the leading `/`, or `/` for the root.

    Parameters such as `{id}` or `<int:id>` become `_id`. Other invalid characters are replaced by `_`.
    """
    named = NAMED_GROUP.sub(r"_\1", template.lstrip("^").rstrip("$"))
    named = PARAMETER.sub(lambda match: f"_{match[1] or match[2]}", named)
    return re.sub(r"[^A-Za-z0-9._/-]", "_", named.lstrip("/"))[:128] or "/"
