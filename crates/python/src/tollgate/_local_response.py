"""Renders a local decision in the form of a node's response."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple, Optional

from tollgate._local_bucket import Bucket, Refill
from tollgate.models import AcquireAnswer, LimitAnswer

#: Retry delay in seconds for a request that only the cluster can allow. Matches a node's 503 response.
UNAVAILABLE_RETRY = 1.0


class Ruling(NamedTuple):
    """Result of one limit for a request."""

    name: str
    refill: Refill
    #: The bucket after the decision.
    bucket: Bucket
    #: Seconds until the limit allows the request; 0 if it does, infinite if it never will.
    wait: float
    #: Seconds until the block of a lockout ends.
    blocked: float = 0.0


def undecided(*, is_allowed: bool) -> AcquireAnswer:
    """A response that is not based on any limit."""
    retry_after_ms = 0 if is_allowed else _millis(UNAVAILABLE_RETRY)
    return AcquireAnswer(
        allowed=is_allowed, degraded=True, limits=[], remaining=None, reset_after_ms=0, retry_after_ms=retry_after_ms
    )


def response(rulings: Sequence[Ruling], now: float, *, is_peek: bool) -> AcquireAnswer:
    """Builds a response from the strictest limit: the longest wait, then the fewest remaining units."""
    if not rulings:
        return undecided(is_allowed=True)
    states = [_state(ruling, now, is_peek=is_peek) for ruling in rulings]
    longest, strictest = max(zip(rulings, states), key=lambda pair: (pair[0].wait, -pair[1].remaining))

    policies, quotas = [], []
    for (name, refill, bucket, wait, _), state in zip(rulings, states):
        next_unit = bucket.refills_at - now if bucket.used else 0.0
        # No `t` may be later than `Retry-After`, which is the longest wait.
        more_ms = _millis(wait or min(next_unit, longest.wait or math.inf))
        window = math.ceil(round(refill.interval * refill.capacity / refill.step, 6))
        policies.append(f'"{name}";q={state.limit};w={window}')
        quotas.append(f'"{name}";r={state.remaining}' + ("" if more_ms is None else f";t={math.ceil(more_ms / 1000)}"))

    return AcquireAnswer(
        allowed=strictest.allowed,
        degraded=True,
        limits=states,
        remaining=strictest.remaining,
        reset_after_ms=strictest.reset_after_ms,
        retry_after_ms=strictest.retry_after_ms,
        headers={"ratelimit-policy": ", ".join(policies), "ratelimit": ", ".join(quotas)},
    )


def _state(ruling: Ruling, now: float, *, is_peek: bool) -> LimitAnswer:
    name, refill, bucket, wait, blocked = ruling
    remaining = 0 if blocked else max(refill.capacity - bucket.used, 0)
    return LimitAnswer(
        name=name,
        allowed=not wait,
        limit=refill.capacity,
        remaining=remaining,
        used=refill.capacity - remaining if is_peek else None,
        reset_after_ms=_millis(max(bucket.wait(refill, refill.capacity, now), blocked)) or 0,
        retry_after_ms=_millis(wait),
        shard=0,
    )


def _millis(seconds: float) -> Optional[int]:
    # Rounding first keeps a floating-point error from adding a millisecond.
    return None if math.isinf(seconds) else math.ceil(round(seconds * 1000, 3))
