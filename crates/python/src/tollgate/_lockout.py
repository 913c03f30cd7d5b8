"""The blocks that a limit with `lockout` puts on its keys. Times are in the caller's unit."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

#: A denial within this many seconds of a block's end is a repeat.
REPEAT = 86_400


class Block(NamedTuple):
    """The latest block of a key. The default value is that of a key without any."""

    until: float = -math.inf
    #: Time from which the next block counts as the first.
    forgotten_at: float = -math.inf
    #: Number of blocks in a row, including this one.
    streak: int = 0

    def after_denial(self, durations: Sequence[float], repeat: float, now: float) -> Block:
        """The block after a denial. One during the block does not prolong it."""
        if now < self.until:
            return self
        earlier = 0 if self.is_idle(now) else self.streak
        until = now + durations[min(earlier, len(durations) - 1)]
        return Block(until, until + repeat, earlier + 1)

    def is_idle(self, now: float) -> bool:
        """True if the block has no effect any more."""
        return self.forgotten_at <= now
