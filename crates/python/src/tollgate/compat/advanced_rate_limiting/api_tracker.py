"""Replacement for the legacy `advanced_rate_limiting.api_tracker` module."""

from __future__ import annotations

import time
from typing import Any, Optional

from tollgate._gate import endpoint_of
from tollgate.llm import get_advanced_rate_limiter
from tollgate.llm._counts import stats

__all__ = ["APICallTracker"]


class APICallTracker:
    """Reads the call statistics that the optimiser records in all programs."""

    def get_stats(self, minutes: float = 15, func_name: Optional[str] = None) -> dict[str, Any]:
        """Returns the calls, errors and latency of the last `minutes`, or raises `TollgateError`."""
        if not minutes > 0:
            raise ValueError("minutes: must be positive")
        endpoint = None if func_name is None else endpoint_of(func_name)
        rows = (row for program in get_advanced_rate_limiter().programs() for row in program.report.rows)
        return stats((row for row in rows if endpoint in (None, row.endpoint)), time.time() - 60 * minutes)

    def cleanup(self) -> None:
        """Removes records older than `MAISD_STATS_RETENTION_HOURS`."""
        get_advanced_rate_limiter().cleanup()
