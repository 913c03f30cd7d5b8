"""Replacement for the legacy `advanced_rate_limiting.optimization_strategies` module."""

from tollgate.llm import optimize_api_call

__all__ = ["optimize_api_call"]
