"""The circuit breaker of one endpoint, with the default settings of a node."""

from __future__ import annotations

from typing import Optional

from tollgate._memory.clock import SECOND
from tollgate._memory.outcomes import MIN_CALLS, Outcomes

#: Consecutive failures that open the breaker.
THRESHOLD = 5
#: Fraction of failures within `WINDOW` that opens it.
ERROR_RATE = 0.5
WINDOW = 60 * SECOND
#: Time open. It doubles after each failed probe, up to `MAX_TIMEOUT`.
TIMEOUT = 60 * SECOND
MAX_TIMEOUT = 600 * SECOND
#: Calls that are admitted per `TIMEOUT` while the breaker is half-open.
PROBES = 10


class Breaker:
    """Stops calls after repeated failures, and closes when a probe succeeds."""

    def __init__(self) -> None:
        self.state = "closed"
        #: Identifies the current round of probes. None unless the breaker is half-open.
        self.round: Optional[int] = None
        self.outcomes = Outcomes()
        self._until = self._probes = self._openings = self._failures = self._last_call = 0

    def open_for(self, now: int) -> int:
        """Time until the timeout of an open breaker ends; 0 in the other states."""
        return max(self._until - now, 0) if self.state == "open" else 0

    def wait(self, now: int) -> int:
        """Time until a call can pass. Half-opens the breaker after its timeout."""
        if self.state == "closed" or (self.state == "half_open" and self._probes < PROBES):
            return 0
        if now < self._until:
            return self._until - now
        self.state, self.round, self._probes, self._until = "half_open", now, 0, now + TIMEOUT
        return 0

    def count_probes(self, count: int, of_round: Optional[int]) -> None:
        """Takes probes from the current round, or returns them if `count` is negative."""
        if self.round is not None and of_round == self.round:
            self._probes += count

    def observe(self, has_failed: bool, of_round: Optional[int], now: int) -> None:
        """Records a call. `of_round` is the value of `round` when the call was admitted."""
        self.outcomes.count(has_failed, now)
        self._failures, self._last_call = self._failures + 1 if has_failed else 0, now
        is_probe = self.round is not None and of_round == self.round
        if has_failed and (is_probe or (self.state == "closed" and self._fails_too_often(now))):
            self.state, self.round = "open", None
            self._until = now + min(TIMEOUT << min(self._openings, 16), MAX_TIMEOUT)
            self._openings += 1
        elif is_probe:
            self.state, self.round, self._openings, self.outcomes = "closed", None, 0, Outcomes()

    def is_idle(self, now: int) -> bool:
        """True if the last call and the last timeout are over ten minutes old."""
        return now > max(self._last_call, self._until) + MAX_TIMEOUT

    def _fails_too_often(self, now: int) -> bool:
        calls = self.outcomes.within(WINDOW, now)
        return self._failures >= THRESHOLD or (calls.made >= MIN_CALLS and calls.error_rate >= ERROR_RATE)
