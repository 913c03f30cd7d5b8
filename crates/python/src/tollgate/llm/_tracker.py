"""Records recent calls and computes their statistics."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from typing import Any, Literal, Optional

#: Maximum number of call records.
MAX_RECORDS = 10_000
#: Maximum number of functions whose failure rate is tracked.
MAX_FUNCTIONS = 1_000
#: Weight of the latest attempt in a function's failure rate, an exponential moving average.
LATEST = 0.2

Source = Literal["provider", "cache", "shared"]


@dataclass(frozen=True)
class Record:
    """A completed call."""

    #: End of the call, in Unix seconds.
    time: float
    func_name: str
    context: str
    #: Source of the response.
    source: Source
    #: Duration in seconds, including queueing and backoff.
    seconds: float
    attempts: int
    #: Class name of the exception, if the call failed.
    error: Optional[str]


class Tracker:
    """Tracks recent calls and the failure rate of each function."""

    def __init__(self) -> None:
        self._records: deque[Record] = deque(maxlen=MAX_RECORDS)
        self._failures: dict[str, float] = {}

    def add(self, record: Record) -> None:
        """Records a call."""
        self._records.append(record)

    def note_attempt(self, func_name: str, *, failed: bool) -> None:
        """Updates a function's failure rate with the outcome of an attempt."""
        if len(self._failures) >= MAX_FUNCTIONS and func_name not in self._failures:
            self._failures.clear()
        before = self._failures.get(func_name, 0.0)
        self._failures[func_name] = before + LATEST * (failed - before)

    def failure_rate(self, func_name: str) -> float:
        """Returns a function's recent failure rate, from 0 to 1."""
        return self._failures.get(func_name, 0.0)

    def forget(self, before: float) -> None:
        """Removes the records of calls that ended before the given time."""
        self._records = deque((record for record in list(self._records) if record.time >= before), MAX_RECORDS)

    def export(self) -> list[dict[str, Any]]:
        """Returns all records as dictionaries."""
        return [asdict(record) for record in list(self._records)]

    def stats(self, since: float) -> dict[str, Any]:
        """Returns statistics for calls that ended at or after `since`, with the legacy field names."""
        records = [record for record in list(self._records) if record.time >= since]
        errors = sum(record.error is not None for record in records)
        made = [record for record in records if record.source == "provider"]
        retried = [record for record in made if record.attempts > 1]
        return {
            "total_calls": len(records),
            "total_errors": errors,
            "error_rate": 100 * errors / max(len(records), 1),
            "avg_response_time": _mean(record.seconds for record in made),
            "performance_trend": _trend([record.seconds for record in made]),
            "sources": dict(Counter(record.source for record in records)),
            "retried_calls": len(retried),
            "successful_retries": sum(record.error is None for record in retried),
        }


def _mean(values: Iterable[float]) -> float:
    listed = list(values)
    return sum(listed) / max(len(listed), 1)


def _trend(seconds: list[float]) -> str:
    """Returns the latency trend by comparing the newer half of the calls with the older, with a 20% tolerance."""
    half = len(seconds) // 2
    if half < 5:
        return "stable"
    earlier, later = _mean(seconds[:half]), _mean(seconds[half:])
    if later > 1.2 * earlier:
        return "degrading"
    return "improving" if later < 0.8 * earlier else "stable"
