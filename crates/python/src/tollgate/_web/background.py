"""A thread that calls the cluster off the request path."""

from __future__ import annotations

import contextlib
import os
import threading
from abc import ABC, abstractmethod
from typing import Optional, TypeVar

from tollgate._base_client import BaseClient
from tollgate._call import Call
from tollgate._memory.registry import registry

T = TypeVar("T")


class Worker(ABC):
    """Starts its thread on first use. A forked process starts without the parent's work."""

    def __init__(self) -> None:
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self._changed = threading.Condition()
        self._thread: Optional[threading.Thread] = None

    def _wake(self) -> None:
        """Notifies the thread. The caller holds `_changed`."""
        self._changed.notify()
        if self._thread is None or not self._thread.is_alive():
            self._thread = threading.Thread(
                target=self._run, name=f"tollgate-{type(self).__name__.lower()}", daemon=True
            )
            # The process is exiting or has too many threads. The next call retries.
            with contextlib.suppress(RuntimeError):
                self._thread.start()

    @abstractmethod
    def _run(self) -> None:
        """Works until the process exits."""


def send_blocking(client: BaseClient, call: Call[T]) -> T:
    """Sends a call with either kind of client, even while a handler blocks the event loop."""
    if memory := registry.captor or client._memory:
        return memory.send(call)
    exchange = client._own_exchange()
    return client._blocking.finish(exchange.run(call))
