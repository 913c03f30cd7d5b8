"""Replacement for the legacy `advanced_rate_limiting.utilities` module and script."""

from __future__ import annotations

import sys
from typing import Any, Optional

from tollgate.llm import get_advanced_rate_limiter
from tollgate.llm._commands import main

__all__ = ["export_analytics", "get_advanced_rate_limiter", "get_stats", "invalidate_cache", "main"]


def invalidate_cache(context: Optional[str] = None, tag: Optional[str] = None) -> None:
    """Invalidates cached responses in all running programs, or raises `TollgateError`."""
    get_advanced_rate_limiter().invalidate_cache(context, tag, strict=True)


def get_stats() -> dict[str, Any]:
    """Returns the statistics of all programs, or raises `TollgateError`."""
    return get_advanced_rate_limiter().get_comprehensive_stats(all_programs=True)


def export_analytics() -> dict[str, Any]:
    """Returns the analytics of all programs, or raises `TollgateError`."""
    return get_advanced_rate_limiter().export_analytics(all_programs=True)


if __name__ == "__main__":
    sys.exit(main())
