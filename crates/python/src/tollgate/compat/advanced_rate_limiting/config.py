"""Replacement for the legacy `advanced_rate_limiting.config` module."""

from tollgate.llm import AdvancedRateLimitSystem, get_advanced_rate_limiter, make_optimized_llm_call

__all__ = ["AdvancedRateLimitSystem", "get_advanced_rate_limiter", "make_optimized_llm_call"]
