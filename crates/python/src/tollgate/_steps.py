"""The I/O steps of a call, and their outcomes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Optional, Union

import httpx

from tollgate.errors import TollgateError


@dataclass(frozen=True)
class Attempt:
    """Step: send a request to a node. The outcome is a `Reply`, or an error made by `failure`."""

    node: str
    method: str
    url: str
    headers: Mapping[str, str] = field(repr=False)
    content: Optional[bytes]
    #: Deadline of the connection, by the exchange's clock.
    connect_until: float
    #: Deadline of the complete reply, by the exchange's clock.
    until: float
    #: True if the reply is a stream of server-sent events.
    is_stream: bool = False


@dataclass(frozen=True)
class Pause:
    """Step: sleep."""

    seconds: float


@dataclass(frozen=True)
class Reply:
    """An HTTP response, complete unless it is a stream."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    #: The open response, if it is a stream of server-sent events as asked for.
    stream: Optional[httpx.Response] = None


Step = Union[Attempt, Pause]
Outcome = Union[Reply, TollgateError, None]
