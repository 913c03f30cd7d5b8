"""Replacement for the legacy `advanced_rate_limiting.rate_limit_manager` module."""

from __future__ import annotations

from enum import Enum

from tollgate.errors import Unavailable
from tollgate.llm import get_advanced_rate_limiter

__all__ = ["RateLimitManager", "RateLimitMode"]


class RateLimitMode(str, Enum):
    """Mode of the cluster. Setting `ADAPTIVE` restores automatic selection."""

    NORMAL = "normal"
    REDUCED = "reduced"
    EMERGENCY = "emergency"
    ADAPTIVE = "adaptive"


class RateLimitManager:
    """Reads and overrides the mode of the cluster."""

    @property
    def current_mode(self) -> RateLimitMode:
        """The mode. Raises `Unavailable` if it cannot be read."""
        mode = get_advanced_rate_limiter().get_mode()
        if mode == "unknown":
            raise Unavailable("failed to read the mode; check TOLLGATE_URL and TOLLGATE_TOKEN")
        return RateLimitMode(mode)

    def set_mode(self, mode: str) -> None:
        """Sets the mode for an hour. Needs the scope `admin`."""
        get_advanced_rate_limiter().set_mode(mode)
