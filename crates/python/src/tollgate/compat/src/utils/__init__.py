"""Replacement for the legacy `src.utils` package."""

from tollgate.compat.src.utils.rate_limiter import RateLimiter

__all__ = ["RateLimiter"]
