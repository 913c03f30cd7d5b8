"""The plan of `process`, against a simulated node and clock."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator
from dataclasses import replace
from random import Random
from typing import Callable, Optional

import pytest

from tollgate._process_handler import Handler, call
from tollgate._process_plan import Acquire, Bounds, Finished, Flight, Plan
from tollgate.batching import InvalidResults, NotProcessed, Throttled, Transient
from tollgate.errors import ConnectionFailed
from tollgate.models import AcquireBatchAnswer, HoldReason

Limiter = Callable[[AcquireBatchAnswer, float], AcquireBatchAnswer]


class Run:
    """Runs a plan to its end. Failed calls return faster than successful ones."""

    def __init__(
        self,
        count: int,
        handler: Handler,
        *,
        size: int = 100,
        concurrency: int = 1,
        limiter: Limiter = lambda answer, _: answer,
        timeout: Optional[float] = None,
    ) -> None:
        self.now, self.peak, self.blamed = 0.0, 0, 0
        self.chunks: list[list[int]] = []
        plan = Plan(range(count), Bounds(3, 64, timeout), 0, Random(1).random)
        running: list[tuple[float, Finished]] = []
        units = 0
        while step := plan.next(self.now):
            if isinstance(step, Acquire):
                answer = AcquireBatchAnswer([], size, step.count, 0, "id", concurrency=concurrency, retry_after_ms=0)
                try:
                    answer = limiter(answer, self.now)
                    units += answer.granted
                    plan.acquired(answer, self.now)
                except ConnectionFailed as error:
                    plan.acquire_failed(error, self.now)
            elif isinstance(step, Flight):
                units -= len(step.items)
                assert units >= 0, "every call has units"
                self.chunks.append(list(step.items))
                finished = call(handler, step, lambda: 0)
                running.append((self.now + (0.1 if isinstance(finished.outcome, list) else 0.01), finished))
                running.sort(key=lambda entry: entry[0])
                self.peak = max(self.peak, len(running))
            elif running and running[0][0] <= self.now + step.seconds:
                self.now, finished = running.pop(0)
                report = plan.finish(finished, self.now)
                assert report
                assert report.body
                self.blamed += bool(report.body["failed"] and not report.body["succeeded"] and not report.query)
            else:
                self.now += step.seconds
        self.results = plan.results()
        assert [result.item for result in self.results] == list(range(count))
        self.failed = {result.item for result in self.results if not result}
        self.reasons = {result.error.reason for result in self.results if isinstance(result.error, NotProcessed)}


def rejecting(bad: Container[int], error: Optional[Exception] = None) -> Handler:
    def handler(chunk: list[int]) -> list[int]:
        for item in chunk:
            if item in bad:
                raise error or ValueError(item)
        return chunk

    return handler


@pytest.mark.parametrize(("size", "concurrency"), [(4, 1), (100, 8), (20_000, 2)])
def test_calls_follow_the_advice(size: int, concurrency: int) -> None:
    run = Run(11_000, list, size=size, concurrency=concurrency)
    assert (max(map(len, run.chunks)), run.peak, run.failed) == (min(size, 10_000), concurrency, set())


@pytest.mark.parametrize("error", [None, TimeoutError()])
@pytest.mark.parametrize(("size", "concurrency"), [(1, 1), (10, 8), (100, 1), (100, 8), (1000, 32)])
@pytest.mark.parametrize(
    "bad", [[429, 503], range(30), range(997, 1000), range(0, 1000, 100), Random(1).sample(range(1000), 50)]
)
def test_bad_items_are_isolated_without_blaming_the_upstream(
    bad: list[int], size: int, concurrency: int, error: Optional[Exception]
) -> None:
    run = Run(1000, rejecting(bad, error), size=size, concurrency=concurrency)
    assert (run.failed, run.reasons, run.blamed) == (set(bad), set(), 0)
    succeeded = [item for chunk in run.chunks if run.failed.isdisjoint(chunk) for item in chunk]
    assert len(succeeded) == len(set(succeeded))


def test_one_bad_item_costs_a_logarithmic_number_of_calls() -> None:
    assert len(Run(1034, rejecting([10]), size=1024).chunks) <= 26


@pytest.mark.parametrize(("error", "blamed"), [(OSError(), 20), (Throttled(), 0), (Exception("429: rate limit"), 0)])
def test_a_futile_run_ends_even_without_a_breaker(error: Exception, blamed: int) -> None:
    run = Run(5000, rejecting(range(5000), error))
    assert (run.reasons, run.blamed) == ({"upstream_unavailable"}, blamed)
    assert len(run.chunks) < 30
    with pytest.raises(NotProcessed) as raised:
        run.results[-1].unwrap()
    assert raised.value.__cause__ is error


def test_a_short_run_reports_a_dead_upstream() -> None:
    assert Run(1, rejecting([0])).blamed == 1


def test_a_size_that_always_fails_is_rarely_repeated() -> None:
    run = Run(10_000, lambda chunk: chunk if len(chunk) <= 50 else 1 / 0)
    assert not run.failed
    assert 1 <= run.blamed < 5


@pytest.mark.parametrize("failures", [1, 4, 10])
def test_a_short_outage_loses_no_item(failures: int) -> None:
    numbers = iter(range(1000))
    assert not Run(500, lambda chunk: chunk if next(numbers) >= failures else 1 / 0).failed


def test_only_temporary_item_errors_are_retried() -> None:
    errors: list[list[Exception]] = [[], [KeyError()], [TimeoutError()], [Transient()] * 3, [Throttled(60)] * 5]
    run = Run(5, lambda chunk: [errors[item].pop() if errors[item] else item for item in chunk])
    assert Counter(item for chunk in run.chunks for item in chunk) == {0: 1, 1: 1, 2: 2, 3: 3, 4: 6}
    assert run.failed == {1, 3}
    assert run.now >= 300


def test_a_generator_keeps_the_results_that_it_yielded() -> None:
    yielded = []

    def handler(chunk: list[int]) -> Iterator[float]:
        for item in chunk:
            yield 1 / (item - 25)
            yielded.append(item)

    assert Run(50, handler).failed == {25}
    assert len(yielded) == 49


@pytest.mark.parametrize("returned", [[], [1, 2, 3], "ab", {0: 1, 1: 2}, True])
def test_invalid_results_are_not_retried(returned: object) -> None:
    run = Run(2, lambda _: returned)
    assert [type(result.error) for result in run.results] == [InvalidResults] * 2
    assert (len(run.chunks), run.blamed) == (1, 0)


@pytest.mark.parametrize(
    ("reason", "timeout", "reasons"),
    [
        ("rate_limited", None, set()),
        ("penalty", 10, {"timeout"}),
        ("breaker_open", None, {"breaker_open"}),
        ("breaker_open", 90, set()),
        ("down", None, {"client_error"}),
        ("down", 90, set()),
    ],
)
def test_a_minute_without_units(reason: HoldReason, timeout: Optional[float], reasons: set[str]) -> None:
    def limiter(answer: AcquireBatchAnswer, now: float) -> AcquireBatchAnswer:
        if not 0 < now < 60:
            return answer
        if str(reason) == "down":
            raise ConnectionFailed
        return replace(answer, granted=0, reason=reason, retry_after_ms=int((60 - now) * 1000))

    run = Run(20, list, limiter=limiter, timeout=timeout)
    assert (run.reasons, len(run.failed)) == (reasons, 10 if reasons else 0)
