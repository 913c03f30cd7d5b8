"""Decides the steps of a `process` run, like the Rust client. Performs no I/O: drivers pass in time and randomness."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Callable, Generic, Optional, TypeVar, Union

from tollgate import calls
from tollgate._call import Call
from tollgate._process_backlog import Backlog, Chunk
from tollgate._process_blame import Blame
from tollgate.batching import InvalidResults, ItemResult, NotProcessed
from tollgate.errors import Refused, TollgateError, Unavailable
from tollgate.models import AcquireBatchAnswer, ReportAnswer

T = TypeVar("T")

#: Items to acquire before the first advice (a node's default initial size), and the most that a node accepts.
FIRST_SIZE, MAX_SIZE = 10, 10_000
#: The first backoff, which doubles with each retry, and its maximum. All times are in seconds.
BACKOFF, MAX_BACKOFF = 0.05, 2.0
#: Maximum wait for a bucket to refill for a whole chunk instead of one item.
MAX_LINGER = 0.25
#: Time until a denied request is retried at the latest, because permits are usually released before they expire. It
#: doubles with each denial, to avoid a penalty.
FIRST_POLL = 1.0
#: Without a timeout: the longest wait for an open breaker, and for a node, which may be restarting.
MAX_BREAKER_WAIT, MAX_NODE_WAIT = 5.0, 30.0
#: Without a timeout: the number of consecutive failed samples or throttled rounds that ends the run.
MAX_FUTILE_CALLS = 20
#: The longest duration that a report accepts.
DAY = 86_400.0


@dataclass(frozen=True)
class Acquire:
    """Step: acquire units, and pass the response to `Plan.acquired` or the error to `Plan.acquire_failed`."""

    count: int


@dataclass(frozen=True, eq=False)
class Flight:
    """Step: call the handler with `items`, and pass the outcome to `Plan.finish`."""

    number: int
    items: list[Any]
    chunk: Chunk
    #: None if the client's fallback granted the units.
    batch_id: Optional[str]
    is_sample: bool


@dataclass(frozen=True)
class Wait:
    """Step: wait this long, or until a call finishes."""

    seconds: float
    #: True after the timeout. The driver cancels the calls in flight if it can.
    is_overdue: bool = False


@dataclass(frozen=True)
class Fault:
    """A classified exception of a chunk or an item."""

    error: BaseException
    #: `throttled`, `transient`, `permanent`, or `interrupted` for the items that a failed generator did not reach.
    kind: str
    retry_after: float = 0.0


@dataclass(frozen=True)
class Finished:
    """A completed handler call."""

    flight: Flight
    #: A value or `Fault` for each item, or the failure of the whole chunk.
    outcome: Union[list[Any], Fault, InvalidResults]
    latency: float


@dataclass
class _Grant:
    """Acquired units that no call has used yet."""

    batch_id: Optional[str]
    left: int
    #: Maximum number of items per call.
    size: int


@dataclass
class _Tally:
    """The items of a call by outcome, except those that failed finally or are bisected."""

    succeeded: int = 0
    retried: deque[int] = field(default_factory=deque)
    throttled: deque[int] = field(default_factory=deque)
    interrupted: deque[int] = field(default_factory=deque)
    retry_after: float = 0.0


@dataclass(frozen=True)
class Bounds:
    """The caller's bounds on a run. See `process`."""

    attempts: int
    max_concurrency: int
    timeout: Optional[float]

    def __post_init__(self) -> None:
        for name, value in (("attempts", self.attempts), ("max_concurrency", self.max_concurrency)):
            if type(value) is not int or value < 1:
                raise ValueError(f"{name}: must be a whole number of at least 1, not {value!r}")
        if self.timeout is not None and not (isinstance(self.timeout, (int, float)) and self.timeout > 0):
            raise ValueError(f"timeout: must be more than 0 seconds, not {self.timeout!r}")


