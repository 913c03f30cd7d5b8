"""Replacement for the legacy `src.aggregator` package."""

from tollgate.compat.src.aggregator.rate_limiter import RateLimiter

__all__ = ["RateLimiter"]
