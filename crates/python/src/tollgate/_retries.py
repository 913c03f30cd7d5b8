"""Backoff, retry budget and circuit breaker. No I/O."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import Optional

#: Credit that each call earns, in tenths of a retry: retries add at most 10 % to the load in the long run.
CREDIT_PER_CALL = 1
#: Credit that a retry costs.
CREDIT_PER_RETRY = 10
#: Maximum credit: ten retries in a row.
MAX_CREDIT = 10 * CREDIT_PER_RETRY
#: Maximum number of times that the backoff doubles.
MAX_DOUBLINGS = 6


@dataclass(frozen=True)
class Backoff:
    """Exponential backoff settings."""

    #: Maximum number of attempts; 1 disables retries.
    attempts: int
    #: Maximum delay before the first retry, in seconds. It doubles with each retry.
    base: float
    #: Maximum delay before any retry, in seconds.
    cap: float = float("inf")

    def longest(self, attempt: int) -> float:
        """Returns the maximum delay after the given attempt, counted from 1."""
        return float(min(self.cap, self.base * 2 ** min(attempt - 1, MAX_DOUBLINGS)))


class RetryBudget:
    """Retry budget shared by all calls of a client.

    Retrying every call during an outage would triple the load on the nodes. Retries stop when the budget is exhausted,
    and later calls replenish it.
    """

    def __init__(self, random: Random) -> None:
        self.credit = MAX_CREDIT
        self._random = random

    def earn(self) -> None:
        """Adds the retry credit for a new call."""
        if self.credit < MAX_CREDIT:
            self.credit = min(self.credit + CREDIT_PER_CALL, MAX_CREDIT)

    def pause(self, attempt: int, backoff: Backoff) -> Optional[float]:
        """Returns the backoff after this attempt in seconds, or None if the call must not be retried.

        The delay is uniformly distributed up to its maximum (full jitter), so that clients that fail together do not
        retry together.
        """
        if attempt >= backoff.attempts or self.credit < CREDIT_PER_RETRY:
            return None
        self.credit -= CREDIT_PER_RETRY
        return self._random.random() * backoff.longest(attempt)


class CircuitBreaker:
    """Circuit breaker that skips calls to an unresponsive cluster.

    It opens after `threshold` consecutive calls without a response, and then allows one probe per `interval`.
    """

    def __init__(self, threshold: int, interval: float) -> None:
        self._threshold = threshold
        self._interval = interval
        #: Consecutive calls without a response.
        self.failures = 0
        self._next_probe = 0.0

    @property
    def is_open(self) -> bool:
        """True while calls are rejected."""
        return self.failures >= self._threshold

    def admits(self, now: float) -> bool:
        """True if the call may be sent."""
        if not self.is_open:
            return True
        if now < self._next_probe:
            return False
        self._next_probe = now + self._interval
        return True

    def observe(self, answered: bool, now: float) -> None:
        """Records the outcome of a call."""
        self.failures = 0 if answered else self.failures + 1
        if not answered:
            self._next_probe = now + self._interval
