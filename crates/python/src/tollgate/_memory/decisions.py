"""Serves acquire, reserve, acquire_many and reset."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Callable, Optional

from tollgate._matching import inline_key, is_peek
from tollgate._memory import responses
from tollgate._memory.clock import MILLISECOND, Waiting, millis
from tollgate._memory.guards import Guards
from tollgate._memory.limiter import Limiter, Match, Ruling, longest_denial
from tollgate._memory.reservations import Reservations, lifetime
from tollgate._memory.rule import Rule
from tollgate._memory.validation import DAY_MS, Body, check_acquire, inline_rules, require, unit_field, whole
from tollgate.errors import Refused
from tollgate.models import AcquireAnswer, AcquireManyAnswer, AcquireResult, ResetAnswer

#: Maximum number of requests in `acquire_many`.
MAX_REQUESTS = 1000
#: Maximum number of limits that one request can match.
MAX_MATCHED = 1000


class Decisions:
    """Decides single requests, and queues those that can wait."""

    def __init__(self, limiter: Limiter, reservations: Reservations, guards: Guards, now: Callable[[], int]) -> None:
        self._limiter = limiter
        self._reservations = reservations
        self._guards = guards
        self._now = now

    def acquire(self, body: Body, *, reserves: bool = False) -> Waiting[AcquireAnswer]:
        """Decides a request. A cost that never fits is an error."""
        ttl: Optional[int] = None
        if reserves and "ttl_ms" in body:
            ttl = whole(body.pop("ttl_ms"), "ttl_ms", 1000, DAY_MS) * MILLISECOND
        check_acquire(body)
        inline = inline_rules(body)
        if denial := self._guards.denial(body, self._now()):
            return responses.decision([denial])

        rulings = yield from self._decide(body, inline, reserves=reserves)
        answer = responses.decision(rulings, is_peek=is_peek(body) and not reserves)
        if not answer:
            _check_capacity([ruling.match for ruling in rulings])
        has_permits = any(each.match.rule.is_of_permits for each in rulings) and any(each.bucket for each in rulings)
        if not answer or not (reserves or has_permits):
            return answer
        ttl = lifetime([ruling.match.rule for ruling in rulings], ttl)
        reservation = self._reservations.open(body["costs"], rulings, self._now() + ttl)
        return replace(answer, reservation=reservation, ttl_ms=millis(ttl))

    def _decide(self, body: Body, inline: Sequence[Rule], *, reserves: bool) -> Waiting[list[Ruling]]:
        limiter = self._limiter
        until, ticket = self._now() + body["wait_ms"] * MILLISECOND, next(limiter.queues.tickets)
        try:
            while True:
                # The limits may have changed during a wait.
                matches, now = limiter.matching(body, inline), self._now()
                if len(matches) > MAX_MATCHED:
                    raise Refused(
                        422, f"the request matches {len(matches)} limits, but at most {MAX_MATCHED} are allowed"
                    )
                if reserves or any(match.rule.is_of_permits for match in matches):
                    self._reservations.make_room(now)

                rulings = limiter.decide(matches, now, ticket)
                denial = longest_denial(rulings)
                wait = limiter.queue(denial, ticket, until, now) if denial else None
                if wait is None:
                    return rulings
                yield wait
        finally:
            limiter.queues.leave(ticket)

    def acquire_many(self, body: Body) -> Waiting[AcquireManyAnswer]:
        """Decides requests in order. One that waits does not delay the decisions that need no wait."""
        requests = body.get("requests", ())
        is_list = isinstance(requests, list) and len(requests) <= MAX_REQUESTS
        require(is_list, "requests", f"must be a list of at most {MAX_REQUESTS} requests")

        results: dict[int, AcquireResult] = {}
        with contextlib.ExitStack() as stack:
            entries = [
                stack.enter_context(contextlib.closing(self._entry(*each, results))) for each in enumerate(requests)
            ]
            for waiting in [entry for entry in entries if next(entry, None)]:
                yield from waiting
        return AcquireManyAnswer([results[place] for place in range(len(requests))])

    def _entry(self, place: int, request: Any, results: dict[int, AcquireResult]) -> Waiting[None]:
        try:
            require(isinstance(request, dict), "endpoint", "is missing")
            results[place] = responses.result((yield from self.acquire(request)))
        except Refused as error:
            results[place] = responses.rejection(error, place)

    def reset(self, body: Body) -> ResetAnswer:
        """Clears the buckets of a request's inline limits."""
        check_acquire(body)
        inline = inline_rules(body)
        require(inline, "limits", "is missing: to reset a configured limit, use `reset_bucket`")
        for rule in inline:
            self._limiter.reset(inline_key(rule.document, body))
        return ResetAnswer(len(inline))


def _check_capacity(matches: Sequence[Match]) -> None:
    for rule in (match.rule for match in matches if match.never_fits):
        problem = f"limit {rule.name}: the cost exceeds the capacity of {rule.full_capacity} {rule.unit}"
        raise Refused(422, problem, unit_field("cost", rule.unit))
