"""Replacement for the legacy `src.utils.rate_limiter` module."""

from tollgate.rate_limiter import RateLimiter

__all__ = ["RateLimiter"]
