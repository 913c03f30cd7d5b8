"""Applies the fallback policy to calls that the cluster failed to decide."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Callable, Literal, Optional, TypeVar, Union, cast

from tollgate._call import Call, Policy, present
from tollgate._ledger import local_id
from tollgate._local_limits import LocalLimits, Observation
from tollgate._local_response import undecided
from tollgate._matching import GUARD, Request, cost_in
from tollgate.models import (
    AcquireAnswer,
    AcquireBatchAnswer,
    AcquireManyAnswer,
    AcquireRequest,
    AcquireResult,
    HoldReason,
    LimitAnswer,
)

T = TypeVar("T")

#: A policy, or `"election"`: deny every request that a limit would have to count.
Mode = Union[Policy, Literal["election"]]


def is_decision(call: Call[Any]) -> bool:
    """True if the call requests a decision. Other calls have no fallback."""
    return call.answer in (AcquireAnswer, AcquireManyAnswer, AcquireBatchAnswer)


class Fallback:
    """Tracks the cluster's decisions and makes `degraded` decisions from that state during an outage."""

    def __init__(self) -> None:
        #: The last known limits and usage.
        self.limits = LocalLimits()

    def observe(self, call: Call[T], answer: T, sent: float, now: float) -> None:
        """Records a decision of the cluster."""
        body = call.body or {}
        if isinstance(answer, AcquireAnswer):
            self.limits.observe(Observation(body, _states(body, answer), sent, now, answer.reservation))
        elif isinstance(answer, AcquireManyAnswer):
            for request, result in zip(_requests(body), answer.results):
                if result.limits is not None:
                    self.limits.observe(Observation(request, _states(request, result), sent, now, result.reservation))
        elif isinstance(answer, AcquireBatchAnswer):
            is_guarded = answer.reason in ("breaker_open", "penalty")
            self.limits.observe_guard(
                body, f"{GUARD}{answer.reason}" if is_guarded else None, answer.retry_after_ms, now
            )
            costs = {unit: cost * answer.granted for unit, cost in body.get("costs", {}).items()}
            total = {**body, "cost": sum(_item_costs(body)[: answer.granted]), "costs": costs}
            self.limits.observe_batch(total, answer.retry_after_ms if answer.reason == "rate_limited" else None, now)

    def answer(self, call: Call[T], mode: Mode, now: float) -> T:
        """Decides a call in place of the cluster."""
        if mode == "local" and call.path == "/v1/reserve":
            return cast(T, self.limits.acquire(call.body or {}, now, reservation=local_id()))
        deciders: dict[type, Callable[[Request, Mode, float], object]] = {
            AcquireAnswer: self._decide,
            AcquireManyAnswer: self._decide_many,
            AcquireBatchAnswer: self._decide_batch,
        }
        return cast(T, deciders[call.answer](call.body or {}, mode, now))

    def _decide(self, request: Request, mode: Mode, now: float) -> AcquireAnswer:
        if mode == "local":
            return self.limits.acquire(request, now)
        if mode == "election":
            known = self.limits.acquire(request, now, is_dry_run=True)
            return undecided(is_allowed=False) if known and known.limits else known
        return undecided(is_allowed=mode == "allow")

    def _decide_many(self, body: Request, mode: Mode, now: float) -> AcquireManyAnswer:
        answers = [self._decide(request, mode, now) for request in _requests(body)]
        results = [
            AcquireResult(
                status=200 if answer else 429,
                allowed=answer.allowed,
                degraded=True,
                limits=answer.limits,
                remaining=answer.remaining,
                reservation=answer.reservation,
                retry_after_ms=answer.retry_after_ms,
            )
            for answer in answers
        ]
        return AcquireManyAnswer(results=results)

    def _decide_batch(self, body: Request, mode: Mode, now: float) -> AcquireBatchAnswer:
        granted, retry_after_ms, reason = 0, None, None
        for cost in _item_costs(body):
            answer = self._decide({**body, "cost": cost}, mode, now)
            if not answer:
                retry_after_ms, reason = answer.retry_after_ms, _hold_reason(answer)
                break
            granted += 1
        return AcquireBatchAnswer(
            allowed_items=list(_items(body))[:granted],
            batch_size=max(granted, 1),
            granted=granted,
            queue_length=0,
            reason=reason,
            retry_after_ms=retry_after_ms,
        )


def _hold_reason(denial: AcquireAnswer) -> Optional[HoldReason]:
    if not denial.limits:
        return None
    name = denial.limits[0].name
    return cast(HoldReason, name.removeprefix(GUARD)) if name.startswith(GUARD) else "rate_limited"


def _states(request: Request, answer: Union[AcquireAnswer, AcquireResult]) -> list[LimitAnswer]:
    """The bucket states in a response. `remaining` includes the units of a slice, which the fallback must not reuse."""
    states = answer.limits or []
    if answer.slice is None:
        return states
    sliced = answer.slice.requests
    return [
        replace(state, remaining=max(state.remaining - sliced * (cost_in(request, state.unit) or 0), 0))
        for state in states
    ]


def _requests(body: Request) -> list[Request]:
    return [present(vars(each) if isinstance(each, AcquireRequest) else each) for each in body["requests"]]


def _items(body: Request) -> Sequence[Any]:
    return body.get("items") or range(body.get("count", 0))


def _item_costs(body: Request) -> list[int]:
    costs, count = body.get("item_costs", 1), len(_items(body))
    return list(costs)[:count] if isinstance(costs, Sequence) else [costs] * count
