"""Explains why a node rejected a call, and how to fix it."""

from __future__ import annotations

from typing import Optional

from tollgate.errors import NotServed, Refused

_INVALID_TOKEN = (
    "The application's API token was rejected by the rate limiter, or is missing. "  # noqa: S105 - not a token
    "Set TOLLGATE_TOKEN to a valid token with the scope `acquire`."
)
_FORBIDDEN_TOKEN = (
    "The application's API token was rejected by the rate limiter. "  # noqa: S105
    "Set TOLLGATE_TOKEN to a token with the scope `acquire` that covers the request's prefix and labels."
)
#: A 429 without a decision reports too many invalid tokens.
_ADVICE = {401: _INVALID_TOKEN, 403: _FORBIDDEN_TOKEN, 429: _INVALID_TOKEN}
#: The `type` of the problem for an endpoint whose queue is full.
QUEUE_FULL = "urn:tollgate:problem:queue-full"


class QueueFull(NotServed):
    """An endpoint's queue is full. The cluster is available, so a caller can wait as it does for a limit."""


class ProxyRefused(Refused):
    """A 4xx response that is not from a node. A visitor may be able to provoke it, so it is not an outage."""


def token_advice(error: object) -> Optional[str]:
    """The cause and the fix, if a node rejected the token. It has no details, so visitors may see it."""
    return _ADVICE.get(error.status) if isinstance(error, Refused) and not isinstance(error, ProxyRefused) else None


def logged_reason(error: object) -> str:
    """The text of an error, with the fix if it concerns the token."""
    advice = token_advice(error)
    return str(error) if advice is None else f"{error}. {advice}"
