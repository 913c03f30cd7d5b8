"""Detects the end of a streamed response in a blocking framework."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Generic, TypeVar

from tollgate._web.callbacks import run_blocking
from tollgate._web.passage import Passage

T = TypeVar("T")


class Body(Generic[T]):
    """Finishes a passage when the body is exhausted, fails or is closed."""

    def __init__(self, parts: Iterable[T], passage: Passage) -> None:
        self._parts = parts
        self._passage = passage

    def __iter__(self) -> Iterator[T]:
        try:
            for part in self._parts:  # noqa: UP028 - `yield from` would close the body a second time
                yield part
        except Exception:
            self._passage.has_failed = True
            run_blocking(self._passage.finish())
            raise
        run_blocking(self._passage.finish())

    def close(self) -> None:
        """Called by the server, also if the client disconnects."""
        try:
            if hasattr(self._parts, "close"):
                self._parts.close()
        finally:
            run_blocking(self._passage.finish())
