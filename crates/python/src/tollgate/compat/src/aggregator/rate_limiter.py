"""Replacement for the legacy `src.aggregator.rate_limiter` module. Its `RateLimiter` is `AggregatorRateLimiter`."""

from tollgate.rate_limiter import AggregatorRateLimiter as RateLimiter

__all__ = ["RateLimiter"]
