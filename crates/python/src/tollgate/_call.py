"""One call of the HTTP API, as a value."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Generic, Literal, Optional, TypeVar
from urllib.parse import quote

from tollgate._labels import with_text_labels

T = TypeVar("T")

#: How requests are decided during an outage: by the last known limits and usage, or all allowed, or all denied.
Policy = Literal["local", "allow", "deny"]

#: Maximum queueing time of a request, in milliseconds.
MAX_WAIT_MS = 600_000


@dataclass(frozen=True)
class Call(Generic[T]):
    """Request, type of its answer, and properties that decide on retries."""

    method: str
    #: Path with its parameters, encoded.
    path: str
    #: Type of the answer; `httpx.Response` for a stream, which the caller closes.
    answer: type[T]
    #: Texts are sent as they are, and other values as JSON.
    query: Mapping[str, Any] = field(default_factory=dict)
    #: None for a call without a body.
    body: Optional[Mapping[str, Any]] = None
    #: Body of JSON Lines, instead of `body`.
    lines: Optional[bytes] = field(default=None, repr=False)
    #: Key by which a node recognises a retry.
    idempotency_key: Optional[str] = None
    #: True if the call may be retried although the first attempt may have been carried out.
    idempotent: bool = False
    #: True for an acquire or a reserve: one node decides it, and a 429 is an answer.
    decides: bool = False
    #: Time in milliseconds that the node may need for requests of its own, such as to a provider.
    takes_ms: int = 0
    #: Maximum number of attempts; None for the default of the client.
    attempts: Optional[int] = None
    #: Status other than 2xx whose body is an answer, too.
    also: Optional[int] = None
    #: Policy of the middleware that makes the call. It covers rejections, and outages if the client has no fallback.
    fallback: Optional[Policy] = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "body", with_text_labels(self.body))

    @property
    def allowance_ms(self) -> int:
        """Time in milliseconds that is added to the timeout: for queueing, and for requests of the node itself."""
        body = self.body or {}
        if self.decides and not self.takes_ms and "wait_ms" not in body:
            return 0
        waits = [self.takes_ms, body.get("wait_ms"), body.get("max_wait_ms")]
        waits += [getattr(request, "wait_ms", None) for request in body.get("requests", ())]
        return min(max((wait for wait in waits if isinstance(wait, int)), default=0), MAX_WAIT_MS)

    @property
    def may_retry(self) -> bool:
        """True if it is safe to retry when the answer was lost. A peek (`cost: 0`) takes nothing."""
        body = self.body or {}
        return self.idempotent or (self.decides and body.get("cost") == 0 and not body.get("costs"))


def path(template: str, *segments: object) -> str:
    """Builds a path and encodes its segments.

    Raises:
        ValueError: A segment is empty, `.` or `..`.
    """
    texts = [str(segment) for segment in segments]
    for text in texts:
        if text in ("", ".", ".."):
            raise ValueError(f"{text!r} cannot be a name or an id")
    return template.format(*(quote(text, safe="") for text in texts))


def present(values: Mapping[str, Any]) -> dict[str, Any]:
    """Drops the values that are None."""
    return {name: value for name, value in values.items() if value is not None}
