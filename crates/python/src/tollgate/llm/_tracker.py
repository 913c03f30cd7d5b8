"""Records recent calls and computes their statistics."""

from __future__ import annotations

from collections import deque
from dataclasses import asdict, dataclass
from typing import Any, Literal, Optional

from tollgate._gate import endpoint_of
from tollgate.llm._counts import Counts, stats, trend
from tollgate.models import LlmCallCounts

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
        self.counts = Counts()
        self._failures: dict[str, float] = {}

    def add(self, record: Record) -> None:
        """Records a call."""
        self._records.append(record)
        row = LlmCallCounts(
            endpoint=endpoint_of(record.func_name),
            at_ms=int(1000 * record.time),
            calls=1,
            errors=int(record.error is not None),
            cached=int(record.source == "cache"),
            shared=int(record.source == "shared"),
            retried=int(record.attempts > 1),
            rescued=int(record.attempts > 1 and record.error is None),
            duration_ms=round(1000 * record.seconds) if record.source == "provider" else 0,
        )
        self.counts.add(row)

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
        self.counts.forget(1000 * before)
        self._records = deque((record for record in list(self._records) if record.time >= before), MAX_RECORDS)

    def export(self) -> list[dict[str, Any]]:
        """Returns all records as dictionaries."""
        return [asdict(record) for record in list(self._records)]

    def stats(self, since: float) -> dict[str, Any]:
        """Returns statistics for calls that ended at or after `since`, with the legacy field names."""
        made = [each.seconds for each in list(self._records) if each.time >= since and each.source == "provider"]
        return {**stats(self.counts.rows(), since), "performance_trend": trend(made)}
