"""Replacement for the legacy `advanced_rate_limiting` package."""

from tollgate.llm import get_advanced_rate_limiter, make_optimized_llm_call

__all__ = ["get_advanced_rate_limiter", "make_optimized_llm_call"]
