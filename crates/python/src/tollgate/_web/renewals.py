"""Renews the permits of requests in flight."""

from __future__ import annotations

import logging
import math
import re
import weakref
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Optional

from tollgate import calls
from tollgate._base_client import BaseClient
from tollgate._clock import monotonic
from tollgate._web.background import Worker, send_blocking
from tollgate.errors import TollgateError, Unavailable
from tollgate.models import AcquireAnswer

logger = logging.getLogger("tollgate")

#: Renewals per lifetime of a permit, so that it survives a failed one.
RENEWALS_PER_TTL = 3
#: Minimum seconds between renewals of a permit.
MIN_INTERVAL = 0.02
#: A concurrency limit in `RateLimit-Policy`: it has no window.
PERMIT_POLICY = re.compile(r'"([^"]+)";q=\d+(?:,|$)')


@dataclass
class _Lease:
    #: Weak, so that a response that the server drops without closing does not hold its permits forever.
    holder: weakref.ref[object]
    #: The usage to settle in that case.
    actuals: Mapping[str, int]
    interval: float
    due: float


class Renewals(Worker):
    """Has one entry per reservation with permits, so the concurrency limits bound its size."""

    def _reset(self) -> None:
        super()._reset()
        self._leases: dict[tuple[BaseClient, str], _Lease] = {}
        self._next_due = math.inf

    def add(self, holder: object, client: BaseClient, answer: AcquireAnswer, actuals: Mapping[str, int]) -> None:
        """Renews the permits of a decision, if it has any, until `remove`."""
        names = PERMIT_POLICY.findall(answer.headers.get("ratelimit-policy", ""))
        # A fallback decision does not distinguish its permits.
        lifetimes_ms = [limit.reset_after_ms for limit in answer.limits if answer.degraded or limit.name in names]
        if not lifetimes_ms or not answer.reservation:
            return
        interval = _interval(min(lifetimes_ms))
        lease = _Lease(weakref.ref(holder), actuals, interval, monotonic() + interval)
        with self._lock:
            self._leases[client, answer.reservation] = lease
            is_next = lease.due < self._next_due
        if is_next:
            self._wake()

    def remove(self, client: BaseClient, reservation: str) -> bool:
        """Stops renewing a reservation. Returns False if it was not being renewed."""
        with self._lock:
            return self._leases.pop((client, reservation), None) is not None

    def _work(self) -> Optional[float]:
        with self._lock:
            now, leases = monotonic(), self._leases.copy()
            due = [(key, lease) for key, lease in leases.items() if lease.due <= now]
            if not due:
                self._next_due = min((lease.due for lease in leases.values()), default=math.inf)
                return self._next_due - now if leases else None
            self._next_due = math.inf
        for (client, reservation), lease in due:
            self._renew(client, reservation, lease)
        return 0

    def _renew(self, client: BaseClient, reservation: str, lease: _Lease) -> None:
        began = monotonic()
        try:
            if lease.holder() is None:
                self.remove(client, reservation)
                send_blocking(client, calls.settle(reservation, actuals=lease.actuals))
            else:
                lease.interval = _interval(send_blocking(client, calls.renew(reservation)).ttl_ms)
        except Unavailable as error:
            logger.debug("failed to renew a permit; retrying: %s", error)
        except TollgateError as error:
            if self.remove(client, reservation):
                logger.info("stopped renewing the permits of a request in flight: %s", error)
        lease.due = began + lease.interval


def _interval(ttl_ms: int) -> float:
    return max(ttl_ms / 1000 / RENEWALS_PER_TTL, MIN_INTERVAL)


renewals = Renewals()
