"""Builds the calls of a `Limiter` and decides how long it waits. No I/O."""

from __future__ import annotations

import hashlib
import re
from dataclasses import replace
from typing import Optional

from tollgate import calls
from tollgate._acquire import acquire_call
from tollgate._call import Call
from tollgate._json import dumps
from tollgate._limit_validation import InvalidLimit, length_ms, validate_prefix
from tollgate._rates import Figures, Lockout, parse_limits
from tollgate.errors import RateLimitExceeded
from tollgate.models import AcquireAnswer, LimitDocument, ResetAnswer

#: Maximum number of inline limits that a node accepts in a list.
MAX_LIMITS = 16
#: Seconds that a call may queue on a node, where processes take turns. Longer waits are spent in the client.
NODE_WAIT = 1.0
#: Seconds between calls for a permit, which can be released at any time.
PERMIT_POLL = 0.02


def key_labels(key: object) -> dict[str, str]:
    """The labels for a key. A key that is not a valid label value is replaced by its digest."""
    if key is None:
        return {}
    if not isinstance(key, (str, int)):
        raise TypeError(
            f"key: must be a string or an integer, not {type(key).__name__}; only decorators take a function"
        )
    text = str(key)
    encoded = text.encode("utf-8", "surrogatepass")
    return {"key": text if len(encoded) <= 256 and text.isprintable() else hashlib.sha256(encoded).hexdigest()}


class LimiterRequest:
    """The endpoint and inline limits of a limiter."""

    def __init__(self, figures: Figures, name: Optional[str], prefix: str, lockout: Optional[Lockout] = None) -> None:
        validate_prefix(prefix)
        if name is not None and not re.fullmatch(r"[A-Za-z0-9._/-]{1,128}", name):
            raise ValueError(f"name: must be 1 to 128 characters of A-Z a-z 0-9 . _ / -, not {name!r}")
        self._prefix = prefix
        self._limits = _named(parse_limits(figures, lockout))
        self.endpoint = name or f"limiter/{hashlib.sha256(dumps(self._limits)).hexdigest()[:12]}"
        #: Names of the concurrency limits, as responses report them.
        self.permits = {f"request/{limit.name}" for limit in self._limits if limit.algorithm == "concurrency"}

    def acquire(self, key: object, cost: int, seconds_left: float) -> Call[AcquireAnswer]:
        """Builds a call that queues on the node for part of the time left."""
        wait_ms = int(max(min(seconds_left, NODE_WAIT), 0) * 1000) or None
        options = {"limits": self._limits, "prefix": self._prefix, "cost": cost, "wait_ms": wait_ms}
        return acquire_call(self.endpoint, key_labels(key), options)

    def reset(self, key: object) -> Call[ResetAnswer]:
        """Builds the call that refills the buckets of a key."""
        return calls.reset(self.endpoint, labels=key_labels(key), limits=self._limits, prefix=self._prefix)

    def retry_delay(self, denial: AcquireAnswer, *, seconds_queued: float, seconds_left: float) -> float:
        """Returns the seconds until the next call. Raises `RateLimitExceeded` if it cannot succeed in time."""
        if denial.retry_after_ms is None:
            raise RateLimitExceeded(denial)
        # The retry time of a permit is its expiry. Only a permit makes a node queue a request and then deny it.
        denying = {limit.name for limit in denial.limits if not limit.allowed and not limit.shadow}
        needs_permit = (denying and denying <= self.permits) or seconds_queued >= NODE_WAIT * 0.9
        delay = PERMIT_POLL if needs_permit else max(denial.retry_after_ms, 1) / 1000
        if delay > seconds_left:
            raise RateLimitExceeded(denial)
        return delay


def _named(limits: list[LimitDocument]) -> list[LimitDocument]:
    """Gives each limit a distinct name. It omits the rate, so that changing the rate preserves usage."""
    if len(limits) > MAX_LIMITS:
        raise InvalidLimit("limits", f"must have at most {MAX_LIMITS} entries")
    named: dict[str, LimitDocument] = {}
    # Limits of one period get their names in an order that does not depend on how they are written.
    for limit in sorted(limits, key=lambda each: (each.algorithm or "", sorted(each.by or ()), each.rate or 0)):
        if limit.unit not in (None, "requests"):
            raise InvalidLimit("unit", "is not supported by `Limiter`: use `cost`")
        if not set(limit.by or ()) <= {"key", "endpoint"}:
            raise InvalidLimit("by", "can only name `key` and `endpoint`, the labels of a `Limiter`")
        if limit.name in named:
            raise InvalidLimit("name", f"{limit.name!r} names two limits")
        period = limit.per if limit.calendar else f"{length_ms('per', limit.per or '1m')}ms"
        name = limit.name or ("concurrency" if limit.algorithm == "concurrency" else f"per-{period}")
        while name in named:
            name += "_"
        named[name] = replace(limit, name=name)
    return [named[name] for name in sorted(named)]
