"""Classifies provider errors for retries."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timezone
from email.utils import parsedate_to_datetime
from typing import Any, Literal, Optional

#: `throttled`: the provider's rate limit was exceeded. `transient`: a retryable provider or network error. `permanent`:
#: a non-retryable error, such as an invalid request.
Kind = Literal["throttled", "transient", "permanent"]

#: Status codes below 500 that are transient.
TRANSIENT = {408, 409, 425}
#: Substrings of exception class names in provider SDKs.
THROTTLED_NAMES = ("ratelimit", "toomanyrequests", "resourceexhausted")
TRANSIENT_NAMES = ("timeout", "connection", "connecterror", "overloaded", "unavailable", "internalserver", "readerror")
#: Error codes of an exhausted quota, which waiting does not restore.
EXHAUSTED = ("insufficient_quota", "billing_hard_limit_reached")


@dataclass(frozen=True)
class Failure:
    """Classification of a failed call."""

    kind: Kind
    #: Retry-After of the provider in seconds; None if there is none.
    retry_after: Optional[float] = None


def classify(error: BaseException, now: datetime) -> Failure:
    """Classifies an exception raised by a provider SDK.

    Uses the status attributes of `openai`, `anthropic`, `httpx`, `requests` and similar libraries. Falls back to the
    exception's class name.
    """
    response = getattr(error, "response", None)
    status = next((code for code in (_status(error), _status(response)) if code is not None), None)
    if status is None:
        return Failure(_kind_by_name(error))
    if status == 429 and getattr(error, "code", None) not in EXHAUSTED:
        return Failure("throttled", _retry_after(getattr(response, "headers", None) or {}, now))
    return Failure("transient" if status >= 500 or status in TRANSIENT else "permanent")


def _status(source: object) -> Optional[int]:
    codes = (getattr(source, name, None) for name in ("status_code", "status", "http_status"))
    return next((code for code in codes if isinstance(code, int)), None)


def _kind_by_name(error: BaseException) -> Kind:
    names = " ".join(kind.__name__.lower().replace("_", "") for kind in type(error).__mro__)
    if any(name in names for name in THROTTLED_NAMES):
        return "throttled"
    return "transient" if any(name in names for name in TRANSIENT_NAMES) else "permanent"


def _retry_after(headers: Any, now: datetime) -> Optional[float]:
    milliseconds, text = headers.get("retry-after-ms"), headers.get("retry-after")
    try:
        if milliseconds is not None:
            return max(float(milliseconds) / 1000, 0.0)
        return None if text is None else max(float(text), 0.0)
    except ValueError:
        return _until(str(text), now)


def _until(date: str, now: datetime) -> Optional[float]:
    try:
        moment = parsedate_to_datetime(date)
    except (TypeError, ValueError):  # Python 3.9 raises TypeError
        return None
    moment = moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)
    return max((moment - now).total_seconds(), 0.0)
