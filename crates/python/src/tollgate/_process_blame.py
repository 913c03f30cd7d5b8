"""Decides whether the failed calls of a `process` run are due to bad items or to the upstream.

A call is reported when it ends, because the report releases its permits. Its cause is unknown at that time, so a
failure counts against the upstream only after earlier evidence: unrelated single items (samples) all failed, or all
items of a failed chunk succeeded later.
"""

from __future__ import annotations

from typing import Optional

#: Consecutive failed calls after which sampling starts.
SUSPICIOUS_CALLS = 4
#: Consecutive failed samples that are attributed to bad items. With 10% of bad items, a fourth has a chance of 0.01%.
EXCUSED_SAMPLES = 3
#: Further excused samples from chunks that failed before a later call succeeded. Such chunks contain bad items.
EXCUSED_SUSPECTS = 64


class Blame:
    """The evidence of one run."""

    def __init__(self) -> None:
        self._failed_calls = self._failed_samples = self._failed_suspects = 0
        #: The highest number of a successful call.
        self._last_success = 0
        #: Size and number of unsuccessful items of each bisected chunk, by call number. An item is in at most one.
        self._bisections: dict[int, tuple[int, int]] = {}
        #: Failures of the upstream that were not reported as such.
        self._unreported = 0
        self.largest_success = 0
        #: Failures above `largest_success` without a bad item, and the calls that stay within that size as a result.
        self._oversized = self._capped_calls = 0

    @property
    def needs_sample(self) -> bool:
        """True if the next call should test the upstream with a single item."""
        return self._failed_calls >= SUSPICIOUS_CALLS

    @property
    def outage(self) -> int:
        """The number of consecutive failed samples that count against the upstream."""
        return max(self._failed_samples - EXCUSED_SAMPLES, 0)

    def cap(self, size: int) -> int:
        """Limits the size of the next call. Repeating a size that always fails would waste calls."""
        if self.needs_sample:
            return 1
        return min(size, self.largest_success) if self._capped_calls else size

    def bisect(self, origin: int, size: int) -> None:
        """Tracks the items of a failed chunk."""
        self._bisections.setdefault(origin, (size, size))

    def sample_failed(self, origin: Optional[int]) -> bool:
        """Records a failed sample. Returns True if it counts against the upstream."""
        if origin is not None and origin < self._last_success and self._failed_suspects < EXCUSED_SUSPECTS:
            self._failed_suspects += 1
            return False
        self._failed_samples += 1
        return self.outage > 0

    def call_failed(self, *, is_fresh: bool) -> bool:
        """Records another failed call. Returns True if it counts against the upstream."""
        self._failed_calls += 1
        counts = is_fresh and self._unreported > 0
        self._unreported -= counts
        return counts

    def succeeded(self, number: int, origin: Optional[int], size: int, succeeded: int) -> None:
        """Records a call of `size` items, of which `succeeded` (at least one) succeeded."""
        self._failed_calls = self._failed_samples = self._failed_suspects = 0
        self._last_success = max(self._last_success, number)
        self._capped_calls = max(self._capped_calls - 1, 0)
        if size > self.largest_success:
            self.largest_success = size
            self._oversized = 0 if origin is None else self._oversized
        if origin is None:
            return

        failed_size, left = self._bisections[origin]
        self._bisections[origin] = failed_size, left - succeeded
        if left == succeeded:
            self._unreported += 1
            if failed_size > self.largest_success:
                self._capped_calls = 8 ** min(self._oversized, 3) - 1
                self._oversized += 1
