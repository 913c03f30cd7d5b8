"""Classifies provider errors for retries."""

from __future__ import annotations

import contextlib
import re
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, Optional

from tollgate._retry_after import retry_after_seconds

#: `throttled`: the provider's rate limit was exceeded. `transient`: a retryable provider or network error. `permanent`:
#: a non-retryable error, such as an invalid request.
Kind = Literal["throttled", "transient", "permanent"]

#: Status codes below 500 that are transient.
TRANSIENT = {408, 409, 425}
#: Substrings of exception class names in provider SDKs.
THROTTLED_NAMES = ("ratelimit", "toomanyrequests", "resourceexhausted", "throttl")
TRANSIENT_NAMES = (
    "timeout",
    "connection",
    "connecterror",
    "overloaded",
    "unavailable",
    "internalserver",
    "readerror",
    "remoteprotocol",
    "deadlineexceeded",
)
#: Error codes and messages of an exhausted quota, which waiting does not restore.
EXHAUSTED = re.compile(r"insufficient_quota|billing_hard_limit_reached|credit balance is too low")

#: A status at the start of a message or after a word that announces one, unlike the number in "line 429".
STATUS_TEXT = re.compile(
    r"(?:^|\b(?:http(?:/[\d.]+)?|status|status_code|code|error|returned|got))\W{0,4}([45]\d\d)\b(?![.,]\d| tokens)"
)
THROTTLED_TEXT = re.compile(
    r"\brate[ _-]?limit|too[ _]?many[ _]?requests|resource.{0,10}exhausted|throttl|quota exceeded"
)
TRANSIENT_TEXT = re.compile(
    r"timed out|\btimeout\b|deadline[ _]exceeded|overloaded|(?:service|temporarily)[ _]?unavailable|bad gateway"
    r"|server[ _]error|connection (?:reset|refused|aborted|closed|error|failed)|network error"
)
RETRY_TEXT = re.compile(r"(?:try again|retry)[ -](?:in|after):? (\d+(?:\.\d+)?) ?(ms|s|secs?|seconds?)\b")
#: Exceptions that indicate a bug, whatever their message says.
BUGS = (SyntaxError, TypeError, LookupError, AttributeError, NameError, AssertionError)
#: Status codes that reject one request and say nothing about the provider's health.
INVALID = {400, 404, 413, 422}
#: Maximum number of exceptions examined in a chain of causes.
MAX_CAUSES = 5
#: Maximum Retry-After in seconds.
MAX_RETRY_AFTER = 86_400.0


@dataclass(frozen=True)
class Failure:
    """Classification of a failed call."""

    kind: Kind
    #: Retry-After of the provider in seconds; None if there is none.
    retry_after: Optional[float] = None
    #: True for a bug or an invalid request, which must not open the circuit breaker for other callers.
    is_callers_fault: bool = field(default=False, compare=False)

    @property
    def is_scheduled(self) -> bool:
        """True if the provider's rate limiter named the time to retry. Such a retry does not count as an attempt."""
        return self.kind == "throttled" and self.retry_after is not None


def classify(error: BaseException, now: datetime) -> Failure:
    """Classifies an exception by its status, class name or message, or else by those of its cause."""
    cause: Optional[BaseException] = error
    for _ in range(MAX_CAUSES):
        if cause is None:
            break
        # A failing property or `__str__` must not replace the provider's exception.
        with contextlib.suppress(Exception):
            if failure := _recognise(cause, now):
                return failure
        cause = cause.__cause__
    return Failure("permanent", is_callers_fault=isinstance(error, (*BUGS, ValueError)))


def _recognise(error: BaseException, now: datetime) -> Optional[Failure]:
    response = getattr(error, "response", None)
    headers = getattr(response, "headers", None) or getattr(error, "headers", None)
    status = _status(error) or _status(response)
    names = " ".join(kind.__name__ for kind in type(error).__mro__)
    if isinstance(response, dict) and "Error" in response:
        # botocore's errors hold a dictionary, and some AWS services throttle with status 400.
        metadata, names = response.get("ResponseMetadata", {}), f"{names} {response['Error'].get('Code')}"
        status, headers = 429 if "Throttl" in names else metadata.get("HTTPStatusCode"), metadata.get("HTTPHeaders")

    text = "" if isinstance(error, BUGS) else str(error)[:2000].lower()
    if EXHAUSTED.search(f"{getattr(error, 'code', '')} {text}"):
        return Failure("permanent")
    status = status or _implied_status(names.lower().replace("_", ""), text)
    if status is None:
        return None
    if status == 429:
        return Failure("throttled", _retry_after(headers or {}, text, now))
    if status >= 500 or status in TRANSIENT:
        return Failure("transient", _retry_after(headers or {}, text, now))
    return Failure("permanent", is_callers_fault=status in INVALID)


def _status(source: object) -> Optional[int]:
    codes = (getattr(source, name, None) for name in ("status_code", "status", "http_status", "code"))
    return next((code for code in codes if isinstance(code, int) and 400 <= code < 600), None)


def _implied_status(names: str, text: str) -> Optional[int]:
    if any(name in names for name in THROTTLED_NAMES):
        return 429
    if any(name in names for name in TRANSIENT_NAMES):
        return 503
    if stated := STATUS_TEXT.search(text):
        return int(stated[1])
    if THROTTLED_TEXT.search(text):
        return 429
    return 503 if TRANSIENT_TEXT.search(text) else None


def _retry_after(headers: Any, message: str, now: datetime) -> Optional[float]:
    lowered = {name.lower(): value for name, value in headers.items()}
    milliseconds, text = lowered.get("retry-after-ms"), lowered.get("retry-after")
    if milliseconds is None and text is None and (stated := RETRY_TEXT.search(message)):
        milliseconds = float(stated[1]) * (1 if stated[2] == "ms" else 1000)
    if milliseconds is not None:
        with contextlib.suppress(ValueError):
            text = float(milliseconds) / 1000
    seconds = retry_after_seconds(text, now)
    return None if seconds is None else min(seconds, MAX_RETRY_AFTER)
