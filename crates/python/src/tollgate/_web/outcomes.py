"""Reports the outcomes of requests to the circuit breakers of their endpoints."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Sequence

from tollgate import calls
from tollgate._gate import Gate
from tollgate._web.background import Worker, send_blocking
from tollgate.errors import TollgateError

#: Outcomes buffered per endpoint, which is the most that one call can report. Beyond it, the oldest are dropped.
MAX_OUTCOMES = 1000
#: Endpoints with buffered outcomes. Beyond it, the outcomes of other endpoints are dropped.
MAX_ENDPOINTS = 1000
#: Minimum seconds between two reports for an endpoint.
FLUSH_INTERVAL = 0.1


class Outcomes(Worker):
    """Buffers outcomes, so that no request waits for a report."""

    def _reset(self) -> None:
        super()._reset()
        self._buffers: dict[tuple[Gate, str], deque[bool]] = {}

    def add(self, gate: Gate, endpoint: str, *, has_failed: bool) -> None:
        """Records the outcome of an admitted request."""
        if gate.client._is_in_memory():
            _report(gate, endpoint, [has_failed])
            return
        with self._lock:
            if (gate, endpoint) in self._buffers:
                self._buffers[gate, endpoint].append(has_failed)
            elif len(self._buffers) < MAX_ENDPOINTS:
                self._buffers[gate, endpoint] = deque([has_failed], MAX_OUTCOMES)
        self._wake()

    def _work(self) -> None:
        with self._lock:
            buffers, self._buffers = self._buffers, {}
        for (gate, endpoint), failed in buffers.items():
            _report(gate, endpoint, list(failed))
        time.sleep(FLUSH_INTERVAL)


def _report(gate: Gate, endpoint: str, failed: Sequence[bool]) -> None:
    try:
        send_blocking(gate.client, calls.report_outcomes(endpoint, failed, prefix=gate.prefix))
    except TollgateError as error:
        gate.log_once("failed to report outcomes to the circuit breaker", error)


outcomes = Outcomes()
