"""IDs of reservations and batches. An ID carries its expiry, so that closed entries need no storage."""

from __future__ import annotations

import re
import uuid

from tollgate.errors import Refused


class Ids:
    """Issues the IDs of one table."""

    def __init__(self, noun: str, field: str, closed: str) -> None:
        self._noun, self._field, self._closed = noun, field, closed
        self._issuer = f"memory-{uuid.uuid4().hex}"

    def issue(self, expires: int) -> str:
        """A new ID, which cannot be guessed from others."""
        return f"{self._issuer}-{uuid.uuid4().hex}-{expires}"

    def not_open(self, name: object, now: int) -> Refused:
        """The error for an ID that has no open entry."""
        parts = re.fullmatch(rf"{self._issuer}-[0-9a-f]{{32}}-([0-9]{{1,20}})", str(name))
        if parts is None:
            return Refused(404, f"no such {self._noun}", self._field)
        if int(parts[1]) <= now:
            return Refused(410, f"the {self._noun} has expired", self._field)
        return Refused(409, f"the {self._noun} is already {self._closed}", self._field)
