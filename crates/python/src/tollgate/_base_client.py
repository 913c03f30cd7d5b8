"""Base of `Client` and `AsyncClient`."""

from __future__ import annotations

import functools
import logging
import os
import ssl
import time
from collections.abc import Sequence
from random import Random
from typing import Optional, Union

from tollgate._blocking import BlockingDriver
from tollgate._call import Call, Policy
from tollgate._exchange import Exchange
from tollgate._settings import settings, tls_context
from tollgate._slices import Slices, boot_time
from tollgate.errors import TollgateError
from tollgate.models import SettleAnswer

logger = logging.getLogger("tollgate")


class BaseClient:
    """Settings and shared state of a client."""

    def __init__(
        self,
        url: Union[str, Sequence[str], None] = None,
        *,
        token: Optional[str] = None,
        timeout: float = 5.0,
        attempts: int = 3,
        fallback: Optional[Policy] = None,
        failover_timeout: Optional[float] = None,
        breaker_threshold: int = 5,
        breaker_interval: float = 1.0,
        discover: bool = True,
        slices: bool = True,
        ca_file: Optional[str] = None,
        ssl_context: Optional[ssl.SSLContext] = None,
    ) -> None:
        """Checks and keeps the settings. Nothing is sent yet.

        Args:
            url: Address of a node, or of several, such as `http://127.0.0.1:8080`. One is enough to find the others;
                with several, any of them may be away. Default: TOLLGATE_URL, with commas between several, or a node on
                this machine.
            token: Token by which the nodes let the client in. Default: TOLLGATE_TOKEN.
            timeout: Deadline of a call in seconds, retries included. Queueing time that the call asks for (`wait_ms`)
                is added. No call takes longer, whatever the nodes do.
            attempts: Maximum number of attempts of a call. It is retried only if it surely was not carried out, or if
                it is idempotent. Skipping a node that cannot be reached is not an attempt, and neither is waiting for
                an election.
            fallback: What decides during an outage: `"local"` continues in this process from the last known limits and
                usage, `"allow"` allows all requests, `"deny"` none. Such responses are `degraded`. Default: none, and
                `Unavailable` is raised.
            failover_timeout: Replaces `timeout` for a decision with a fallback while the cluster elects a leader.
            breaker_threshold: Number of consecutive calls without an answer after which the fallback decides without
                waiting for the nodes.
            breaker_interval: Seconds between the calls that probe the nodes while the circuit breaker is open.
            discover: False to use no other addresses than `url`, for nodes behind a load balancer.
            slices: False to have a node decide every request, also where a limit has `slices`.
            ca_file: Certificates of the authorities by which those of the nodes are checked, in PEM. Default:
                TOLLGATE_CA_FILE, or the system's.
            ssl_context: TLS context to use instead, for example with a client certificate.

        Nodes are reached directly: variables such as HTTP_PROXY are not looked at.
        """
        breaker = breaker_threshold, breaker_interval
        self._settings = settings(url, token, timeout, attempts, fallback, breaker, discover, failover_timeout)
        self._tls = ssl_context or tls_context(self._settings.urls, ca_file)
        self._uses_slices = slices
        self._start()

    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(self._settings.urls)})"

    def _start(self) -> None:
        """Initialises the state, in a new client and after a fork."""
        self._exchange = Exchange(self._settings, time.monotonic, Random())  # noqa: S311 - jitter
        # Both kinds of client settle slices in a thread: an event loop may end before they do.
        self._blocking = BlockingDriver(self._tls)
        settle = functools.partial(settle_slices, self._exchange, self._blocking)
        self._slices = Slices(self._exchange, settle, boot_time, is_on=self._uses_slices)
        # Last, so that no other thread of a forked child takes the slices of the parent for its own.
        self._pid = os.getpid()

    def _own_exchange(self) -> Exchange:
        """State of this process.

        A forked child shares the sockets and slices of its parent, and inherits locks that may be held by threads that
        it does not have. So it starts with a new state. Closing its copies of the sockets does not affect the parent.
        """
        if self._pid != os.getpid():
            self._start()
        return self._exchange


def settle_slices(exchange: Exchange, driver: BlockingDriver, settlements: Sequence[Call[SettleAnswer]]) -> None:
    """Gives back the unused units of slices. Those that cannot be given back refill in their own time."""
    until = time.monotonic() + exchange.timeout
    for settlement in settlements:
        # Otherwise each would wait for its own timeout while the nodes hang.
        if time.monotonic() >= until:
            return
        try:
            driver.finish(exchange.run(settlement))
        except TollgateError as error:
            logger.debug("cannot settle a slice, which now counts in full: %s", error)
