"""Reservations: units that are taken before the work and settled after it."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any, Optional

from tollgate import calls
from tollgate._call import Call
from tollgate._ledger import LOCAL
from tollgate.errors import RateLimitExceeded, TollgateError
from tollgate.models import AcquireAnswer, RenewAnswer, SettleAnswer

logger = logging.getLogger("tollgate")


class Reserved:
    """Common part of the reservations of both clients.

    Units whose actual figure is not set are charged as reserved, also if the block raises: an exception does not tell
    whether they were spent.
    """

    #: The decision, with all limits that matched.
    answer: AcquireAnswer

    def __init__(self, call: Call[AcquireAnswer]) -> None:
        #: Requests that were actually spent.
        self.actual: Optional[int] = None
        #: Other units that were actually spent, such as `{"tokens": 950}`.
        self.actuals: Mapping[str, int] = {}
        body: Mapping[str, Any] = call.body or {}
        self._reserved = {"requests": body.get("cost", 1), **(body.get("costs") or {})}

    def __bool__(self) -> bool:
        return bool(self.answer)

    def _check(self) -> None:
        if not self.answer:
            raise RateLimitExceeded(self.answer)

    def _renewal(self) -> Optional[Call[RenewAnswer]]:
        """The call that renews; None if nothing was reserved, or if a node decided without its group."""
        reservation = self.answer.reservation
        if reservation is None or (self.answer.degraded and not reservation.startswith(LOCAL)):
            return None
        return calls.renew(reservation)

    def _settlement(self) -> Optional[Call[SettleAnswer]]:
        """The call that settles; None if nothing was reserved, because no limit applied."""
        if self.answer.reservation is None:
            return None
        requests = {} if self.actual is None else {"requests": self.actual}
        return calls.settle(self.answer.reservation, actuals={**self._reserved, **self.actuals, **requests})


def warn_unsettled(error: TollgateError) -> None:
    """Logs that a reservation cannot be settled. It is no reason to raise: the work is done."""
    logger.warning("cannot settle a reservation, which now counts in full: %s", error)
