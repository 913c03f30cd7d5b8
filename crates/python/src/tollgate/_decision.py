"""Boolean conversion for rate limit decisions."""

from __future__ import annotations

from typing import Optional


class Decision:
    """A response that is truthy if the request is allowed, as in `if client.acquire("users"):`."""

    allowed: Optional[bool]

    def __bool__(self) -> bool:
        return self.allowed is True
