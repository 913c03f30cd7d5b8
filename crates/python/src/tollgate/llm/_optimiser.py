"""Caching, deduplication, rate limiting and retry logic for LLM calls. No I/O.

As in `tollgate._exchange`, `Optimiser.run` yields each step, receives the outcome, and returns the response.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Collection, Generator, Hashable, Mapping
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from datetime import datetime, timezone
from random import Random
from typing import Any, Callable, Optional, Union

from tollgate import calls
from tollgate._call import Call
from tollgate._gate import endpoint_of
from tollgate._retries import Backoff, RetryBudget
from tollgate.errors import RateLimitExceeded, TollgateError
from tollgate.llm._answers import AnswerCache, SharedCalls, is_cacheable, key_of
from tollgate.llm._failure import Failure, classify
from tollgate.llm._settings import Settings
from tollgate.llm._tracker import Record, Source, Tracker

logger = logging.getLogger("tollgate")

#: Prefix of the calls in the cluster. The endpoint is the name of the function.
PREFIX = "llm"
#: Maximum time in seconds that a call waits for limits and retries.
PATIENCE = 300.0
#: Maximum queueing time of one request to the cluster, in seconds.
QUEUE_TIME = 30.0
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
    """Step: call the function."""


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

    def run(self, work: Work) -> Steps:
        """Serves a call from the cache, from an identical call, or by invoking the function."""
        if not self.settings.enable_advanced_rate_limiting:
            yield Pause(self.settings.rate_limit_delay)
            return (yield Invoke())
        progress = _Progress(self._clock())
        error: Optional[str] = None
        try:
            return (yield from self._answer(work, progress))
        except BaseException as raised:
            error = type(raised).__name__
            raise
        finally:
            seconds = self._clock() - progress.began
            record = Record(
                time.time(), work.func_name, work.context, progress.source, seconds, max(progress.attempts, 1), error
            )
            self.tracker.add(record)

    def _answer(self, work: Work, progress: _Progress) -> Steps:
        # The key includes the process ID and `is_async` to prevent deadlocks. A child cannot wait for its parent's
        # call, and a blocking call cannot wait for a coroutine on the event loop that it blocks.
        owner = key_of(getattr(work.func, "__self__", None))
        key = os.getpid(), work.is_async, work.func_name, work.context, owner, key_of(work.args), key_of(work.kwargs)
        keeps = self.settings.enable_intelligent_caching and work.cache_enabled and is_cacheable(work.kwargs)
        while True:
            if keeps and (kept := self.cache.get(key, self._clock())):
                progress.source = "cache"
                return kept[0]
            if not self.settings.enable_request_deduplication or key in _making.get():
                return (yield from self._make_and_keep(work, progress, key if keeps else None))
            equal = self._shared.join(key, self._clock())
            if equal is None:
                return (yield from self._make_for_all(work, progress, key, keeps))
            if shared := (yield Wait(equal)):
                progress.source = "shared"
                return shared[0]

    def _make_for_all(self, work: Work, progress: _Progress, key: Hashable, keeps: bool) -> Steps:
        """Makes a call and shares the response with identical calls."""
        token = _making.set(_making.get() | {key})
        try:
            answer = yield from self._make_and_keep(work, progress, key if keeps else None)
        except BaseException:
            self._shared.fail(key)
            raise
        finally:
            _making.reset(token)
        self._shared.succeed(key, answer, self._clock())
        return answer

    def _make_and_keep(self, work: Work, progress: _Progress, key: Optional[Hashable]) -> Steps:
        answer = yield from self._make(work, progress)
        if key is not None:
            self.cache.put(key, answer, work.context, work.tags, self._clock())
        return answer

    def _make(self, work: Work, progress: _Progress) -> Steps:
        """Calls the function, with retries."""
        self._budget.earn()
        attempt = 1
        while True:
            batch_id = yield from self._admit(work, progress)
            progress.attempts += 1
            began = self._clock()
            try:
                answer = yield Invoke()
            except Exception as error:
                failure = classify(error, datetime.now(timezone.utc))
                yield from self._report(work, batch_id, self._clock() - began, failure)
                pause = yield from self._pause(work, failure, attempt, progress)
                if pause is None:
                    raise
                yield Pause(pause)
                # A retry that follows the provider's Retry-After does not count as an attempt.
                attempt += failure.retry_after is None
            else:
                yield from self._report(work, batch_id, self._clock() - began, None)
                return answer

    def _admit(self, work: Work, progress: _Progress) -> Generator[Step, Any, Optional[str]]:
        """Waits until the limits allow the call. Returns the batch ID, or None if the cluster made no decision."""
        endpoint = endpoint_of(work.func_name)
        labels = {"context": work.context} if work.context else None
        while True:
            left = progress.began + PATIENCE - self._clock()
            wait_ms = int(1000 * max(min(left, QUEUE_TIME), 0))
            question = calls.acquire_batch(endpoint, count=1, prefix=PREFIX, labels=labels, max_wait_ms=wait_ms)
            try:
                batch = yield Ask(question)
            except TollgateError as error:
                yield from self._pace(str(error))
                return None
            if batch.granted and not batch.batch_id:
                # A response without a batch ID comes from the client's fallback.
                yield from self._pace("no node responded")
                return None
            if batch.granted:
                return str(batch.batch_id)
            if batch.reason == "breaker_open" or not batch.retry_after_ms or batch.retry_after_ms / 1000 > left:
                raise RateLimitExceeded(batch)
            yield Pause(batch.retry_after_ms / 1000)

    def _pace(self, problem: str) -> Generator[Step, Any, None]:
        """Applies the basic rate limit, a fixed delay."""
        delay = self.settings.rate_limit_delay
        self._warn(f"failed to get a decision from Tollgate; using RATE_LIMIT_DELAY ({delay} s)", problem)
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
            int(kind in (None, "permanent")),
            failed=int(kind == "transient"),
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
        if not self.settings.enable_smart_retries or failure.kind == "permanent":
            return None
        try:
            mode = (yield Ask(calls.mode())).mode
        except TollgateError:
            mode = "normal"

        # Functions that fail often get fewer attempts and a longer backoff.
        share, factor = MODES.get(mode, MODES["normal"])
        rate = self.tracker.failure_rate(work.func_name)
        usual = THROTTLED_BACKOFF if failure.kind == "throttled" else BACKOFF
        attempts = max(round(usual.attempts * share * (1 - rate)), 1)
        backoff = replace(usual, attempts=attempts, base=min(usual.base * factor * (1 + 4 * rate), usual.cap))

        if failure.retry_after is not None:
            pause: Optional[float] = failure.retry_after + self._random.random() * backoff.base
        else:
            pause = self._budget.pause(attempt, backoff)
        ends_in_time = pause is not None and self._clock() + pause < progress.began + PATIENCE
        return pause if ends_in_time else None

    def _warn(self, consequence: str, problem: str) -> None:
        """Logs a warning once per distinct `consequence`."""
        if consequence not in self._warned:
            self._warned.add(consequence)
            logger.warning("%s: %s", consequence, problem)


@dataclass
class _Progress:
    """Progress of a call."""

    began: float
    source: Source = "provider"
    attempts: int = 0
