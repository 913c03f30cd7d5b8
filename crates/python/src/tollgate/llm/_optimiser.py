"""Caching, deduplication, rate limiting and retry logic for LLM calls. No I/O.

As in `tollgate._exchange`, `Optimiser.run` yields each step, receives the outcome, and returns the response.
"""

from __future__ import annotations

import inspect
import logging
import threading
import time
from collections.abc import Awaitable, Collection, Generator, Hashable, Mapping
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from datetime import datetime, timezone
from random import Random
from typing import Any, Callable, Optional, Union, cast

from tollgate import calls
from tollgate._call import Call
from tollgate._gate import endpoint_of
from tollgate._rejections import QueueFull
from tollgate._retries import Backoff, CircuitBreaker, RetryBudget
from tollgate.errors import RateLimitExceeded, Refused, TollgateError, Unavailable
from tollgate.llm._answers import AnswerCache, SharedCalls
from tollgate.llm._failure import Failure, classify
from tollgate.llm._key import Key, key_of
from tollgate.llm._pacer import Pacer
from tollgate.llm._settings import Settings
from tollgate.llm._tracker import Record, Source, Tracker
from tollgate.llm._values import snapshot
from tollgate.llm._walk import UnidentifiableError
from tollgate.models import AcquireBatchAnswer

logger = logging.getLogger("tollgate")

#: Epoch of a process that has never received one from a node.
LOCAL_EPOCH = "local"
#: Maximum time in seconds that a delayed call takes to notice a change of mode.
MODE_INTERVAL = 5.0
#: Maximum time in seconds that a call waits for limits and retries.
PATIENCE = 300.0
#: Maximum queueing time of one request to the cluster, in seconds.
QUEUE_TIME = 30.0
#: Maximum number of functions that are reported as having no key. Further ones are not.
MAX_UNKEYED = 1000
#: Backoff settings in normal mode.
BACKOFF = Backoff(attempts=4, base=0.5, cap=60.0)
THROTTLED_BACKOFF = Backoff(attempts=4, base=2.0, cap=300.0)
#: Multipliers for the number of attempts and the backoff, by mode.
MODES = {"normal": (1.0, 1.0), "reduced": (0.5, 2.0), "emergency": (0.25, float("inf"))}

#: Keys of the calls in flight in this thread or task. A nested identical call must not wait for them.
_making: ContextVar[frozenset[Hashable]] = ContextVar("tollgate_calls", default=frozenset())


@dataclass(frozen=True)
class Work:
    """A function, its arguments, and the options of the call."""

    func: Callable[..., Any]
    func_name: str
    args: tuple[Any, ...] = ()
    kwargs: Mapping[str, Any] = field(default_factory=dict)
    context: str = ""
    tags: Collection[str] = ()
    cache_enabled: bool = True
    #: True for a coroutine function.
    is_async: bool = False
    #: False if calling the function again might not repeat the same call.
    is_repeatable: bool = True
    #: Stands for all inputs other than the arguments. None if they must be found.
    cache_key: object = None


@dataclass(frozen=True)
class Ask:
    """Step: make a call to the cluster."""

    call: Call[Any]


@dataclass(frozen=True)
class Pause:
    """Step: sleep."""

    seconds: float


@dataclass(frozen=True)
class Invoke:
    """Step: call the function, or await what it has already returned."""

    pending: Optional[Awaitable[Any]] = None


@dataclass
class Deferred:
    """Result of a blocking run whose function returned an awaitable. An asynchronous run completes the call."""

    pending: Awaitable[Any]
    #: The admission of the attempt.
    batch_id: Optional[str]


@dataclass(frozen=True)
class Wait:
    """Step: wait for the response to an identical call."""

    answer: Future[Any]


Step = Union[Ask, Pause, Invoke, Wait]
Steps = Generator[Step, Any, Any]


