"""The circuit breakers of all endpoints."""

from __future__ import annotations

from typing import Optional

from tollgate._matching import GUARD, Request, is_peek, prefix_of
from tollgate._memory.breaker import WINDOW, Breaker
from tollgate._memory.buckets import Status
from tollgate._memory.clock import MILLISECOND
from tollgate._memory.limiter import Match, Ruling
from tollgate._memory.modes import Modes
from tollgate._memory.rule import Rule
from tollgate._memory.table import Table
from tollgate._memory.validation import Body, check_target, require
from tollgate.models import GuardEvent, LimitDocument, OutcomesAnswer

#: Maximum number of endpoints with recent outcomes. Beyond it, reports for further endpoints are rejected.
MAX_BREAKERS = 100_000
MAX_OUTCOMES = 1000
#: The nominal limit under which a node reports an open breaker.
_OPEN = Match(Rule.of(GUARD + "breaker_open", LimitDocument(algorithm="fixed_window", rate=1, per="1s")), 0, 0)


def lane_of(request: Request) -> str:
    """The name of a request's breaker."""
    return f"{prefix_of(request)}:{request['endpoint']}"


class Guards:
    """Breakers by lane. Their changes go into the history of the modes."""

    def __init__(self, modes: Modes) -> None:
        self._history = modes.history
        self._breakers: Table[Breaker] = Table("circuit breakers", MAX_BREAKERS)

    def denial(self, request: Request, now: int) -> Optional[Ruling]:
        """The denial of a single request by an open breaker. Single requests take no probes."""
        breaker = self._breakers.entries.get(lane_of(request))
        left = breaker.open_for(now) if breaker and not is_peek(request) else 0
        return Ruling(_OPEN, Status(1, 0, left, left)) if left else None

    def admit(self, lane: str, now: int) -> tuple[int, Optional[int]]:
        """Returns the time until a call can pass, and the round of the probe that it took, if any."""
        breaker = self._breakers.entries.get(lane)
        if breaker is None:
            return 0, None
        before, wait = breaker.state, breaker.wait(now)
        self._record(lane, before, now)
        probe = None if wait else breaker.round
        breaker.count_probes(1, probe)
        return wait, probe

    def release(self, lane: str, probe: Optional[int]) -> None:
        """Returns a probe that had no result."""
        if breaker := self._breakers.entries.get(lane):
            breaker.count_probes(-1, probe)

    def observe(self, lane: str, has_failed: bool, probe: Optional[int], now: int) -> None:
        """Records the outcome of a call."""
        if lane not in self._breakers.entries:
            self._breakers.make_room(1, now)
            self._breakers.entries[lane] = Breaker()
        breaker = self._breakers.entries[lane]
        before = breaker.state
        breaker.observe(has_failed, probe, now)
        self._record(lane, before, now)

    def report_outcomes(self, body: Body, now: int) -> OutcomesAnswer:
        """Records single requests. The first outcome after the timeout serves as a probe."""
        check_target(body)
        failed = body.get("failed", [])
        require(
            isinstance(failed, list) and 1 <= len(failed) <= MAX_OUTCOMES,
            "failed",
            f"must have 1 to {MAX_OUTCOMES} entries",
        )
        for place, has_failed in enumerate(failed):
            require(isinstance(has_failed, bool), f"failed[{place}]", "must be True or False")

        _, probe = self.admit(lane_of(body), now)
        for has_failed in failed:
            self.observe(lane_of(body), has_failed, probe, now)
        return OutcomesAnswer(len(failed))

    def _record(self, lane: str, before: str, now: int) -> None:
        breaker = self._breakers.entries[lane]
        if breaker.state != before:
            calls = breaker.outcomes.within(WINDOW, now)
            self._history.appendleft(
                GuardEvent(now // MILLISECOND, *calls, from_=before, subject="breaker", to=breaker.state, breaker=lane)
            )
