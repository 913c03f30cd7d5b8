"""Replacement for the legacy `src.aggregator.scrapers.rate_limiters` package."""

from tollgate.compat.src.aggregator.scrapers.rate_limiters.base_limiter import BaseRateLimiter

__all__ = ["BaseRateLimiter"]
