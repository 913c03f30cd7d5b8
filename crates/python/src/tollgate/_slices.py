"""Slices: units that a node grants in advance and the client spends locally.

A node charges a whole slice before granting it. The limit holds as long as the client stays within the slice, stops
using it when it expires, and never under-reports its usage.

Spending from a slice is lock-free. A race between threads, or with a signal handler, can only affect the size of the
next slice.
"""

from __future__ import annotations

import functools
import itertools
import threading
import time
from collections.abc import Generator, Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Callable, Optional, TypeVar, cast

from tollgate import calls
from tollgate._call import Call
from tollgate._clock import monotonic
from tollgate._exchange import Exchange
from tollgate._steps import Outcome, Step
from tollgate.models import AcquireAnswer, LimitDocument, SettleAnswer, SliceAnswer

T = TypeVar("T")

#: Fraction of a slice's TTL left unused, because the client's clock may run slower than the nodes' clocks.
MAX_DRIFT = 0.01
#: Window in seconds for measuring the request rate. Also the backoff after a node declines to grant a slice.
PERIOD = 0.2
#: Seconds between slice requests when recent slices expired too quickly to be useful.
PROBE_INTERVAL = 10 * PERIOD
#: Minimum slice size. A smaller slice saves nothing, because it needs a settlement call.
MIN_REQUESTS = 4
#: Maximum slice size that the API accepts.
MAX_REQUESTS = 1_000_000
#: Maximum number of buckets whose request rate is tracked. Requests for other buckets go to a node.
MAX_BUCKETS = 16_384
#: Maximum number of unsettled slices. At this number, the client stops requesting slices.
MAX_OPEN = 256
#: Seconds between checks for expired slices.
SETTLE_INTERVAL = 0.02

#: A clock that advances during system suspend. On macOS that is CLOCK_MONOTONIC, and on Windows `time.monotonic`.
_CLOCK_ID = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
boot_time = monotonic if _CLOCK_ID is None else functools.partial(time.clock_gettime, _CLOCK_ID)


class Slice:
    """A granted slice. Its TTL starts at `sent`, the time when the client requested it."""

    def __init__(self, request: Mapping[str, Any], answer: AcquireAnswer, grant: SliceAnswer, sent: float) -> None:
        self.ends = sent + grant.ttl_ms / 1000 * (1 - MAX_DRIFT)
        self._grant = grant
        self._costs = {"requests": request.get("cost", 1), **request.get("costs", {})}
        self._is_open = True
        # `next` of a counter is atomic: no two threads draw the same number.
        self._numbers = itertools.count(1)

        self._fields = vars(answer)
        self._remaining = answer.remaining or 0
        unit = next((limit.unit for limit in answer.limits if limit.remaining == answer.remaining), None)
        self._cost = self._costs.get(unit or "requests", 0)
        # Consecutive requests share a response object, which understates `remaining` by at most 0.1%.
        self._run = self._remaining // max(self._cost, 1) // 1000
        self._answer, self._answers_until = answer, 0

    def take(self, now: float) -> Optional[AcquireAnswer]:
        """Allows one request. Returns None if the slice is expired or exhausted."""
        if now >= self.ends:
            return None
        # Increment before checking `_is_open`: either `end` counts this request, or the check sees the closed slice.
        number = next(self._numbers)
        if number > self._grant.requests or not self._is_open:
            return None

        if number <= self._answers_until:
            return self._answer

        # The constructor of a frozen dataclass alone takes longer than the rest of the decision.
        answer = object.__new__(AcquireAnswer)
        fields = answer.__dict__
        fields.update(self._fields)
        fields["remaining"] = max(self._remaining - (number + self._run) * self._cost, 0)
        self._answer, self._answers_until = answer, number + self._run
        return answer

    def end(self) -> Optional[Call[SettleAnswer]]:
        """Closes the slice. Returns the call that refunds unused units, or None if all were used."""
        self._is_open = False
        used = next(self._numbers) - 1
        if used >= self._grant.requests:
            return None
        return calls.settle(self._grant.reservation, actuals={unit: cost * used for unit, cost in self._costs.items()})


