"""Python client for Tollgate, a clustered rate limiter.

`Client` and `AsyncClient` wrap the HTTP API. `Limiter` paces your own code, and `RateLimiter` has the interface of the
legacy Redis limiter. Middleware is in `tollgate.asgi`, `.fastapi`, `.starlette`, `.flask`, `.wsgi` and `.django`, with
shared helpers in `tollgate.web`. The LLM call optimiser is in `tollgate.llm`.
"""

from tollgate._limit_validation import InvalidLimit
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
from tollgate.limiter import Limiter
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
    "InvalidLimit",
    "Limiter",
    "NotServed",
    "RateLimitExceeded",
    "RateLimiter",
    "Refused",
    "Reservation",
    "TollgateError",
    "Unavailable",
    "UnexpectedAnswer",
]
