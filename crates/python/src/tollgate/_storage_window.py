"""Maps the keys of the `limits` package to sliding windows. No I/O."""

from __future__ import annotations

from typing import NamedTuple

from limits.limits import GRANULARITIES

from tollgate import calls
from tollgate._acquire import acquire_call
from tollgate._call import Call
from tollgate._limiter_request import key_labels
from tollgate.models import AcquireAnswer, LimitDocument, ResetAnswer

#: The endpoint of all calls, under which they appear in metrics.
ENDPOINT = "limits"
#: Maximum number of windows that a storage remembers for `reset`. Beyond it, `reset` fails.
MAX_REMEMBERED = 10_000


class Usage(NamedTuple):
    """The state of a window."""

    used: int
    #: Seconds until an exhausted window admits a request, or until any other window is empty.
    reset_after: float

    def as_counters(self, expiry: int) -> tuple[int, float, int, float]:
        """The previous and current counter with their lifetimes, which the strategy reads modulo `expiry`."""
        return 0, 0.0, self.used, expiry + min(self.reset_after, expiry - 0.001)


class Window(NamedTuple):
    """The window of one key."""

    prefix: str
    key: str
    quota: int
    seconds: int

    @classmethod
    def of_key(cls, prefix: str, key: str) -> Window:
        """Reads the limit from the end of a key, because most storage methods receive nothing else."""
        try:
            _, quota, multiples, granularity = key.rsplit("/", 3)
            return cls(prefix, key, int(quota), int(multiples) * GRANULARITIES[granularity].GRANULARITY.seconds)
        except (KeyError, ValueError):
            raise ValueError("key: must come from `RateLimitItem.key_for`, such as `LIMITER/a/5/1/minute`") from None

    def acquire(self, cost: int) -> Call[AcquireAnswer]:
        """Builds the call that takes `cost` units. A cost of 0 only reads the window."""
        return acquire_call(
            ENDPOINT, key_labels(self.key), {"limit": self._limit(), "prefix": self.prefix, "cost": cost}
        )

    def reset(self) -> Call[ResetAnswer]:
        """Builds the call that empties the window."""
        return calls.reset(ENDPOINT, labels=key_labels(self.key), limit=self._limit(), prefix=self.prefix)

    def usage(self, answer: AcquireAnswer) -> Usage:
        """Reads a response. A denial by any limit makes the window appear exhausted."""
        if not answer:
            return Usage(self.quota, self.seconds if answer.retry_after_ms is None else answer.retry_after_ms / 1000)
        own = next((limit for limit in answer.limits if limit.name.startswith("request/")), None)
        return Usage(self.quota - own.remaining, own.reset_after_ms / 1000) if own else Usage(0, 0.0)

    def counter(self, answer: AcquireAnswer, cost: int) -> int:
        """The usage after a hit. It exceeds the quota if the hit was denied."""
        return self.usage(answer).used + (0 if answer else cost)

    def _limit(self) -> LimitDocument:
        return LimitDocument(algorithm="sliding_window", rate=self.quota, per=f"{self.seconds}s")


class UsedWindows:
    """The windows that a storage has charged. A node stores hashes of keys, so it cannot list them.

    Each step is one set operation, so threads need no lock that a fork could inherit.
    """

    def __init__(self) -> None:
        self._windows: set[Window] = set()
        self._has_overflowed = False

    def add(self, window: Window) -> None:
        """Remembers a window."""
        if len(self._windows) < MAX_REMEMBERED:
            self._windows.add(window)
        elif window not in self._windows:
            self._has_overflowed = True

    def discard(self, window: Window) -> None:
        """Forgets a window that was reset."""
        self._windows.discard(window)

    def all(self) -> list[Window]:
        """Returns the windows. Raises `NotImplementedError`, as `limits` expects, if there were too many."""
        if self._has_overflowed:
            raise NotImplementedError(f"cannot reset more than {MAX_REMEMBERED} keys; clear single limits instead")
        return list(self._windows)
