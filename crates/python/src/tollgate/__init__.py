"""Python client for Tollgate, a clustered rate limiter.

`Client` and `AsyncClient` wrap the HTTP API. `RateLimiter` has the interface of the legacy Redis limiter. Middleware is
in `tollgate.asgi`, `.fastapi`, `.flask`, `.wsgi` and `.django`. The LLM call optimiser is in `tollgate.llm`.
"""

from tollgate.async_client import AsyncClient, AsyncReservation
from tollgate.client import Client, Reservation
from tollgate.errors import (
    ConnectionFailed,
    ConnectionLost,
    DeadlineExceeded,
    NotServed,
    RateLimitExceeded,
    Refused,
    TollgateError,
    Unavailable,
    UnexpectedAnswer,
)
from tollgate.rate_limiter import AggregatorRateLimiter, BaseRateLimiter, RateLimiter

__all__ = [
    "AggregatorRateLimiter",
    "AsyncClient",
    "AsyncReservation",
    "BaseRateLimiter",
    "Client",
    "ConnectionFailed",
    "ConnectionLost",
    "DeadlineExceeded",
    "NotServed",
    "RateLimitExceeded",
    "RateLimiter",
    "Refused",
    "Reservation",
    "TollgateError",
    "Unavailable",
    "UnexpectedAnswer",
]
