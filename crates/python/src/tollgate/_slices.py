"""Slices: requests that a node grants ahead, and that the client decides in its own memory.

A node counts all units of a slice before it grants it. So the limit holds as long as the client uses no more than it
was granted, only until the slice ends, and never reports less than it used.

A decision out of a slice takes no lock. A race between threads, or with a signal handler, can at worst make the next
slice larger or smaller than it should be.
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
from tollgate._exchange import Exchange
from tollgate._steps import Outcome, Step
from tollgate.models import AcquireAnswer, LimitDocument, SettleAnswer, SliceAnswer

T = TypeVar("T")

#: Part of a slice's time that is not used, because the client's clock may run slower than that of the nodes.
MAX_DRIFT = 0.01
#: Seconds over which the request rate is measured. After a refusal, no slice is asked for during as long.
PERIOD = 0.2
#: Seconds after which a slice is asked for although the last ones were too short to be of use.
PROBE_INTERVAL = 10 * PERIOD
#: Number of requests below which a slice saves nothing: it costs a settlement.
MIN_REQUESTS = 4
#: Largest slice that the API takes.
MAX_REQUESTS = 1_000_000
#: Maximum number of buckets whose request rate is measured. Nodes decide the requests for others.
MAX_BUCKETS = 16_384
#: Maximum number of unsettled slices. No others are asked for beyond it.
MAX_OPEN = 256
#: Seconds between two checks for slices that have ended.
SETTLE_INTERVAL = 0.02

#: A clock that goes on while the machine sleeps. On macOS CLOCK_MONOTONIC does, and on Windows `time.monotonic`.
_CLOCK_ID = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
boot_time = time.monotonic if _CLOCK_ID is None else functools.partial(time.clock_gettime, _CLOCK_ID)


class Slice:
    """Requests that were granted with the answer to a request that was sent at the time `sent`."""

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
        # Runs of requests share an answer, whose `remaining` is too low by a thousandth at most.
        self._run = self._remaining // max(self._cost, 1) // 1000
        self._answer, self._answers_until = answer, 0

    def take(self, now: float) -> Optional[AcquireAnswer]:
        """Lets a request pass; None if the slice has ended or is used up."""
        if now >= self.ends:
            return None
        # In this order, `end` either counts this number or has closed the slice before it is looked at.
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
        """Closes the slice. Returns the call that gives back the rest; None if there is no rest."""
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
        """Counts a request that goes to a node. Returns the size of the slice that it asks for; 0 for none."""
        elapsed = now - self._counted_from
        if elapsed >= PERIOD:
            self._count_before, self.count, self._counted_from = self.count * PERIOD / elapsed, 0, now
        self.count += 1

        # A slice is worth its settlement only if enough requests come while it lasts.
        rate = max(self.count, self._count_before)
        expected = rate * self._ttl / PERIOD
        if rate < MIN_REQUESTS or now < self._asks_from + (PROBE_INTERVAL if expected < MIN_REQUESTS else 0):
            return 0
        # Unless this request is granted a slice, no other asks for a while.
        self._asks_from = now + PERIOD
        return min(max(int(expected * 1.25), MIN_REQUESTS), MAX_REQUESTS)

    def granted(self, granted: Slice, now: float) -> None:
        """Takes a slice that has arrived."""
        self.slice, self._asks_from = granted, now
        # The end of a window cuts single slices short.
        self._ttl = max(granted.ends - now, self._ttl / 2)

    def is_idle(self, now: float) -> bool:
        """True if it has no slice, and no request came lately."""
        return now - self._counted_from >= 2 * PERIOD and (self.slice is None or now >= self.slice.ends)


class Slices:
    """The slices of a client in one process, and the thread that settles them while there are any."""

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
        #: Held for as long as the thread runs.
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
        wait_ms: Optional[int] = None,  # noqa: ARG002 - nobody waits for units that are here
    ) -> Optional[AcquireAnswer]:
        """Lets a request pass out of a slice; None if a node has to decide. Takes the arguments of `calls.acquire`."""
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
        """Makes a call as `Exchange.run` does. An acquire passes out of a slice, or may ask for one."""
        return self.steps(call) or self._exchange.run(call)

    def steps(self, call: Call[T]) -> Optional[Generator[Step, Outcome, T]]:
        """The steps of a call that uses or requests a slice; None for any other. It counts the call as demand."""
        request = call.body or {}
        # A peek takes nothing, and a caller that asks for a slice uses it itself.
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
        """Closes the slices that end up to this time, or all. Returns their settlements."""
        settlements = []
        for ended in (each for each in self._open.copy() if each.ends <= until):
            try:
                self._open.remove(ended)
            except KeyError:
                continue  # Another thread settles it.
            settlements.append(ended.end())
        return [settlement for settlement in settlements if settlement is not None]

    def _bucket(self, request: Mapping[str, Any], now: float) -> Optional[Bucket]:
        """The bucket of a request; None if there is no room for it, or if the request is malformed."""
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
        """Has a slice settled when it ends."""
        self._open.add(granted)
        if not self._settling.acquire(blocking=False):
            return
        try:
            # No daemon: a process waits for it at its exit, also one of `multiprocessing`, where `atexit` is skipped.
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
            # A slice that came just before the release has started no thread.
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
