"""Refills a caller's buckets on a route. Permits, application limits and configured limits are not affected."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Callable, Optional, TypeVar

from tollgate._gate import Placed
from tollgate._web.callbacks import Labels, labels_of
from tollgate._web.charge import Charge, Claim
from tollgate._web.passage import Passage
from tollgate._web.route import METHODS, Route
from tollgate._web.table import Key
from tollgate._web.unreached import unreached

T = TypeVar("T")


class _NoRequest:
    def __getattr__(self, name: str) -> object:
        raise ValueError("a rate of this route depends on the request: use `reset_request`")


async def reset_route(
    text: str, caller: Labels, routes: Sequence[tuple[Route, T]], limits_on: Callable[[T, str], Iterable[Placed]]
) -> int:
    """Resets the buckets of the routes that a key such as `"POST /login"` names, and returns their number."""
    key, labels = Key.parse(text).bound([route for route, _ in routes]), labels_of(caller)
    claims, early = [], []
    for route, target in routes:
        for method in (key.methods or route.methods or METHODS) if key.matches(route) else ():
            for placed in limits_on(target, method):
                if not (placed.owner and placed.gate.enabled and placed.limit.counts(method)):
                    continue
                claim = Claim(placed, route.endpoint, route.effective_method(method), labels, ())
                if all(limit.identify for limit in placed.replaced_by):
                    claims.append(await _with_rates(claim))
                if placed.replaced_by:
                    try:
                        early.append(unreached(await _with_rates(claim)))
                    except ValueError:
                        early.append(unreached(claim._replace(rates=placed.borrowed_rates())))
    await _reset(early)
    return await _reset(claims)


async def _with_rates(claim: Claim) -> Claim:
    return claim._replace(rates=await claim.placed.rates(_NoRequest))


async def reset_passage(passage: Optional[Passage]) -> int:
    """Resets the buckets that a request was charged to, and returns their number."""
    charged = passage.charged if passage else ()
    return await _reset(claim for charge in charged for claim in charge.claims if claim.placed.owner)


async def _reset(claims: Iterable[Claim]) -> int:
    buckets = {
        (claim.placed.gate.destination, repr(rate), claim.key(rate)): Charge([claim._replace(rates=[rate], cost=None)])
        for claim in claims
        for rate in claim.rates
        if rate.document.algorithm != "concurrency"
    }
    return sum([(await charge.gate.send(charge.reset())).buckets for charge in buckets.values()])
