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
    """Base class of `Reservation` and `AsyncReservation`.

    If the actual usage of a unit is not set, the reserved amount is charged. This also applies if the block raises,
    because the units may already have been spent.
    """

    #: The decision, with all limits that matched.
    answer: AcquireAnswer

    def __init__(self, call: Call[AcquireAnswer]) -> None:
        #: Actual number of requests used.
        self.actual: Optional[int] = None
        #: Actual usage of other units, such as `{"tokens": 950}`.
        self.actuals: Mapping[str, int] = {}
        body: Mapping[str, Any] = call.body or {}
        self._reserved = {"requests": body.get("cost", 1), **(body.get("costs") or {})}

    def __bool__(self) -> bool:
        return bool(self.answer)

    def _check(self) -> None:
        if not self.answer:
            raise RateLimitExceeded(self.answer)

    def _renewal(self) -> Optional[Call[RenewAnswer]]:
        """Builds the renew call. Returns None if nothing was reserved or a node decided without a quorum."""
        reservation = self.answer.reservation
        if reservation is None or (self.answer.degraded and not reservation.startswith(LOCAL)):
            return None
        return calls.renew(reservation)

    def _settlement(self) -> Optional[Call[SettleAnswer]]:
        """Builds the settle call. Returns None if nothing was reserved because no limit applied."""
        if self.answer.reservation is None:
            return None
        requests = {} if self.actual is None else {"requests": self.actual}
        return calls.settle(self.answer.reservation, actuals={**self._reserved, **self.actuals, **requests})


def warn_unsettled(error: TollgateError) -> None:
    """Logs a failed settlement. It does not raise, because the caller's work is already done."""
    logger.warning("failed to settle reservation; the full reserved amount is charged: %s", error)
