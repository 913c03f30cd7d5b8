"""Tests the optimiser with a node that responds, but does not decide."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from applications import serving_wsgi

from tollgate import Client, NotServed, RateLimitExceeded
from tollgate._json import dumps
from tollgate.llm import AdvancedRateLimitSystem
from tollgate.models import AcquireBatchAnswer

FULL_QUEUE = {"type": "urn:tollgate:problem:queue-full", "detail": "any wording"}


@contextmanager
def system_with(monkeypatch: pytest.MonkeyPatch, problem: object, failures: int) -> Iterator[AdvancedRateLimitSystem]:
    """Its node responds with 503 to all calls, except that it grants each batch after the first `failures`."""
    batches = []

    def node(environ: Any, start_response: Any) -> list[bytes]:
        environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        if environ["PATH_INFO"] == "/v1/acquire_batch":
            batches.append(1)
            if len(batches) > failures:
                start_response("200 OK", [])
                return [dumps(AcquireBatchAnswer([0], 1, 1, 0, batch_id="b", concurrency=1))]
        start_response("503 Service Unavailable", [])
        return [dumps(problem)]

    with serving_wsgi(node) as url:
        monkeypatch.setenv("TOLLGATE_URL", url)
        system = AdvancedRateLimitSystem()
        yield system
        system._reporter.stop()
        system._reporter._thread.join()


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The pauses of the optimiser, which take simulated time."""
    made: list[float] = []
    monkeypatch.setattr(Client, "_now", lambda _: sum(made))
    monkeypatch.setattr(Client, "_sleep", lambda _, seconds: made.append(seconds))
    return made


@pytest.mark.parametrize("is_async", [False, True])
def test_a_503_is_raised_and_calls_no_model(is_async: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    model = AsyncMock() if is_async else Mock()

    async def call(system: AdvancedRateLimitSystem) -> None:
        async with system._async_client:
            await system.make_rate_limited_call(model, "ask", ("Hi",))

    with system_with(monkeypatch, {"detail": "no quorum"}, 1000) as system, pytest.raises(NotServed, match="no quorum"):
        asyncio.run(call(system))
    assert not model.called


def test_a_call_waits_for_a_full_queue(monkeypatch: pytest.MonkeyPatch, pauses: list[float]) -> None:
    with system_with(monkeypatch, FULL_QUEUE, 7) as system:
        assert system.make_rate_limited_call(str.upper, "ask", ("Hi",)) == "HI"
    assert len(pauses) > 1


@pytest.mark.usefixtures("pauses")
def test_the_wait_for_a_full_queue_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tollgate.llm._optimiser.PATIENCE", 2.5)
    with system_with(monkeypatch, FULL_QUEUE, 1000) as system, pytest.raises(RateLimitExceeded, match="queued"):
        system.make_rate_limited_call(str.upper, "ask", ("Hi",))