class Bucket:
    """Rate and current slice of requests that take the same units from the same buckets."""

    def __init__(self, limit: Optional[LimitDocument], limits: Sequence[LimitDocument], now: float) -> None:
        self.limit = limit
        self.limits = tuple(limits)
        self.slice: Optional[Slice] = None
        #: Requests since `_counted_from`.
        self.count = 0
        self._counted_from = now
        self._count_before = 0.0
        self._ttl = PERIOD
        self._asks_from = now

    def miss(self, now: float) -> int:
        """Counts a request that goes to a node. Returns the slice size to request, or 0 for no slice."""
        elapsed = now - self._counted_from
        if elapsed >= PERIOD:
            self._count_before, self.count, self._counted_from = self.count * PERIOD / elapsed, 0, now
        self.count += 1

        # A slice only pays off if enough requests arrive before it expires.
        rate = max(self.count, self._count_before)
        expected = rate * self._ttl / PERIOD
        if rate < MIN_REQUESTS or now < self._asks_from + (PROBE_INTERVAL if expected < MIN_REQUESTS else 0):
            return 0
        # Back off from further slice requests, unless this one is granted.
        self._asks_from = now + PERIOD
        return min(max(int(expected * 1.25), MIN_REQUESTS), MAX_REQUESTS)

    def granted(self, granted: Slice, now: float) -> None:
        """Stores a newly granted slice."""
        self.slice, self._asks_from = granted, now
        # Lower the TTL estimate gradually, because a window boundary can shorten a single slice.
        self._ttl = max(granted.ends - now, self._ttl / 2)

    def is_idle(self, now: float) -> bool:
        """True if the bucket has no active slice and no recent requests."""
        return now - self._counted_from >= 2 * PERIOD and (self.slice is None or now >= self.slice.ends)


