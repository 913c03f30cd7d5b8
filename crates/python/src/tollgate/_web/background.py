"""A thread that calls the cluster off the request path."""

from __future__ import annotations

import os
import threading
from abc import ABC, abstractmethod
from typing import Optional, TypeVar

from tollgate._base_client import BaseClient
from tollgate._call import Call
from tollgate._memory.registry import registry

T = TypeVar("T")


class Worker(ABC):
    """Starts its thread on first use. A forked process starts without the parent's work.

    gevent may patch `threading` after this object is created, and `_lock` then cannot tell greenlets apart. Nothing
    that can switch greenlets may therefore run under it, and the event is created together with the thread.
    """

    def __init__(self) -> None:
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self._lock = threading.RLock()
        #: None while no thread runs.
        self._woken: Optional[threading.Event] = None

    def _wake(self) -> None:
        """Notifies the thread. The caller must not hold `_lock`."""
        with self._lock:
            is_running = self._woken is not None
            woken = self._woken = self._woken or threading.Event()
        woken.set()
        if not is_running:
            name = f"tollgate-{type(self).__name__.lower()}"
            try:
                threading.Thread(target=self._run, args=(woken,), name=name, daemon=True).start()
            except RuntimeError:
                # The process is exiting or has too many threads. The next call retries.
                self._woken = None

    def _run(self, woken: threading.Event) -> None:
        try:
            # A greenlet survives a fork, which gives the child another event.
            while self._woken is woken:
                woken.clear()
                woken.wait(self._work())
        finally:
            if self._woken is woken:
                self._woken = None

    @abstractmethod
    def _work(self) -> Optional[float]:
        """Does what is due. Returns the seconds until more is, or None to wait for `_wake`."""


def send_blocking(client: BaseClient, call: Call[T]) -> T:
    """Sends a call with either kind of client, even while a handler blocks the event loop."""
    if memory := registry.captor or client._memory:
        return memory.send(call)
    exchange = client._own_exchange()
    return client._blocking.finish(exchange.run(call))