class Optimiser:
    """State that all calls of a process share: cache, deduplication, statistics and retry budget."""

    def __init__(self, settings: Settings, clock: Callable[[], float], random: Random) -> None:
        self.settings = settings
        self.cache = AnswerCache(int(settings.cache_size_mb * 2**20), settings.max_cache_entries)
        self.tracker = Tracker()
        self._shared = SharedCalls(settings.dedup_window_seconds)
        self._budget = RetryBudget(random)
        self._random = random
        self._clock = clock
        self._warned: set[str] = set()
        #: Names of the functions that were reported as having no key.
        self._unkeyed: set[str] = set()
        self._pacer = Pacer()
        #: The last known mode of the cluster.
        self._mode = "normal"
        #: The epoch to use without a node's response. None once the process follows a cluster's invalidations.
        self._offline_epoch: Optional[str] = LOCAL_EPOCH
        self._checks = CircuitBreaker(threshold=5, interval=1.0)
        #: Number of invalidations in this process. The lock orders them with cache writes.
        self._generation = 0
        self._lock = threading.Lock()

    def invalidate(self, context: Optional[str], tag: Optional[str]) -> None:
        """Removes the matching responses, and keeps later calls from reusing those of recent or in-flight calls."""
        with self._lock:
            self._generation += 1
            self.cache.invalidate(context, tag)

    def run(self, work: Work, deferred: Optional[Deferred] = None) -> Steps:
        """Serves a call from the cache, from an identical call, or by invoking the function."""
        if not self.settings.enable_advanced_rate_limiting:
            yield Pause(self.settings.rate_limit_delay)
            return (yield Invoke())
        progress = _Progress(self._clock())
        try:
            answer = yield from (self._make(work, progress, deferred) if deferred else self._answer(work, progress))
        except BaseException as error:
            self._record(work, progress, type(error).__name__)
            raise
        if not isinstance(answer, Deferred):
            self._record(work, progress, None)
        return answer

    def _record(self, work: Work, progress: _Progress, error: Optional[str]) -> None:
        seconds, attempts = self._clock() - progress.began, max(progress.attempts, 1)
        self.tracker.add(Record(time.time(), work.func_name, work.context, progress.source, seconds, attempts, error))

    def _check(self, work: Work) -> Generator[Step, Any, Optional[str]]:
        """Updates the mode. Returns the call's epoch, or None if an invalidation may have been missed."""
        if not self._checks.admits(self._clock()):
            return self._offline_epoch
        try:
            answer = yield Ask(calls.check_llm_call(self.settings.prefix, context=work.context, tags=sorted(work.tags)))
        except TollgateError as error:
            self._checks.observe(not isinstance(error, Unavailable), self._clock())
            # `memory://` has a mode, but no epochs. If the token is at fault, `_admit` raises.
            if type(error) is Refused and error.status == 501:
                self._mode = (yield Ask(calls.mode())).mode
            return self._offline_epoch
        self._checks.observe(True, self._clock())
        self._mode, self._offline_epoch = answer.mode, None
        return cast(Optional[str], answer.epoch)

    def _key(self, work: Work) -> Optional[Key]:
        """Returns the key of a call. Reports once for each function why it has none."""
        try:
            return key_of(work.func, work.args, work.kwargs, work.cache_key)
        except UnidentifiableError as error:
            if work.func_name not in self._unkeyed and len(self._unkeyed) < MAX_UNKEYED:
                self._unkeyed.add(work.func_name)
                logger.warning(
                    "a call of %s is not cached, because %s. To cache it, pass plain arguments, and a `cache_key` that "
                    "covers its other inputs. To hide this message, pass `cache_enabled=False`.",
                    work.func_name,
                    error,
                )
            return None

    def _answer(self, work: Work, progress: _Progress) -> Steps:
        epoch = yield from self._check(work)
        if epoch is None or not work.cache_enabled or (inputs := self._key(work)) is None or not inputs.is_cacheable:
            return (yield from self._make(work, progress))

        keeps = self.settings.enable_intelligent_caching
        key = inputs, work.func_name, work.context, frozenset(work.tags)
        call = _Identity(key, epoch, self._generation)
        while True:
            if keeps and (kept := self.cache.get(key, self._clock(), epoch)) and (own := snapshot(kept[0])):
                progress.source = "cache"
                return own[0]
            if not self.settings.enable_request_deduplication or call in _making.get():
                return (yield from self._make_and_keep(work, progress, call))
            equal = self._shared.join(call, self._clock())
            if equal is None:
                return (yield from self._make_for_all(work, progress, call))
            shared = yield Wait(equal)
            if shared and (own := snapshot(shared[0])):
                progress.source = "shared"
                return own[0]
            if shared is not None:
                return (yield from self._make(work, progress))

    def _make_for_all(self, work: Work, progress: _Progress, call: _Identity) -> Steps:
        """Makes a call and shares the response with identical calls. If it fails, one of them takes over."""
        token, outcome = _making.set(_making.get() | {call}), None
        try:
            answer = yield from self._make_and_keep(work, progress, call)
            outcome = progress.shareable
        finally:
            self._shared.finish(call, outcome, self._clock())
            _making.reset(token)
        return answer

    def _make_and_keep(self, work: Work, progress: _Progress, call: _Identity) -> Steps:
        answer = yield from self._make(work, progress)

        # If the inputs changed during the call, it is unknown which of them the response belongs to.
        if self._key(work) == call.key[0]:
            progress.shareable = snapshot(answer) or ()
        with self._lock:
            if progress.shareable and self.settings.enable_intelligent_caching and call.generation == self._generation:
                self.cache.put(call.key, progress.shareable[0], work.context, work.tags, self._clock(), call.epoch)
        return answer

    def _make(self, work: Work, progress: _Progress, deferred: Optional[Deferred] = None) -> Steps:
        """Calls the function, with retries. `deferred` is a first attempt that is already admitted."""
        if deferred is None:
            self._budget.earn()
        attempt = 1
        while True:
            batch_id = deferred.batch_id if deferred else (yield from self._admit(work, progress))
            invoke, deferred = Invoke(deferred.pending if deferred else None), None
            progress.attempts += 1
            began = self._clock()
            try:
                answer = yield invoke
            except Exception as error:
                failure = classify(error, datetime.now(timezone.utc))
                yield from self._report(work, batch_id, self._clock() - began, failure)
                pause = yield from self._pause(work, failure, attempt, progress)
                if pause is None:
                    raise
                yield Pause(pause)
                attempt += not failure.is_scheduled
            else:
                if inspect.iscoroutine(answer) and not work.is_async:
                    return Deferred(answer, batch_id)
                yield from self._report(work, batch_id, self._clock() - began, None)
                return answer

    def _slow_down(self, work: Work, progress: _Progress) -> Generator[Step, Any, None]:
        """Waits for the call's turn in reduced or emergency mode."""
        mode = None
        while mode != self._mode:
            mode, now = self._mode, self._clock()
            delay = self.settings.delay_in(mode)
            start = self._pacer.reserve(delay, now, progress.began + PATIENCE)
            if start is None:
                raise RateLimitExceeded(
                    AcquireBatchAnswer([], 1, 0, 0, reason="mode", retry_after_ms=int(1000 * delay))
                )
            while mode == self._mode and start - self._clock() > MODE_INTERVAL:
                yield Pause(MODE_INTERVAL)
                yield from self._check(work)
            if delay and mode == self._mode:
                yield Pause(max(start - self._clock(), 0))

    def _admit(self, work: Work, progress: _Progress) -> Generator[Step, Any, Optional[str]]:
        """Waits until the limits allow the call. Returns the batch ID, or None if no node responds."""
        yield from self._slow_down(work, progress)
        endpoint = endpoint_of(work.func_name)
        labels = {"context": work.context} if work.context else None
        while True:
            left = progress.began + PATIENCE - self._clock()
            wait_ms = int(1000 * max(min(left, QUEUE_TIME), 0))
            question = calls.acquire_batch(
                endpoint, count=1, prefix=self.settings.prefix, labels=labels, max_wait_ms=wait_ms
            )
            try:
                batch = yield Ask(replace(question, needs_outage=True))
            except QueueFull:
                batch = AcquireBatchAnswer([], 1, 0, 0, reason="queued", retry_after_ms=1000)
            # A grant without a batch ID comes from the client's fallback.
            if batch.granted and not batch.batch_id:
                yield from self._pace()
                return None
            if batch.granted:
                return str(batch.batch_id)
            if batch.reason == "breaker_open" or not batch.retry_after_ms or batch.retry_after_ms / 1000 > left:
                raise RateLimitExceeded(batch)
            yield Pause(batch.retry_after_ms / 1000)

    def _pace(self) -> Generator[Step, Any, None]:
        """Applies the basic rate limit, a fixed delay."""
        delay = self.settings.rate_limit_delay
        self._warn(f"failed to get a decision from Tollgate; using RATE_LIMIT_DELAY ({delay} s)", "no node responded")
        yield Pause(delay)

    def _report(
        self, work: Work, batch_id: Optional[str], seconds: float, failure: Optional[Failure]
    ) -> Generator[Step, Any, None]:
        """Reports the outcome of a call to the cluster."""
        kind = failure.kind if failure else None
        self.tracker.note_attempt(work.func_name, failed=kind in ("transient", "throttled"))
        if batch_id is None or not self.settings.enable_auto_escalation:
            return
        report = calls.report(
            batch_id,
            1000 * seconds,
            int(kind is None),
            # An isolated failure counts for neither the circuit breaker nor the mode.
            isolating=True if failure and failure.is_callers_fault else None,
            failed=int(kind in ("transient", "permanent")),
            throttled=int(kind == "throttled"),
            retry_after_ms=int(1000 * ((failure and failure.retry_after) or 0)),
        )
        try:
            yield Ask(report)
        except TollgateError as error:
            self._warn("failed to report call outcomes to Tollgate", str(error))

    def _pause(
        self, work: Work, failure: Failure, attempt: int, progress: _Progress
    ) -> Generator[Step, Any, Optional[float]]:
        """Returns the backoff in seconds, or None if the call must not be retried."""
        if not self.settings.enable_smart_retries or failure.kind == "permanent" or not work.is_repeatable:
            return None
        yield from self._check(work)

        # Functions that fail often get fewer attempts and a longer backoff.
        share, factor = MODES.get(self._mode, MODES["normal"])
        rate = self.tracker.failure_rate(work.func_name)
        usual = THROTTLED_BACKOFF if failure.kind == "throttled" else BACKOFF
        attempts = max(round(usual.attempts * share * (1 - rate)), 1)
        backoff = replace(usual, attempts=attempts, base=min(usual.base * factor * (1 + 4 * rate), usual.cap))

        if failure.is_scheduled:
            pause: Optional[float] = self._random.random() * backoff.base
        else:
            pause = self._budget.pause(attempt, backoff)
        pause = None if pause is None else pause + (failure.retry_after or 0)
        ends_in_time = pause is not None and self._clock() + pause < progress.began + PATIENCE
        return pause if ends_in_time else None

    def _warn(self, consequence: str, problem: str) -> None:
        """Logs a warning once per distinct `consequence`."""
        if consequence not in self._warned:
            self._warned.add(consequence)
            logger.warning("%s: %s", consequence, problem)


@dataclass(frozen=True)
class _Identity:
    """Equal for identical calls with no invalidation between them."""

    #: The cache key: inputs, function name, context and tags.
    key: tuple[Key, str, str, frozenset[str]]
    epoch: str
    generation: int


@dataclass
class _Progress:
    """Progress of a call."""

    began: float
    source: Source = "provider"
    attempts: int = 0
    #: Copy of the response for other callers, in a tuple. Empty if it cannot be shared.
    shareable: tuple[Any, ...] = ()
