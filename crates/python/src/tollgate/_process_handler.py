"""Calls the handler of a `process` run, and classifies its results."""

from __future__ import annotations

import inspect
import itertools
from collections.abc import Iterable, Mapping
from datetime import datetime, timezone
from typing import Any, Callable, Union

from tollgate._process_plan import Fault, Finished, Flight
from tollgate.batching import InvalidResults, Throttled, Transient

Handler = Callable[[list[Any]], object]


def call(handler: Handler, flight: Flight, now: Callable[[], float]) -> Finished:
    """Runs a blocking handler."""
    started = now()
    try:
        returned = handler(flight.items)
    except Exception as error:  # noqa: BLE001 - becomes a result
        return Finished(flight, _fault(error), now() - started)
    if inspect.iscoroutine(returned):
        returned.close()
        raise TypeError("handler: is asynchronous; use AsyncClient.process")
    return Finished(flight, _outcomes(returned, len(flight.chunk.items)), now() - started)


async def call_async(handler: Handler, flight: Flight, now: Callable[[], float]) -> Finished:
    """Runs a handler and awaits its result."""
    started = now()
    try:
        returned = handler(flight.items)
        if inspect.isawaitable(returned):
            returned = await returned
    except Exception as error:  # noqa: BLE001 - becomes a result
        return Finished(flight, _fault(error), now() - started)
    return Finished(flight, _outcomes(returned, len(flight.chunk.items)), now() - started)


def _outcomes(returned: object, count: int) -> Union[list[Any], Fault, InvalidResults]:
    """Converts a handler's return value to one outcome per item."""
    if returned is None:
        return [None] * count
    if isinstance(returned, (str, bytes, Mapping, set, frozenset)) or not isinstance(returned, Iterable):
        return InvalidResults(f"the handler must return a list with one result per item, not {type(returned).__name__}")

    results: list[Any] = []
    try:
        results.extend(itertools.islice(returned, count + 1))
    except Exception as error:  # noqa: BLE001 - becomes a result
        # The results that a generator has yielded are final. Any of the other items may have caused the error.
        if not results:
            return _fault(error)
        results += [Fault(error, "interrupted")] * (count - len(results))
    if len(results) != count:
        found = len(results) if len(results) < count else "too many"
        return InvalidResults(f"the handler returned {found} results for {count} items")
    return [_fault(result) if isinstance(result, BaseException) else result for result in results]


def _fault(error: BaseException) -> Fault:
    # The `llm` package imports the clients, which import this module.
    from tollgate.llm._failure import classify

    if isinstance(error, Throttled):
        return Fault(error, "throttled", error.retry_after or 0.0)
    if isinstance(error, Transient):
        return Fault(error, "transient")
    # These messages usually quote a bad item, whose text must not be mistaken for throttling.
    if type(error) is ValueError or (len(error.args) == 1 and str(error.args[0]).isdigit()):
        has_status = any(hasattr(error, name) for name in ("response", "status", "status_code"))
        if not has_status:
            return Fault(error, "permanent")
    failure = classify(error, datetime.now(timezone.utc))
    return Fault(error, failure.kind, failure.retry_after or 0.0)
