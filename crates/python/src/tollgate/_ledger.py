"""The unsettled reservations of a process, and the permits that they hold."""

from __future__ import annotations

import uuid
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Optional

from tollgate._matching import Request

#: Maximum number of reservations, about 1 kB each. Beyond it, the oldest one is evicted with its permits.
MAX_RESERVATIONS = 10_000
#: Prefix of reservation IDs issued by the fallback. IDs issued by nodes are base64url and never contain a colon.
LOCAL = "local:"


def local_id() -> str:
    """Generates a reservation ID that is unique across nodes and processes."""
    return LOCAL + uuid.uuid4().hex


@dataclass
class Permit:
    """Units of a concurrency limit that this process holds."""

    units: int
    #: Lifetime in seconds, which a renewal restarts.
    ttl: float
    expires: float
    #: Time from which the cluster is known to count the permit. Infinite if the fallback granted it.
    counted_from: float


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
        self._permits: dict[int, dict[str, Permit]] = {}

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
        self.entries[reservation].permits[key] = self._permits.setdefault(key, {})[reservation] = permit

    def permits(self, key: int, now: float) -> list[tuple[str, Permit]]:
        """The unexpired permits of a bucket, each with its reservation."""
        for reservation in [name for name, permit in self._permits.get(key, {}).items() if permit.expires <= now]:
            self._unindex(reservation, key)
        return list(self._permits.get(key, {}).items())

    def renew(self, reservation: str, now: float) -> Optional[float]:
        """Renews the unexpired permits. Returns the shortest lifetime; None if one has expired or the id is unknown."""
        entry = self.entries.get(reservation)
        if entry is None:
            return None
        self.entries.move_to_end(reservation)
        live = [permit for permit in entry.permits.values() if now < permit.expires]
        for permit in live:
            permit.expires = now + permit.ttl
        return min((permit.ttl for permit in live), default=0.0) if len(live) == len(entry.permits) else None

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
        held = self._permits.get(key, {})
        if held.pop(reservation, None) and not held:
            del self._permits[key]
