"""A test client with a simulated clock and scripted responses."""

from __future__ import annotations

import contextlib
from collections.abc import Generator
from dataclasses import replace
from random import Random
from typing import Any, Callable, TypeVar, cast

from tollgate import ConnectionFailed, DeadlineExceeded, Unavailable, calls
from tollgate._call import Call, Policy
from tollgate._exchange import Exchange
from tollgate._json import dumps
from tollgate._settings import settings
from tollgate._steps import Outcome, Pause, Reply, Send, Step
from tollgate._watchdog import Health
from tollgate.models import LimitAnswer, LimitDocument

T = TypeVar("T")
NODES = [f"http://127.0.0.1:{port}" for port in (1, 2, 3)]
QUOTA = LimitDocument(name="quota", algorithm="token_bucket", rate=10, per="1000s")
ACQUIRE = calls.acquire("search")
DOWN = ConnectionFailed("connection refused")
SETTLED = Reply(200, {}, b'{"actual":0,"charged":0,"reservation":"","reserved":0,"returned":0}')


def state(remaining: int, retry_after_ms: int | None = 0, **fields: Any) -> LimitAnswer:
    reset_after_ms = (10 - remaining) * 100_000
    return replace(
        LimitAnswer(retry_after_ms == 0, 10, "quota", remaining, reset_after_ms, 0, retry_after_ms), **fields
    )


def decided(limit: LimitAnswer, **fields: object) -> Reply:
    body = {**vars(limit), "degraded": False, "limits": [limit], **fields}
    return Reply(200 if limit.allowed else 429, {}, dumps(body))


def problem(status: int) -> Reply:
    return Reply(status, {"retry-after": "1"}, b'{"detail":"no"}')


class Scene:
    """A client whose steps take simulated time."""

    def __init__(
        self, fallback: Policy | None = "local", timeout: float = 5, failover: float | None = None, attempts: int = 3
    ) -> None:
        self.now = 0.0
        #: The result of a probe, by node.
        self.health: dict[str, Health] = {}
        options = settings(NODES, None, timeout, attempts, fallback, (5, 60), False, failover)
        self.exchange = Exchange(options, lambda node, *_: self.health.get(node), lambda: self.now, Random(7))

    def run(self, call: Call[T], node: Outcome | Callable[[Send], Outcome]) -> T:
        return self.finish(self.exchange.run(call), node)

    def finish(self, steps: Generator[Step, Outcome, T], node: Outcome | Callable[[Send], Outcome]) -> T:
        outcome = None
        while True:
            try:
                step = steps.send(outcome)
            except StopIteration as end:
                return cast(T, end.value)
            if isinstance(step, Pause):
                self.now += step.seconds
            else:
                outcome = node(step) if callable(node) else node
                self.now = step.until if isinstance(outcome, DeadlineExceeded) else self.now

    def learn(self, *limits: LimitDocument) -> Scene:
        self.run(calls.limits(), Reply(200, {}, dumps({"limits": limits})))
        return self

    def settle(self, reservation: str | None, actual: int, node: Outcome | Callable[[Send], Outcome] = DOWN) -> None:
        assert reservation
        with contextlib.suppress(Unavailable):
            self.run(calls.settle(reservation, actual=actual), node)

    def admitted(self, call: Call[Any] = ACQUIRE, node: Outcome = DOWN) -> int:
        return sum(bool(self.run(call, node)) for _ in range(20))


def impatient() -> Scene:
    """A client with the local fallback, in which no time passes before the fallback decides."""
    return Scene(attempts=1)
