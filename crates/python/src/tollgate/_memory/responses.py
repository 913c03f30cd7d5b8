"""Renders decisions and their headers as a node does."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Optional

from tollgate._memory.clock import SECOND, millis
from tollgate._memory.limiter import Ruling
from tollgate.errors import Refused
from tollgate.models import AcquireAnswer, AcquireResult, LimitAnswer

#: The units that `RateLimit-Policy` can name.
REGISTERED_UNITS = ("content-bytes", "concurrent-requests")
#: The largest integer in a structured header (RFC 9651).
MAX_INTEGER = 999_999_999_999_999


def decision(rulings: Sequence[Ruling], *, is_peek: bool = False) -> AcquireAnswer:
    """Builds a response from the most restrictive limit."""
    states = [_state(ruling, is_peek=is_peek) for ruling in rulings]
    if not rulings:
        return AcquireAnswer(
            allowed=True, degraded=False, limits=states, remaining=None, reset_after_ms=0, retry_after_ms=0
        )

    strictest = max(
        rulings, key=lambda each: (not each.match.rule.is_shadow, each.delay, -each.status.remaining, each.status.reset)
    )
    wait = strictest.status.wait if strictest.denies else 0
    headers = {"ratelimit-policy": ", ".join(map(_policy, rulings)), "ratelimit": ", ".join(map(_quota, rulings))}
    if wait:
        headers["retry-after"] = str(_seconds(wait))
    return AcquireAnswer(
        allowed=not strictest.denies,
        degraded=False,
        limits=states,
        remaining=strictest.status.remaining,
        reset_after_ms=millis(strictest.status.reset),
        retry_after_ms=wait and millis(wait),
        headers=headers,
    )


def result(answer: AcquireAnswer) -> AcquireResult:
    """A decision as an entry of `acquire_many`."""
    entry = AcquireResult(status=200, **{name: value for name, value in vars(answer).items() if name != "headers"})
    if answer:
        return entry
    names, wait_ms = (
        [each.name for each in answer.limits if not each.allowed and not each.shadow],
        answer.retry_after_ms,
    )
    advice = "; a ban denies all matching requests" if wait_ms is None else f"; retry in {wait_ms} ms"
    return replace(
        entry,
        status=429,
        type="https://iana.org/assignments/http-problem-types#quota-exceeded",
        title="Quota exceeded",
        detail=f"The request was denied by {', '.join(names)}{advice}.",
        violated_policies=names,
    )


def rejection(error: Refused, place: int) -> AcquireResult:
    """An error as an entry of `acquire_many`."""
    field, title = error.field and f"requests[{place}].{error.field}", HTTPStatus(error.status).phrase
    return AcquireResult(status=error.status, type="about:blank", title=title, detail=str(error), field=field)


def _state(ruling: Ruling, *, is_peek: bool) -> LimitAnswer:
    rule, status = ruling.match.rule, ruling.status
    return LimitAnswer(
        name=rule.name,
        allowed=ruling.fits,
        limit=status.limit,
        remaining=status.remaining,
        used=status.limit - status.remaining if is_peek else None,
        reset_after_ms=millis(status.reset),
        retry_after_ms=status.wait and millis(status.wait),
        shard=0,
        shadow=rule.is_shadow or None,
        unit=None if rule.unit == "requests" else rule.unit,
    )


def _policy(ruling: Ruling) -> str:
    rule = ruling.match.rule
    unit = f';qu="{rule.unit}"' if rule.unit in REGISTERED_UNITS else ""
    window = "" if rule.is_of_permits else f";w={_seconds(rule.fill_time)}"
    return f'"{rule.name}";q={min(ruling.status.limit, MAX_INTEGER)}{unit}{window}'


def _quota(ruling: Ruling) -> str:
    wait = _more_quota_after(ruling)
    reset = "" if wait is None else f";t={_seconds(wait)}"
    return f'"{ruling.match.rule.name}";r={min(ruling.status.remaining, MAX_INTEGER)}{reset}'


def _more_quota_after(ruling: Ruling) -> Optional[int]:
    rule, (limit, remaining, wait, reset) = ruling.match.rule, ruling.status
    if not ruling.fits:
        return wait
    if rule.algorithm == "token_bucket" and remaining < limit:
        return max(reset - (limit - remaining - 1) * rule.period // rule.rate, 1)
    return reset


def _seconds(span: int) -> int:
    return -(-span // SECOND)
