"""Tells a new call of a limited function from an inner wrapper of the same call. No I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Optional

from tollgate._web.plan import Checkpoint

#: The calls in progress in this task, outermost first.
_active: ContextVar[tuple[Invocation, ...]] = ContextVar("tollgate_invocations", default=())


class Invocation:
    """A call of a decorated function.

    One decorator can wrap several layers of a call, such as a view and its method. The charge of the outer layer then
    covers one call of the next.
    """

    def __init__(self, request: object, checkpoint: Checkpoint, function: object) -> None:
        """`request` is an object that is the same for all calls during one request."""
        self.function = function
        self._key = request, checkpoint
        outer = next((each for each in reversed(_active.get()) if each._key == self._key), None)
        covered = outer._cover(function) if outer else None
        #: True if an enclosing call has passed the limit for this one.
        self.is_layer = covered is not None
        #: True if an enclosing call has passed the limit, but not for this one.
        self.is_further = outer is not None and covered is None
        #: The functions that the charge has covered, until an inner layer takes the list.
        self._layers = [[*(covered or ()), function]]

    def _cover(self, function: object) -> Optional[list[object]]:
        """Passes the charge on to an inner layer, once. Recursion is a new call."""
        try:
            # `pop` is atomic, so only one of several threads gets the list.
            layers = self._layers.pop()
        except IndexError:
            return None
        return None if function in layers else layers

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Encloses the calls that the function makes."""
        token = _active.set((*_active.get(), self))
        try:
            yield
        finally:
            # The garbage collector closes an abandoned coroutine in another context.
            with contextlib.suppress(ValueError):
                _active.reset(token)
