"""The items of a `process` run that wait for a call."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Optional

#: Successive multiples of the golden ratio spread evenly over any range.
GOLDEN_RATIO = 0.61803398875


@dataclass(frozen=True, eq=False)
class Chunk:
    """Items with the same history, which can share a call."""

    #: Indexes of the items.
    items: deque[int]
    #: Number of the failed call whose bisection produced this chunk.
    origin: Optional[int] = None
    #: Number of times that each item failed individually.
    failures: int = 0

    @property
    def is_fresh(self) -> bool:
        """True if the items have not been part of a failure."""
        return self.origin is None and not self.failures

    def part(self, items: Iterable[int]) -> Chunk:
        """Returns a chunk of these items with the same history."""
        return Chunk(deque(items), self.origin, self.failures)


class Backlog:
    """Holds each unfinished item that is not in flight exactly once, in chunks that are never empty."""

    def __init__(self, count: int) -> None:
        self._ready: deque[Chunk] = deque()
        #: A heap of retries by due time and first item.
        self._delayed: list[tuple[float, int, Chunk]] = []
        #: Position of the last sample, 0 to 1.
        self._position = 0.0
        self.push(Chunk(deque(range(count))))

    def __bool__(self) -> bool:
        return bool(self._ready or self._delayed)

    def next_size(self) -> int:
        """Returns the size of the next chunk, or 0 if none is ready."""
        return len(self._ready[0].items) if self._ready else 0

    def next_due(self) -> float:
        """Returns the due time of the first retry, which must exist."""
        return self._delayed[0][0]

    def push(self, chunk: Chunk) -> None:
        """Makes `chunk` the next one. Fresh items rejoin other fresh items, so that calls keep their full size."""
        if chunk.is_fresh and self._ready and self._ready[0].is_fresh:
            self._ready[0].items.extendleft(reversed(chunk.items))
        elif chunk.items:
            self._ready.appendleft(chunk)

    def delay(self, chunk: Chunk, due: float) -> None:
        """Schedules a retry."""
        if chunk.items:
            heapq.heappush(self._delayed, (due, chunk.items[0], chunk))

    def release(self, now: float) -> None:
        """Makes the retries that are due ready."""
        while self._delayed and self.next_due() <= now:
            self.push(heapq.heappop(self._delayed)[2])

    def take(self, most: int) -> Chunk:
        """Removes up to `most` items of the next chunk, which must exist."""
        chunk = self._ready[0]
        if len(chunk.items) <= most:
            return self._ready.popleft()
        return chunk.part(chunk.items.popleft() for _ in range(most))

    def sample(self) -> Optional[Chunk]:
        """Removes one item that has not failed individually, far from earlier samples, because bad items cluster."""
        candidates = [chunk for chunk in self._ready if not chunk.failures]
        self._position = (self._position + GOLDEN_RATIO) % 1
        offset = int(self._position * sum(len(chunk.items) for chunk in candidates))
        for chunk in candidates:
            if offset < len(chunk.items):
                sample = chunk.part([chunk.items[offset]])
                del chunk.items[offset]
                if not chunk.items:
                    self._ready.remove(chunk)
                return sample
            offset -= len(chunk.items)
        return None
