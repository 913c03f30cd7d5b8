"""Replacement for the legacy `src.aggregator.scrapers.rate_limiters.base_limiter` module."""

from tollgate.rate_limiter import BaseRateLimiter

__all__ = ["BaseRateLimiter"]
