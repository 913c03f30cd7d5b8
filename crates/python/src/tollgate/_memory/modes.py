"""Selects the mode from upstream failures, with the default settings of a node."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple, Optional

from tollgate._memory.clock import MILLISECOND, SECOND
from tollgate._memory.outcomes import MIN_CALLS, SLOT, Calls, Outcomes
from tollgate._memory.validation import DAY_MS, Body, check_text, require, whole
from tollgate.models import GuardEvent, ModeAnswer, NodeMode

#: Spans over which failures raise and lower the mode.
ESCALATES_OVER, EASES_OVER = 900 * SECOND, 300 * SECOND
#: An escalation this soon after a recovery doubles the mode's minimum duration, up to `MAX_DWELL`.
RELAPSE = 1800 * SECOND
MAX_DWELL = 3600 * SECOND
#: Minimum fraction of failures for their number to raise the mode.
MIN_ERROR_RATE = 0.01
#: Maximum number of changes in the history. Beyond it, the oldest one is dropped.
MAX_HISTORY = 100


class Mode(NamedTuple):
    """The effects of a mode, and the failures that start it."""

    name: NodeMode
    #: Share of adaptive limits.
    permille: int
    lowest_priority: int
    #: Maximum number of attempts for a batch.
    attempts: int
    error_rate: float = 0
    errors: int = 0
    #: Minimum duration.
    dwell: int = 0


MODES = (
    Mode("normal", permille=1000, lowest_priority=5, attempts=1001),
    Mode("reduced", permille=500, lowest_priority=4, attempts=2, error_rate=0.15, errors=5, dwell=300 * SECOND),
    Mode("emergency", permille=100, lowest_priority=2, attempts=1, error_rate=0.3, errors=10, dwell=600 * SECOND),
)


class Modes:
    """The current mode, and the history of modes and breakers."""

    def __init__(self) -> None:
        #: Newest first.
        self.history: deque[GuardEvent] = deque(maxlen=MAX_HISTORY)
        self._outcomes = Outcomes()
        self._level = self._since = self._relapses = self._eases_from = 0
        self._is_eased = False
        self._chosen_until: Optional[int] = None

    @property
    def current(self) -> Mode:
        """The mode as of the last call."""
        return MODES[self._level]

    def update(self, now: int) -> None:
        """Applies the changes that the passing of time causes."""
        if self._chosen_until is not None and self._chosen_until <= now:
            ended, self._chosen_until = self._chosen_until, None
            calls = self._outcomes.within(ESCALATES_OVER, ended)
            self._enter(_level_for(calls), calls, ended)
        while self._level and self._chosen_until is None and self._eases_from <= now:
            calls = self._outcomes.within(EASES_OVER, self._eases_from)
            if calls.error_rate < self.current.error_rate / 2:
                self._enter(self._level - 1, calls, self._eases_from)
                self._is_eased = True
            else:
                self._eases_from += SLOT

    def count(self, has_failed: bool, now: int) -> None:
        """Records an upstream call."""
        self._outcomes.count(has_failed, now)
        lasted = now - self._since
        calls = self._outcomes.within(min(lasted + 1, ESCALATES_OVER) if self._is_eased else ESCALATES_OVER, now)
        if self._chosen_until is None and _level_for(calls) > self._level:
            self._relapses = self._relapses + self._is_eased if lasted < RELAPSE else 0
            self._enter(_level_for(calls), calls, now)

    def choose(self, body: Body, now: int) -> ModeAnswer:
        """Overrides the mode for `ttl_ms`."""
        names = [mode.name for mode in MODES]
        require(body.get("mode") in names, "mode", f"must be one of {', '.join(names)}")
        check_text(body.get("by", ""), "by", max_bytes=64)
        ttl_ms = whole(body.get("ttl_ms", 3_600_000), "ttl_ms", most=7 * DAY_MS)

        self._chosen_until, self._relapses = now + ttl_ms * MILLISECOND, 0
        self._enter(names.index(body["mode"]), Calls(), now, body.get("by") or None)
        self.update(now)
        return self.answer()

    def answer(self) -> ModeAnswer:
        """The response to `GET /v1/mode`."""
        return ModeAnswer(
            history=list(self.history),
            mode=self.current.name,
            sizes_frozen=False,
            chosen_until_ms=self._chosen_until and self._chosen_until // MILLISECOND,
            since_ms=self._since // MILLISECOND or None,
        )

    def _enter(self, level: int, calls: Calls, now: int, by: Optional[str] = None) -> None:
        old, new = self.current.name, MODES[level].name
        if old != new:
            self.history.appendleft(GuardEvent(now // MILLISECOND, *calls, from_=old, subject="mode", to=new, by=by))
        self._level, self._since, self._is_eased = level, now, False
        self._eases_from = now + min(self.current.dwell << min(self._relapses, 16), MAX_DWELL)


def _level_for(calls: Calls) -> int:
    return sum(
        (calls.made >= MIN_CALLS and calls.error_rate >= mode.error_rate)
        or (calls.failed >= mode.errors and calls.error_rate >= MIN_ERROR_RATE)
        for mode in MODES[1:]
    )
