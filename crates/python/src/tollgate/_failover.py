"""Distinguishes a leader election from an outage. No I/O."""

from __future__ import annotations

import enum
import math

from tollgate.errors import ConnectionLost, DeadlineExceeded, NotServed, Unavailable, UnexpectedAnswer

#: Seconds during which failures are attributed to an election. Elections take 1 to 3 s.
ELECTION = 4.0
#: A failure series ends after this many seconds without a failure. One success is not enough, because other shards keep
#: serving during an election.
QUIET = 2.0
#: Maximum delay between retries during an election, in seconds.
RETRY_DELAY = 0.25
#: Maximum number of retries after a lost response. Each may charge the request again.
MAX_RESENDS = 3


class BadGateway(UnexpectedAnswer):
    """A load balancer responded with 502, 503 or 504. It may still reach other nodes."""


class Action(enum.Enum):
    """Next step for a request that the cluster failed to decide."""

    #: Retry the request.
    RETRY = enum.auto()
    #: The request cannot wait for the election, and must not be allowed without being counted.
    GIVE_UP = enum.auto()
    #: The cluster is unavailable.
    FALL_BACK = enum.auto()


class FailureSeries:
    """Tracks a client's current series of failures. Only its first seconds are attributed to an election."""

    def __init__(self) -> None:
        self._first = self._last = self._last_success = -math.inf

    def fail(self, error: Unavailable, now: float) -> bool:
        """Records a failure. Returns True if it does not yet show an outage."""
        if self._last_success >= self._last and now - self._last >= QUIET:
            self._first = now
        self._last = now

        # One node may hang for any length of time while the others decide.
        is_lost = isinstance(error, (ConnectionLost, DeadlineExceeded))
        return now - self._first < ELECTION or (is_lost and now - self._last_success < ELECTION)

    def succeed(self, now: float) -> None:
        """Records a decision of the cluster."""
        self._last_success = now


class Failover:
    """Retry state of one request."""

    def __init__(self) -> None:
        self._expects_leader = False
        self._lost = 0

    def after(self, error: Unavailable, *, has_other_nodes: bool, has_time: bool) -> Action:
        """Chooses the next step after a failure that is recent enough to be an election."""
        if isinstance(error, BadGateway) or (isinstance(error, NotServed) and error.status == 503):
            self._expects_leader = True
        elif isinstance(error, (ConnectionLost, DeadlineExceeded)):
            self._expects_leader |= has_other_nodes
            self._lost += 1
        else:
            return Action.FALL_BACK

        # Behind a load balancer, a new connection to the same address may reach another node.
        if has_time and self._lost <= MAX_RESENDS and (self._expects_leader or isinstance(error, ConnectionLost)):
            return Action.RETRY
        return Action.GIVE_UP if self._expects_leader else Action.FALL_BACK