class Plan(Generic[T]):
    """The state of one run. `chance` returns random numbers from 0 to 1."""

    def __init__(self, items: Sequence[T], bounds: Bounds, now: float, chance: Callable[[], float]) -> None:
        self._items, self._bounds, self._chance = items, bounds, chance
        self._deadline = now + (bounds.timeout or math.inf)
        #: The latest result of each item. A retry replaces an error.
        self._results: list[Optional[ItemResult[T]]] = [None] * len(items)
        self._backlog, self._blame = Backlog(len(items)), Blame()
        self._grant: Optional[_Grant] = None
        self._flights: set[Flight] = set()
        self._calls = self._throttled_rounds = 0
        #: The recommended size, or None before a node's first response.
        self._size: Optional[int] = None
        self._concurrency = self._largest_grant = 1
        self._granted_at = now
        #: No call starts before these times, because of the node and of the upstream.
        self._limited_until = self._paused_until = now
        self._unavailable_since: Optional[float] = None
        #: The reason why the run ends early, and the last error since the last success.
        self._stop: Optional[str] = None
        self._cause: Optional[BaseException] = None

    def next(self, now: float) -> Union[Acquire, Flight, Wait, None]:
        """Returns the driver's next step, or None if the run is complete."""
        left = min(self._deadline - now, DAY)
        is_ending = self._stop is not None or not self._backlog or left <= 0
        if is_ending and not self._flights:
            return None
        if left <= 0:
            return Wait(DAY, is_overdue=True)
        # A sample runs alone, because failures often return faster than the successes in flight.
        if is_ending or len(self._flights) >= (1 if self._blame.needs_sample else self._concurrency):
            return Wait(left)

        if not self._grant or not self._backlog.next_size():
            self._backlog.release(now)
        ready = self._backlog.next_size()
        start = max(self._paused_until, now if self._grant else self._limited_until)
        start = start if ready else self._backlog.next_due()
        if now < start:
            return Wait(min(start - now, left))
        if self._grant:
            return self._start_call(self._grant)
        return Acquire(min(ready, self._blame.cap(self._size or FIRST_SIZE)))

    def _start_call(self, grant: _Grant) -> Flight:
        sample = self._backlog.sample() if self._blame.needs_sample else None
        chunk = sample or self._backlog.take(min(grant.left, grant.size))
        grant.left -= len(chunk.items)
        self._grant = grant if grant.left else None
        self._calls += 1
        items = [self._items[index] for index in chunk.items]
        flight = Flight(self._calls, items, chunk, grant.batch_id, sample is not None)
        self._flights.add(flight)
        return flight

    def advise(self, size: int) -> None:
        """Adopts the recommended size."""
        self._size = min(max(size, 1), MAX_SIZE)

    def acquired(self, answer: AcquireBatchAnswer, now: float) -> None:
        """Records the response to `Acquire`."""
        earlier_size, self._unavailable_since = self._size, None
        # The client's fallback gives no advice.
        if answer.concurrency is not None:
            self.advise(answer.batch_size)
            self._concurrency = min(max(answer.concurrency, 1), self._bounds.max_concurrency)
        size = earlier_size or self._size or FIRST_SIZE
        if answer.granted:
            self._grant, self._granted_at = _Grant(answer.batch_id, answer.granted, size), now
            self._largest_grant = max(self._largest_grant, answer.granted)

        wait = BACKOFF if answer.retry_after_ms is None else max(answer.retry_after_ms, not answer.granted) / 1000
        breaker_wait = self._deadline - now if self._bounds.timeout else MAX_BREAKER_WAIT
        is_hopeless = answer.retry_after_ms is None or (answer.reason == "breaker_open" and wait > breaker_wait)
        if is_hopeless and not answer.granted and not self._flights:
            self._stop = answer.reason or "rate_limited"

        wait = min(wait, max(now - self._granted_at, FIRST_POLL))
        self._limited_until = now + max(wait, min(wait * min(size, self._largest_grant), MAX_LINGER))

    def acquire_failed(self, error: TollgateError, now: float) -> None:
        """Records the failure of `Acquire`. Raises a lasting error if the handler has not been called yet."""
        if isinstance(error, Refused):
            is_temporary = error.status >= 500 or error.status == 429
        else:
            # If the node has never responded, the address is probably wrong.
            is_temporary = isinstance(error, Unavailable) and self._size is not None
        if self._unavailable_since is None:
            self._unavailable_since = now

        lasted, self._cause = now - self._unavailable_since, error
        if is_temporary and (self._bounds.timeout or lasted < MAX_NODE_WAIT):
            self._limited_until = now + self._jittered(max(lasted, BACKOFF))
        elif not self._calls:
            raise error
        else:
            self._stop = "client_error"

    def finish(self, finished: Finished, now: float) -> Optional[Call[ReportAnswer]]:
        """Records the outcome of a `Flight`, and returns its report. A lost report does not affect the results."""
        flight, outcome, chunk = finished.flight, finished.outcome, finished.flight.chunk
        self._flights.remove(flight)
        # The report may release the permits that the next call waits for.
        if self._limited_until > now + MAX_LINGER:
            self._limited_until = now

        tally = self._record(finished)
        failures = chunk.failures + 1
        self._backlog.delay(Chunk(tally.retried, chunk.origin, failures), now + self._backoff(failures))
        self._backlog.push(chunk.part(tally.throttled + tally.interrupted))
        counts = self._judge(finished, tally)

        pause = self._backoff(0) if isinstance(outcome, Fault) and outcome.kind == "transient" else 0.0
        if tally.throttled:
            self._throttled_rounds += now >= self._paused_until
            pause = tally.retry_after + self._backoff(self._throttled_rounds)
        elif flight.is_sample and self._blame.outage:
            pause = self._backoff(self._blame.outage - 1)
        self._paused_until = max(self._paused_until, now + pause)
        if not self._bounds.timeout and max(self._throttled_rounds, self._blame.outage) >= MAX_FUTILE_CALLS:
            self._stop = "upstream_unavailable"

        if flight.batch_id is None:
            return None
        return calls.report(
            flight.batch_id,
            min(finished.latency, DAY) * 1000,
            tally.succeeded,
            failed=len(chunk.items) - tally.succeeded - len(tally.throttled),
            throttled=len(tally.throttled),
            retry_after_ms=int(tally.retry_after * 1000),
            isolating=None if counts else True,
        )

    def _judge(self, finished: Finished, tally: _Tally) -> bool:
        """Updates the evidence. Returns True if the call measures the upstream, and False if it isolates items."""
        chunk, is_sample = finished.flight.chunk, finished.flight.is_sample
        size = len(chunk.items)
        if tally.succeeded:
            self._blame.succeeded(finished.flight.number, chunk.origin, size, tally.succeeded)
            self._throttled_rounds = 0
            self._cause = self._cause if self._stop else None
            return chunk.is_fresh and not is_sample
        if tally.throttled or isinstance(finished.outcome, InvalidResults):
            return chunk.is_fresh and len(tally.throttled) == size
        if is_sample:
            return self._blame.sample_failed(chunk.origin)

        each_item_failed = chunk.is_fresh and size > 1 and isinstance(finished.outcome, list)
        # A run that is too short for sampling counts once if all its items fail.
        is_total_loss = not (self._backlog or self._flights or self._blame.largest_success)
        return self._blame.call_failed(is_fresh=chunk.is_fresh) or each_item_failed or is_total_loss

    def _record(self, finished: Finished) -> _Tally:
        """Stores the results of a call, or bisects its chunk."""
        outcome, chunk = finished.outcome, finished.flight.chunk
        size = len(chunk.items)
        if isinstance(outcome, list):
            return self._record_items(chunk, outcome)
        if isinstance(outcome, InvalidResults):
            return self._record_items(chunk, [Fault(outcome, "permanent")] * size)
        if outcome.kind == "throttled":
            return self._record_items(chunk, [outcome] * size)
        if size == 1:
            # One failed call does not prove that its item is bad.
            return self._record_items(chunk, [outcome if chunk.failures else replace(outcome, kind="transient")])

        origin, indexes, self._cause = chunk.origin or finished.flight.number, list(chunk.items), outcome.error
        self._blame.bisect(origin, size)
        for half in (indexes[size // 2 :], indexes[: size // 2]):
            self._backlog.push(Chunk(deque(half), origin, chunk.failures))
        return _Tally()

    def _record_items(self, chunk: Chunk, outcomes: list[Any]) -> _Tally:
        tally = _Tally()
        for index, outcome in zip(chunk.items, outcomes):
            if not isinstance(outcome, Fault):
                tally.succeeded += 1
                self._results[index] = ItemResult(self._items[index], outcome)
                continue
            self._cause = outcome.error
            if outcome.kind == "interrupted":
                tally.interrupted.append(index)
                continue
            if outcome.kind == "throttled":
                tally.throttled.append(index)
                tally.retry_after = min(max(tally.retry_after, outcome.retry_after), DAY)
                continue
            self._results[index] = ItemResult(self._items[index], error=outcome.error)
            if outcome.kind == "transient" and chunk.failures + 1 < self._bounds.attempts:
                tally.retried.append(index)
        return tally

    def _backoff(self, doublings: int) -> float:
        return self._jittered(BACKOFF * (1 << min(doublings, 10)))

    def _jittered(self, delay: float) -> float:
        return min(delay, MAX_BACKOFF) * (0.5 + 0.5 * self._chance())

    def abandon(self) -> list[Call[ReportAnswer]]:
        """Marks the calls in flight as cancelled. Returns reports that release permits without blaming the upstream."""
        unused = [(self._grant.batch_id, self._grant.left)] if self._grant else []
        for flight in self._flights:
            unused.append((flight.batch_id, len(flight.chunk.items)))
            for index in flight.chunk.items:
                self._results[index] = ItemResult(self._items[index], error=NotProcessed("cancelled"))
        self._grant, self._flights = None, set()
        return [calls.report(batch_id, 0, 0, failed=count, isolating=True) for batch_id, count in unused if batch_id]

    def results(self) -> list[ItemResult[T]]:
        """Returns the result of each item, in order."""
        error = NotProcessed(self._stop or "timeout")
        error.__cause__ = self._cause
        pairs = zip(self._items, self._results)
        return [ItemResult(item, error=error) if result is None else result for item, result in pairs]