class Slices:
    """A client's slices in one process. A background thread settles them, and exits when none are open."""

    def __init__(
        self,
        exchange: Exchange,
        settle: Callable[[list[Call[SettleAnswer]]], None],
        clock: Callable[[], float],
        *,
        is_on: bool,
    ) -> None:
        self._exchange = exchange
        self._settle = settle
        self._clock = clock
        self._is_on = is_on
        self._buckets: dict[Hashable, Bucket] = {}
        self._evicts_from = 0.0
        #: False until the first slice arrives. Callers can skip `take` until then.
        self.was_granted = False
        self._open: set[Slice] = set()
        #: Held while the settlement thread runs.
        self._settling = threading.Lock()

    def take(
        self,
        endpoint: str,
        *,
        cost: Optional[int] = None,
        costs: Optional[Mapping[str, int]] = None,
        labels: Optional[Mapping[str, str]] = None,
        limit: Optional[LimitDocument] = None,
        limits: Optional[Sequence[LimitDocument]] = None,
        prefix: Optional[str] = None,
        slice: Optional[int] = None,  # noqa: A002 - as in `calls.acquire`
        wait_ms: Optional[int] = None,  # noqa: ARG002 - local units need no queueing
    ) -> Optional[AcquireAnswer]:
        """Serves a request from a slice, or returns None if a node must decide. Arguments match `calls.acquire`."""
        try:
            bucket = self._buckets.get(_key(endpoint, prefix, labels, cost, costs))
        except (TypeError, AttributeError):
            return None
        if bucket is None or bucket.slice is None or slice or (bucket.limit is not limit and bucket.limit != limit):
            return None
        if (limits or bucket.limits) and bucket.limits != tuple(limits or ()):
            return None
        answer = bucket.slice.take(self._clock())
        if answer is not None:
            bucket.count += 1
        return answer

    def run(self, call: Call[T]) -> Generator[Step, Outcome, T]:
        """Like `Exchange.run`, but an acquire may use or request a slice."""
        return self.steps(call) or self._exchange.run(call)

    def steps(self, call: Call[T]) -> Optional[Generator[Step, Outcome, T]]:
        """Counts the call as demand. Returns its steps if it uses or requests a slice, otherwise None."""
        request = call.body or {}
        # A peek consumes no units, and a caller that requests a slice explicitly manages it.
        if not self._is_on or call.path != "/v1/acquire" or call.may_retry or request.get("slice"):
            return None
        passed = self.take(**request) if self.was_granted else None
        if passed is not None:
            return _done(cast(T, passed))

        sent = self._clock()
        bucket = self._bucket(request, sent)
        requests = bucket.miss(sent) if bucket else 0
        if not bucket or not requests or len(self._open) >= MAX_OPEN or _is_exiting():
            return None
        return self._ask_for_slice(call, bucket, requests, sent)

    def _ask_for_slice(self, call: Call[T], bucket: Bucket, requests: int, sent: float) -> Generator[Step, Outcome, T]:
        # The caller may change its mappings while the request waits.
        request = {name: dict(value) if name == "costs" else value for name, value in (call.body or {}).items()}
        asking = cast(Call[AcquireAnswer], replace(call, body={**request, "slice": requests}))
        answer = yield from self._exchange.run(asking)
        grant, answer = answer.slice, replace(answer, slice=None)
        if grant is not None:
            granted = Slice(request, answer, grant, sent)
            self.was_granted = True
            bucket.granted(granted, self._clock())
            self._watch(granted)
        return cast(T, answer)

    def end(self, until: float = float("inf")) -> list[Call[SettleAnswer]]:
        """Closes the slices that expire by `until` (default: all) and returns their settlement calls."""
        settlements = []
        for ended in (each for each in self._open.copy() if each.ends <= until):
            try:
                self._open.remove(ended)
            except KeyError:
                continue  # Another thread settles it.
            settlements.append(ended.end())
        return [settlement for settlement in settlements if settlement is not None]

    def _bucket(self, request: Mapping[str, Any], now: float) -> Optional[Bucket]:
        """Returns the bucket for a request, or None if the table is full or the request is malformed."""
        get = request.get
        try:
            key = _key(request["endpoint"], get("prefix"), get("labels"), get("cost"), get("costs"))
            bucket = self._buckets.get(key)
        except (TypeError, AttributeError):
            return None
        if bucket is not None and bucket.limit == get("limit") and bucket.limits == tuple(get("limits") or ()):
            return bucket

        if len(self._buckets) >= MAX_BUCKETS and now >= self._evicts_from:
            self._evicts_from = now + PERIOD
            self._buckets = {key: kept for key, kept in self._buckets.copy().items() if not kept.is_idle(now)}
        if len(self._buckets) >= MAX_BUCKETS:
            return None
        bucket = self._buckets[key] = Bucket(get("limit"), get("limits") or (), now)
        return bucket

    def _watch(self, granted: Slice) -> None:
        """Schedules a slice for settlement when it expires."""
        self._open.add(granted)
        if not self._settling.acquire(blocking=False):
            return
        try:
            # A non-daemon thread is joined at exit, even in `multiprocessing` workers, which skip `atexit`.
            threading.Thread(target=self._settle_ended, name="tollgate-slices", daemon=False).start()
        except RuntimeError:
            self._settling.release()

    def _settle_ended(self) -> None:
        while True:
            try:
                while self._open:
                    time.sleep(SETTLE_INTERVAL)
                    self._settle(self.end() if _is_exiting() else self.end(self._clock()))
            finally:
                self._settling.release()
            # Check again: a slice added just before the lock was released did not start a thread.
            if not self._open or not self._settling.acquire(blocking=False):
                return


def _done(answer: T) -> Generator[Step, Outcome, T]:
    yield from ()
    return answer


def _key(
    endpoint: str,
    prefix: Optional[str],
    labels: Optional[Mapping[str, str]],
    cost: Optional[int],
    costs: Optional[Mapping[str, int]],
) -> Hashable:
    return endpoint, prefix, tuple(labels.items()) if labels else (), cost, tuple(costs.items()) if costs else ()


def _is_exiting() -> bool:
    return not threading.main_thread().is_alive()
