"""The unsettled reservations of a process, and the permits that they hold."""

from __future__ import annotations

import math
import uuid
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Optional

from tollgate._matching import Request
from tollgate._permits import Permit, Permits

#: Maximum number of reservations, about 1 kB each. Beyond it, the oldest one is evicted with its permits.
MAX_RESERVATIONS = 10_000
#: Prefix of reservation IDs issued by the fallback. IDs issued by nodes are base64url and never contain a colon.
LOCAL = "local:"


def local_id() -> str:
    """Generates a reservation ID that is unique across nodes and processes."""
    return LOCAL + uuid.uuid4().hex


@dataclass
class Entry:
    """An unsettled reservation."""

    request: Request
    granted: float
    #: Permits by bucket key.
    permits: dict[int, Permit] = field(default_factory=dict)
    #: Debt that is already charged, by unit, so that a retried settlement counts once.
    debts: dict[str, int] = field(default_factory=dict)
    #: Names of its limits whose definitions are not known yet.
    unlisted: set[str] = field(default_factory=set)


class Ledger:
    """Reservations by id, with an index of their permits by bucket."""

    def __init__(self) -> None:
        self.entries: OrderedDict[str, Entry] = OrderedDict()
        self._permits: dict[int, Permits] = {}

    def open(self, reservation: str, request: Request, now: float) -> Entry:
        """Records a reservation, or replaces the request of a known one."""
        entry = self.entries.setdefault(reservation, Entry(request, now))
        # The caller may reuse its mapping of costs for the actual usage.
        entry.request = {**request, "costs": dict(request.get("costs") or {})}
        if len(self.entries) > MAX_RESERVATIONS:
            self.close(next(iter(self.entries)))
        return entry

    def hold(self, reservation: str, key: int, permit: Permit) -> None:
        """Adds a permit to an open reservation."""
        self.entries[reservation].permits[key] = permit
        self._permits.setdefault(key, Permits()).add(reservation, permit)

    def permits(self, key: int, now: float) -> Optional[Permits]:
        """The unexpired permits of a bucket; None if there are none."""
        held = self._permits.get(key)
        if held is None:
            return None
        held.prune(now)
        return held if held.units else None

    def reset(self, key: int) -> None:
        """Expires the permits of a bucket."""
        for permit in self._permits.pop(key, Permits()).by_holder.values():
            permit.expires = -math.inf

    def renew(self, reservation: str, now: float) -> Optional[float]:
        """Renews the unexpired permits. Returns the shortest lifetime; None if one has expired or the id is unknown."""
        entry = self.entries.get(reservation)
        if entry is None:
            return None
        self.entries.move_to_end(reservation)
        live = {key: permit for key, permit in entry.permits.items() if now < permit.expires}
        for key, permit in live.items():
            permit.expires = now + permit.ttl
            self.hold(reservation, key, permit)
        return min((permit.ttl for permit in live.values()), default=0.0) if len(live) == len(entry.permits) else None

    def release(self, reservation: str) -> None:
        """Releases the permits of an open reservation."""
        entry = self.entries[reservation]
        entry.unlisted.clear()
        while entry.permits:
            self._unindex(reservation, entry.permits.popitem()[0])

    def close(self, reservation: str) -> None:
        """Removes a reservation, if it is known."""
        if reservation in self.entries:
            self.release(reservation)
            del self.entries[reservation]

    def _unindex(self, reservation: str, key: int) -> None:
        if held := self._permits.get(key):
            held.remove(reservation)
            if not held.units:
                del self._permits[key]
