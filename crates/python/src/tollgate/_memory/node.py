"""Routes API calls to the in-process state, under one lock."""

from __future__ import annotations

import json
import threading
from collections.abc import Generator, Iterable
from typing import Any, Callable, NamedTuple, TypeVar, Union, cast
from urllib.parse import unquote

from tollgate._call import Call
from tollgate._json import dumps
from tollgate._memory.batches import Batches
from tollgate._memory.clock import SystemClock, Wait, Waiting
from tollgate._memory.decisions import Decisions
from tollgate._memory.definitions import TIERS, Definitions
from tollgate._memory.guards import Guards
from tollgate._memory.limiter import Limiter
from tollgate._memory.manual_clock import ManualClock
from tollgate._memory.modes import Modes
from tollgate._memory.queues import Queues
from tollgate._memory.reservations import Reservations
from tollgate._memory.rule import Rule
from tollgate._memory.validation import Body
from tollgate.errors import Refused
from tollgate.models import ComponentHealth, Health

T = TypeVar("T")


class _Request(NamedTuple):
    call: Call[Any]
    #: A copy of the body, as a node would parse it.
    body: Body
    #: The name of the limit in the path, if any.
    name: str


class MemoryNode:
    """Decides calls as a single node with the default configuration does."""

    def __init__(self, clock: Union[SystemClock, ManualClock], rules: Iterable[Rule] = TIERS) -> None:
        self.clock = clock
        # Reentrant, because a signal handler may run in the thread that holds it.
        self.lock = threading.RLock()
        self.limiter = Limiter()
        self._modes = Modes()
        #: The time of the current step.
        self._now = clock.now()
        self._routes = self._route_table()
        for rule in rules:
            self.limiter.put(rule, self._now)

    def send(self, call: Call[T]) -> T:
        """Serves a call, and blocks while it waits."""
        steps = self._serve(call)
        try:
            while isinstance(step := self._advance(steps), Wait):
                self.clock.wait(step)
            return step
        finally:
            with self.lock:
                steps.close()

    async def send_async(self, call: Call[T]) -> T:
        """Serves a call. A cancelled call leaves its queue."""
        steps = self._serve(call)
        try:
            while isinstance(step := self._advance(steps), Wait):
                await self.clock.wait_async(step)
            return step
        finally:
            with self.lock:
                steps.close()

    def forked(self) -> None:
        """Drops the lock and the waiting requests of the parent's threads. Limits and usage remain."""
        self.lock, self.limiter.queues = threading.RLock(), Queues()

    def _advance(self, steps: Waiting[T]) -> Union[Wait, T]:
        with self.lock:
            self._now = self.clock.now()
            self._modes.update(self._now)
            self.limiter.scale(self._modes.current.permille, self._now)
            try:
                return next(steps)
            except StopIteration as end:
                return cast(T, end.value)
            finally:
                self.limiter.scale(self._modes.current.permille, self._now)

    def _serve(self, call: Call[T]) -> Waiting[T]:
        parent, _, name = call.path.rpartition("/")
        route = self._routes.get(f"{call.method} {call.path}") or self._routes.get(f"{call.method} {parent}/*")
        if route is None:
            raise Refused(501, f"{call.method} {call.path} needs a Tollgate server; memory:// only enforces limits")
        answer = route(_Request(call, json.loads(dumps(call.body or {})), unquote(name)))
        return cast(T, (yield from answer) if isinstance(answer, Generator) else answer)

    def _route_table(self) -> dict[str, Callable[[_Request], object]]:
        limiter, modes = self.limiter, self._modes
        limits, reservations, guards = Definitions(limiter), Reservations(limiter), Guards(modes)
        decisions = Decisions(limiter, reservations, guards, lambda: self._now)
        batches = Batches(limiter, reservations, guards, modes, lambda: self._now)

        def decide(request: _Request) -> object:
            return decisions.acquire(request.body, reserves=request.call.path == "/v1/reserve")

        return {
            "POST /v1/acquire": decide,
            "POST /v1/reserve": decide,
            "POST /v1/acquire_many": lambda request: decisions.acquire_many(request.body),
            "POST /v1/reset": lambda request: decisions.reset(request.body),
            "POST /v1/settle": lambda request: reservations.settle(request.body, self._now),
            "POST /v1/renew": lambda request: reservations.renew(request.body, self._now),
            "POST /v1/acquire_batch": lambda request: batches.acquire(request.body),
            "POST /v1/report": lambda request: batches.report(
                request.body, is_isolating=bool(request.call.query.get("isolating"))
            ),
            "POST /v1/outcomes": lambda request: guards.report_outcomes(request.body, self._now),
            "GET /v1/limits": lambda _: limits.listing(),
            "GET /v1/limits/*": lambda request: limits.find(request.name).canonical(),
            "PUT /v1/limits/*": lambda request: limits.put(
                request.name, request.body, self._now, is_edit=not request.call.query.get("replace")
            ),
            "DELETE /v1/limits/*": lambda request: limits.delete(request.name),
            "GET /v1/buckets/*": lambda request: limits.bucket(request.name, request.call.query, self._now),
            "DELETE /v1/buckets/*": lambda request: limits.reset_bucket(request.name, request.call.query),
            "GET /v1/mode": lambda _: modes.answer(),
            "PUT /v1/mode": lambda request: modes.choose(request.body, self._now),
            "GET /health": lambda _: Health({"store": ComponentHealth("ok")}, "ok"),
            "GET /ready": lambda _: True,
        }
