"""Results and exceptions of `Client.process`, which runs a handler over many items in adaptive batches."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Generic, Optional, TypeVar

from tollgate.errors import TollgateError

__all__ = ["InvalidResults", "ItemResult", "NotProcessed", "Throttled", "Transient"]

T = TypeVar("T")


@dataclass(frozen=True)
class ItemResult(Generic[T]):
    """The result of one item. Falsy if the item did not succeed."""

    item: T
    #: The handler's result, or None if the item did not succeed.
    value: Any = None
    #: The handler's last exception for this item, `InvalidResults` or `NotProcessed`. None if the item succeeded.
    error: Optional[BaseException] = None

    @property
    def ok(self) -> bool:
        """True if the item succeeded."""
        return self.error is None

    def __bool__(self) -> bool:
        return self.ok

    def unwrap(self) -> Any:
        """Returns the value, or raises the error."""
        if self.error is not None:
            raise self.error
        return self.value


class Throttled(TollgateError):  # noqa: N818
    """Raised or returned by a handler if the upstream's rate limit was exceeded. The run pauses and then retries."""

    def __init__(self, retry_after: Optional[float] = None) -> None:
        if retry_after is not None and not (isinstance(retry_after, (int, float)) and retry_after >= 0):
            raise ValueError(f"retry_after: must be 0 or more seconds, not {retry_after!r}")
        super().__init__(retry_after)
        #: The upstream's `Retry-After` in seconds, or None for exponential backoff.
        self.retry_after = retry_after

    def __str__(self) -> str:
        return "the upstream's rate limit was exceeded"


class Transient(TollgateError):  # noqa: N818
    """Raised or returned by a handler for a temporary error. The items are retried with backoff."""


class InvalidResults(TollgateError):  # noqa: N818
    """The handler did not return one result per item. The items are not retried, because some may have succeeded."""


class NotProcessed(TollgateError):  # noqa: N818
    """The run ended before the item had a result. `__cause__` is the error that ended it, if any."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        #: `timeout`, `cancelled` (the timeout interrupted the call, which may have taken effect),
        #: `upstream_unavailable`, `client_error`, or the node's reason, such as `breaker_open` or `never_fits`.
        self.reason = reason

    def __str__(self) -> str:
        return f"the item was not processed: {self.reason.replace('_', ' ')}"
