"""Reports the statistics of this process to the cluster in the background."""

from __future__ import annotations

import itertools
import logging
import multiprocessing.util
import os
import threading
import time
import uuid
from typing import Optional

from tollgate import calls
from tollgate._clock import is_simulated
from tollgate.client import Client
from tollgate.errors import TollgateError
from tollgate.llm._optimiser import Optimiser

logger = logging.getLogger("tollgate")

#: Seconds between the reports of an idle program, which restore its statistics on a restarted node.
HEARTBEAT = 2.0
#: Minimum seconds between reports, plus seconds per row, so that large reports take little processor time.
MIN_INTERVAL, INTERVAL_PER_ROW = 0.1, 0.005
#: Seconds between attempts while the node rejects reports or is unavailable.
RETRY_INTERVAL = 5.0
#: Maximum delay of the process's exit for the last report, in seconds.
EXIT_TIMEOUT = 2.0
#: Maximum combinations of context and tags checked after an invalidation. Others are freed on their next use.
MAX_SWEPT = 100


class Reporter:
    """A thread that starts with the first call, and ends with its owner or the process."""

    def __init__(self, optimiser: Optimiser, client: Client) -> None:
        self._optimiser = optimiser
        self._client = client
        self._pid = os.getpid()
        self._program = f"{self._pid}-{uuid.uuid4().hex}"
        self._sequence = itertools.count()
        self._changed = threading.Event()
        self._stopped = threading.Event()
        self._started = threading.Lock()
        self._thread = threading.Thread(target=self._run, name="tollgate-llm-reporter", daemon=True)
        self._version: Optional[int] = None

    def notify(self) -> None:
        """Schedules a report."""
        self._changed.set()
        if self._started.acquire(blocking=False):
            # Unlike `atexit`, this also runs when a `multiprocessing` worker ends.
            self._at_exit = multiprocessing.util.Finalize(None, self._finish, exitpriority=0)
            try:
                self._thread.start()
            except RuntimeError as error:
                logger.warning("failed to start reporting LLM call statistics: %s", error)

    def stop(self) -> None:
        """Schedules the last report."""
        if self._pid == os.getpid():
            self._stopped.set()
            self._changed.set()

    def send(self) -> Optional[int]:
        """Sends a report if this process has made calls. Returns the version of the cluster's epochs, or None."""
        if not self._started.locked():
            return None
        cache, is_running = self._optimiser.cache, not self._stopped.is_set()
        report = calls.report_llm_program(
            prefix=self._optimiser.settings.prefix,
            program=self._program,
            sequence=next(self._sequence),
            cache_entries=len(cache) if is_running else 0,
            cache_bytes=cache.size if is_running else 0,
            rows=self._optimiser.tracker.counts.rows(),
        )
        try:
            return self._client.send(report).version
        except TollgateError as error:
            logger.debug("failed to report LLM call statistics: %s", error)
            return None

    def _finish(self) -> None:
        if self._thread.is_alive():
            self.stop()
            self._thread.join(EXIT_TIMEOUT)

    def _run(self) -> None:
        counts = self._optimiser.tracker.counts
        while not self._stopped.is_set():
            self._changed.clear()
            # freezegun shows this thread the real date, at which the calls of a test may be years old.
            if not is_simulated():
                counts.forget(1000 * (time.time() - 3600 * self._optimiser.settings.stats_retention_hours))
            version = self.send()
            if version is not None and version != self._version:
                self._sweep(version)
            interval = RETRY_INTERVAL if version is None else MIN_INTERVAL + INTERVAL_PER_ROW * len(counts.rows())
            if not self._stopped.wait(interval):
                self._changed.wait(HEARTBEAT)
        self.send()
        # At exit, the client's finalizers may have run before this report opened a connection.
        self._client.close()
        self._at_exit.cancel()

    def _sweep(self, version: int) -> None:
        """Frees invalidated responses. Correctness does not depend on this, because every call checks its epoch."""
        cache, prefix = self._optimiser.cache, self._optimiser.settings.prefix
        try:
            for context, tags, epoch in itertools.islice(cache.scopes(), MAX_SWEPT):
                current = self._client.send(calls.check_llm_call(prefix, context=context, tags=sorted(tags))).epoch
                if current not in (None, epoch):
                    cache.expire((context, tags, epoch))
                    self._changed.set()
            self._version = version
        except TollgateError as error:
            logger.debug("failed to check cached LLM responses: %s", error)
