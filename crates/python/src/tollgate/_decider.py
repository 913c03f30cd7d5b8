"""Gets a decision for a call with a fallback: from the cluster if possible, otherwise locally. No I/O."""

from __future__ import annotations

import math
import threading
from collections.abc import Generator
from dataclasses import replace
from random import Random
from typing import Any, Callable, Optional, Protocol, TypeVar, cast

from tollgate._call import Call, Policy
from tollgate._failover import RETRY_DELAY, Action, Failover, FailureSeries
from tollgate._fallback import Fallback, Mode
from tollgate._fallback_log import FallbackLog
from tollgate._local_limits import REFRESH_INTERVAL
from tollgate._matching import inline_limits
from tollgate._retries import CircuitBreaker
from tollgate._settlements import Settlements
from tollgate._steps import Outcome, Pause, Step
from tollgate.errors import Refused, Unavailable
from tollgate.models import AcquireAnswer, LimitList

T = TypeVar("T")

#: Seconds after which a failed refresh of the limit definitions is retried.
REFRESH_RETRY = 1.0


class Cluster(Protocol):
    """The nodes that decide requests."""

    def ask(self, call: Call[T], began: float) -> Generator[Step, Outcome, T]:
        """Sends a call. `began` is the time of its first attempt."""

    def has_several_nodes(self) -> bool:
        """True if another node can take over from one that fails."""


class Decider:
    """The fallback of a client, and the state that determines when it applies."""

    def __init__(
        self,
        breaker: CircuitBreaker,
        failover_timeout: float,
        clock: Callable[[], float],
        usage_clock: Callable[[], float],
        random: Random,
    ) -> None:
        self._breaker = breaker
        self._failover_timeout = failover_timeout
        self._clock = clock
        self._usage_clock = usage_clock
        self._random = random
        self._fallback = Fallback()
        self._failures = FailureSeries()
        self._log = FallbackLog()
        self._next_refresh = -math.inf
        # Reentrant, because a signal handler may run in the thread that holds it.
        self._lock = threading.RLock()
        self.settlements = Settlements(self._fallback.limits, self._lock, usage_clock)

    def take_refresh(self) -> bool:
        """Claims a refresh of the limit definitions if one is due. On True, the caller must perform it."""
        if self._clock() < self._next_refresh:
            return False
        with self._lock:
            is_due = self._clock() >= self._next_refresh
            if is_due:
                self._next_refresh = self._clock() + REFRESH_RETRY
            return is_due

    def refreshed(self, limits: Optional[LimitList]) -> None:
        """Stores the limit definitions. `limits` is None if the client lacks permission to read them."""
        with self._lock:
            self._next_refresh = self._clock() + REFRESH_INTERVAL
            if limits is not None:
                self._fallback.limits.learn(limits.limits, self._usage_clock())

    def reached(self) -> None:
        """Closes the circuit breaker, because a node has served a call."""
        if self._breaker.failures:
            with self._lock:
                self._breaker.observe(True, self._clock())

    def decide(self, cluster: Cluster, call: Call[T], policy: Policy) -> Generator[Step, Outcome, T]:
        """Makes a call, retries it during an election, and applies the policy during an outage.

        Raises:
            Refused: A node rejected the call, and it is not from a middleware or the limits are unknown.
        """
        with self._lock:
            if not self._breaker.admits(self._clock()):
                return self._fall_back(call, policy, "the circuit breaker is open")

        began = self._clock()
        try:
            return (yield from self._ask(cluster, call, policy, began))
        except Refused as error:
            self.reached()
            # A cost above a limit's capacity is a denial, which no fallback may override.
            if call.fallback in (None, "deny") or (error.status == 422 and "cost" in (error.field or "")):
                raise
            if error.status == 409 and inline_limits(call.body or {}):
                with self._lock:
                    self._log.used("inline limit", error, self._clock())
                return (yield from self._split(cluster, call, policy, began))
            if policy != "local" or not self._fallback.limits.is_loaded:
                raise
            return self._fall_back(call, policy, error)

    def _ask(self, cluster: Cluster, call: Call[T], policy: Policy, began: float) -> Generator[Step, Outcome, T]:
        failover = Failover()
        until = began + self._failover_timeout + call.allowance_ms / 1000
        while True:
            try:
                answer = yield from cluster.ask(call, began)
            except Unavailable as error:
                delay = self._random.uniform(RETRY_DELAY / 2, RETRY_DELAY)
                has_time = self._clock() + delay < until
                action = failover.after(error, has_other_nodes=cluster.has_several_nodes(), has_time=has_time)
                if mode := self._failed(error, action, policy):
                    return self._fall_back(call, mode, error)
            else:
                self._succeeded(call, answer, policy, began)
                return answer
            yield Pause(delay)

    def _split(self, cluster: Cluster, call: Call[T], policy: Policy, began: float) -> Generator[Step, Outcome, T]:
        """Enforces an inline limit locally because the cluster has no capacity for it. The cluster decides the rest."""
        request, limits = call.body or {}, self._fallback.limits
        with self._lock:
            local = limits.acquire(request, self._usage_clock(), is_dry_run=True, is_inline_only=True)
        if not local:
            return cast(T, local)

        # A slice would admit further requests without the inline limit.
        rest = {name: value for name, value in request.items() if name not in ("limit", "limits", "slice")}
        answer = yield from self._ask(cluster, replace(call, body=rest), policy, began)
        reservation = answer.reservation if isinstance(answer, AcquireAnswer) else None
        with self._lock:
            local = limits.acquire(
                request, self._usage_clock(), is_dry_run=not answer, is_inline_only=True, reservation=reservation
            )
        if local.reservation and isinstance(answer, AcquireAnswer):
            return cast(T, replace(answer, reservation=local.reservation))
        return answer if local else cast(T, local)

    def _failed(self, error: Unavailable, action: Action, policy: Policy) -> Optional[Mode]:
        """Records a failure. Returns the fallback mode, or None to retry."""
        with self._lock:
            if not self._failures.fail(error, self._clock()) or action is Action.FALL_BACK:
                self._breaker.observe(False, self._clock())
                return policy
        if action is Action.RETRY:
            return None
        return "election" if policy == "local" and self._fallback.limits.is_loaded else policy

    def _succeeded(self, call: Call[Any], answer: object, policy: Policy, sent: float) -> None:
        with self._lock:
            self._failures.succeed(self._clock())
            self._log.recovered(self._clock())
            if policy == "local":
                now = self._usage_clock()
                self._fallback.observe(call, answer, now - (self._clock() - sent), now)

    def _fall_back(self, call: Call[T], mode: Mode, reason: object) -> T:
        with self._lock:
            if mode != "election":
                self._log.used(mode, reason, self._clock())
            return self._fallback.answer(call, mode, self._usage_clock())
