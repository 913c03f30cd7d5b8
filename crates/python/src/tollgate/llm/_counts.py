"""Call counts by period and function, and the statistics computed from them."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from typing import Any

from tollgate.models import LlmCallCounts

#: Maximum number of rows, which is the most that a node accepts.
MAX_ROWS = 500
#: Maximum number of function names. Further functions are counted as `other`.
MAX_NAMES = 200
COUNTERS = ("calls", "errors", "cached", "shared", "retried", "rescued", "duration_ms")


class Counts:
    """A row per minute and function. A full table merges rows, preferring old ones, so that no call is lost."""

    def __init__(self) -> None:
        self._series: dict[str, list[LlmCallCounts]] = {}
        self._lock = threading.Lock()

    def add(self, row: LlmCallCounts) -> None:
        """Counts a call."""
        with self._lock:
            name = row.endpoint if row.endpoint in self._series or len(self._series) < MAX_NAMES else "other"
            series = self._series.setdefault(name, [])
            if series and series[-1].at_ms // 60_000 == row.at_ms // 60_000:
                series[-1] = total([series[-1], row], name)
                return
            series.append(total([row], name))
            if sum(map(len, self._series.values())) > MAX_ROWS:
                _merge_one(max(self._series.values(), key=len), row.at_ms)

    def forget(self, before_ms: float) -> None:
        """Removes the periods that ended before the given time."""
        with self._lock:
            left = {name: [row for row in rows if row.at_ms >= before_ms] for name, rows in self._series.items()}
            self._series = {name: rows for name, rows in left.items() if rows}

    def rows(self) -> list[LlmCallCounts]:
        """Returns all rows."""
        with self._lock:
            return [row for series in self._series.values() for row in series]


def _merge_one(series: list[LlmCallCounts], now_ms: int) -> None:
    """Merges the two neighbours whose combined period is shortest for its age."""

    def blur(place: int) -> float:
        end_ms = series[place + 1].at_ms
        return (end_ms - series[max(place - 1, 0)].at_ms) / max(now_ms - end_ms, 1)

    # Merging the first row would keep renewing the oldest calls, which then would never expire.
    first = min(range(1, len(series) - 1), key=blur)
    series[first : first + 2] = [total(series[first : first + 2], series[first].endpoint)]


def total(rows: Sequence[LlmCallCounts], endpoint: str = "") -> LlmCallCounts:
    """Adds up rows."""
    sums = {name: sum(getattr(row, name) for row in rows) for name in COUNTERS}
    return LlmCallCounts(endpoint=endpoint, at_ms=max((row.at_ms for row in rows), default=0), **sums)


def stats(rows: Iterable[LlmCallCounts], since: float) -> dict[str, Any]:
    """Returns statistics for the periods that ended at or after `since`, with the legacy field names."""
    recent = sorted((row for row in rows if row.at_ms >= 1000 * since), key=lambda row: row.at_ms)
    counts = total(recent)
    sources = {"provider": _made(counts), "cache": counts.cached, "shared": counts.shared}
    return {
        "total_calls": counts.calls,
        "total_errors": counts.errors,
        "error_rate": 100 * counts.errors / max(counts.calls, 1),
        "avg_response_time": counts.duration_ms / 1000 / max(_made(counts), 1),
        "performance_trend": trend([row.duration_ms / _made(row) for row in recent if _made(row)]),
        "sources": {source: calls for source, calls in sources.items() if calls},
        "retried_calls": counts.retried,
        "successful_retries": counts.rescued,
    }


def _made(row: LlmCallCounts) -> int:
    return row.calls - row.cached - row.shared


def trend(durations: Sequence[float]) -> str:
    """Returns the latency trend by comparing the newer half of the samples with the older, with a 20% tolerance."""
    half = len(durations) // 2
    if half < 5:
        return "stable"
    earlier, later = sum(durations[:half]), sum(durations[-half:])
    if later > 1.2 * earlier:
        return "degrading"
    return "improving" if later < 0.8 * earlier else "stable"
