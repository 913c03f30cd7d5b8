"""Serves acquire_batch and report. The advised size and concurrency keep a node's initial values."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Callable, NamedTuple, Optional

from tollgate._memory.clock import MILLISECOND, SECOND, Wait, Waiting, millis
from tollgate._memory.guards import Guards, lane_of
from tollgate._memory.ids import Ids
from tollgate._memory.limiter import Limiter, Ruling, longest_denial
from tollgate._memory.modes import Modes
from tollgate._memory.reservations import Reservations
from tollgate._memory.rule import Rule
from tollgate._memory.table import Table
from tollgate._memory.validation import Body, check_batch, check_report, inline_rules, require
from tollgate.models import AcquireBatchAnswer, HoldReason, ReportAnswer

BATCH_SIZE = 10
MAX_BATCH_SIZE = 1000
REPORT_WITHIN = 600 * SECOND
#: Delay before the items that exceed a probe can be requested again.
NEXT_PROBE = 100 * MILLISECOND
#: Maximum number of batches that are neither reported nor expired. Beyond it, new ones are rejected.
MAX_BATCHES = 1_000_000


class _Hold(NamedTuple):
    """Why items were not granted, and the time until a retry can succeed."""

    reason: Optional[HoldReason]
    wait: Optional[int]


@dataclass
class _Batch:
    lane: str
    #: Granted items that are not reported yet.
    unreported: int = 0
    expires: int = 0
    #: The breaker's round, if the batch is a probe.
    probe: Optional[int] = None
    permits: list[Ruling] = field(default_factory=list)

    def is_idle(self, now: int) -> bool:
        return self.expires <= now


class Batches:
    """Grants items in order, and applies their reports to breakers and modes."""

    def __init__(
        self, limiter: Limiter, reservations: Reservations, guards: Guards, modes: Modes, now: Callable[[], int]
    ) -> None:
        self._limiter = limiter
        self._reservations = reservations
        self._guards = guards
        self._modes = modes
        self._now = now
        self._ids = Ids("batch", "batch_id", "reported")
        self._open: Table[_Batch] = Table("unreported batches", MAX_BATCHES)

    def acquire(self, body: Body) -> Waiting[AcquireBatchAnswer]:
        """Grants as many items as the limits allow within `max_wait_ms`."""
        check_batch(body)
        inline, batch = inline_rules(body), _Batch(lane_of(body))
        self._open.make_room(1, self._now())

        waiting = dict.fromkeys(range(len(body["items"])))
        until = self._now() + body["max_wait_ms"] * MILLISECOND
        hold = self._attempt(body, inline, batch, waiting)
        for _ in range(min(body["max_retries"], self._modes.current.attempts - 1)):
            if not hold.wait or hold.reason == "breaker_open" or batch.probe or self._now() + hold.wait > until:
                break
            yield Wait(self._now() + hold.wait)
            hold = self._attempt(body, inline, batch, waiting)

        name, batch.expires = None, self._now() + REPORT_WITHIN
        if batch.unreported:
            name = self._ids.issue(batch.expires)
            self._open.entries[name] = batch
        return AcquireBatchAnswer(
            allowed_items=[item for place, item in enumerate(body["items"]) if place not in waiting],
            batch_id=name,
            batch_size=self._size(body["tile"]),
            batch_size_reason="start",
            concurrency=1,
            granted=batch.unreported,
            queue_length=0,
            reason=hold.reason,
            retry_after_ms=hold.wait and millis(hold.wait),
        )

    def _attempt(self, body: Body, inline: Sequence[Rule], batch: _Batch, waiting: dict[int, None]) -> _Hold:
        if body["priority"] > self._modes.current.lowest_priority:
            return _Hold("mode", None)
        wait, probe = self._guards.admit(batch.lane, self._now())
        if wait:
            return _Hold("breaker_open", wait)

        before, batch.probe = len(waiting), probe
        hold = self._take(body, inline, batch, waiting)
        if len(waiting) == before:
            self._guards.release(batch.lane, probe)
            batch.probe = None
        return hold

    def _take(self, body: Body, inline: Sequence[Rule], batch: _Batch, waiting: dict[int, None]) -> _Hold:
        """Grants items in groups, and halves a group that does not fit. A denied item blocks those with its key."""
        places, hold = list(waiting), _Hold(None, None)
        size = room = BATCH_SIZE if batch.probe else len(places)
        while group := places[: min(size, room)]:
            costs = {unit: cost * len(group) for unit, cost in body["costs"].items()}
            costs["requests"] = sum(body["item_costs"][place] for place in group)
            matches = self._limiter.matching({**body, "costs": costs}, inline)
            rulings = self._limiter.decide(matches, self._now(), is_final=len(group) == 1)
            denial = longest_denial(rulings)
            if denial is None:
                for place in group:
                    del waiting[place]
                batch.unreported += len(group)
                batch.permits += [ruling for ruling in rulings if ruling.match.rule.is_of_permits]
                places, room = places[len(group) :], room - len(group)
            elif len(group) > 1:
                size = len(group) // 2
            else:
                reason: HoldReason = "never_fits" if any(match.never_fits for match in matches) else "rate_limited"
                hold = _Hold(reason, min(filter(None, (hold.wait, denial.status.wait)), default=None))
                places, size = [place for place in places if body["keys"][place] != body["keys"][group[0]]], room
        return _Hold(None, 0) if not waiting else hold if room else _Hold("breaker_open", NEXT_PROBE)

    def report(self, body: Body, *, is_isolating: bool) -> ReportAnswer:
        """Records one upstream call. The last report of a batch releases its permits."""
        items, name, now = check_report(body), str(body.get("batch_id")), self._now()
        batch = self._open.entries.get(name)
        if batch is None or batch.is_idle(now):
            raise self._ids.not_open(name, now)
        require(items <= batch.unreported, "succeeded", f"the batch has only {batch.unreported} items left to report")

        has_failed = body["failed"] > 0 and not body["succeeded"]
        if items > body["throttled"] and not (is_isolating and has_failed):
            self._guards.observe(batch.lane, has_failed, batch.probe, now)
        elif items == batch.unreported:
            self._guards.release(batch.lane, batch.probe)
        if not is_isolating:
            self._modes.count(has_failed, now)

        batch.unreported -= items
        if not batch.unreported:
            del self._open.entries[name]
            for permit in batch.permits:
                self._reservations.refund(permit, 0, now)
        return ReportAnswer(self._size(tile=1))

    def _size(self, tile: int) -> int:
        size = min(max(BATCH_SIZE // tile, 1) * tile, MAX_BATCH_SIZE)
        return {"normal": size, "reduced": size // 2, "emergency": min(size, BATCH_SIZE)}[self._modes.current.name]
