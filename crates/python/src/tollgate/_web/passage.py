"""The passage of one request through its limits: collect them, charge each once, and settle when the response ends."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Callable, NamedTuple, NoReturn, Optional

from tollgate import calls
from tollgate._call import Call
from tollgate._clock import monotonic
from tollgate._gate import Gate, Placed, numbered
from tollgate._local_response import undecided
from tollgate._memory.registry import registry
from tollgate._web.callbacks import Callback, digest, is_http_error, labels_of, resolved
from tollgate._web.charge import Charge, Claim, charges_of
from tollgate._web.holds import MAX_WAIT, Hold
from tollgate._web.limit import Limit
from tollgate._web.outcomes import outcomes
from tollgate._web.plan import Checkpoint, Plan
from tollgate._web.renewals import renewals
from tollgate._web.responses import Denial, denial_of, headers_of
from tollgate._web.route import UNMATCHED, Route
from tollgate.errors import Refused, TollgateError
from tollgate.models import AcquireAnswer

TOO_COSTLY = "The cost of the request exceeds the capacity of a limit."
#: Key of the passage in the attributes of a request.
PASSAGE = "tollgate.passage"

#: The result of each `identify` function, by its ID.
Callers = dict[int, Optional[dict[str, str]]]


class Arrival(NamedTuple):
    """A request at a middleware, decorator or dependency."""

    #: The argument of the application's functions.
    request: object
    route: Route
    method: str
    plan: Plan = ()
    #: True if the application has registered a handler for an exception.
    is_handled: Callable[[Exception], bool] = lambda _: False
    is_preflight: bool = False
    #: True if code that the plan does not show may end the request first, such as an inner middleware.
    is_intercepted: bool = False


class _Reservation(NamedTuple):
    charge: Charge
    token: str
    #: The usage to settle, by unit.
    actuals: dict[str, int]


class Passage:
    """Rate limit state of a request. The methods that decide raise `Denial`."""

    def __init__(self) -> None:
        #: Headers to add to the response.
        self.headers: dict[str, str] = {}
        self.pending: list[Claim] = []
        self.charged: dict[Charge, AcquireAnswer] = {}
        self.reservations: list[_Reservation] = []
        #: None until the application responds or raises.
        self.has_failed: Optional[bool] = None
        #: The latest denial. It is the response if its exception reaches no handler.
        self.denial: Optional[Denial] = None
        #: The claims and calls that a denial by a later limit refunds.
        self._held_claims: list[Claim] = []
        self._held: list[Charge] = []
        #: Limits that apply only if all their replacements lapse or are never reached.
        self._replaced: list[tuple[Arrival, Placed]] = []
        #: The calls that reserve such limits until the request reaches a replacement.
        self._provisional: dict[Charge, Hold] = {}
        #: The limits that the request has reached and evaluated, and the claims of those that count it.
        self._claims: list[Claim] = []
        self._met: set[Limit] = set()
        #: Limits that have no caller or only shadow rates for this request.
        self._lapsed: set[Limit] = set()
        self._reached: dict[Checkpoint, Placed] = {}
        self._denials: dict[Checkpoint, Denial] = {}
        self._unplanned: list[str] = []
        self._unreported: dict[object, Charge] = {}

    @property
    def awaits_end(self) -> bool:
        """True if `finish` has work to do."""
        return bool(self.reservations or self._unreported or self._provisional)

    @property
    def is_undecided(self) -> bool:
        """True if `conclude` has work to do."""
        return bool(self.pending or self._unreached())

    async def collect(self, arrival: Arrival, limits: Sequence[Placed]) -> None:
        """Evaluates limits at the point where they are declared, without charging them."""
        callers: Callers = {}
        for placed in limits:
            if not self._lapsed.issuperset(placed.replaced_by):
                self._replaced.append((arrival, placed))
                continue
            if claim := await self._claim(arrival, placed, callers):
                self.pending.append(claim)
                self._claims.append(claim)
            self._met.add(placed.limit)
        await self._reinstate()

    async def _claim(self, arrival: Arrival, placed: Placed, callers: Callers) -> Optional[Claim]:
        """Runs the functions of a limit. Returns None if it does not count the request."""
        request, route, gate, limit = arrival.request, arrival.route, placed.gate, placed.limit
        if not gate.enabled or not limit.counts(arrival.method) or (arrival.is_preflight and gate.exempts_preflights):
            return None
        if limit.exempt_when and await resolved(limit.exempt_when(request)):
            return None

        identify = limit.identify or gate.identify
        if id(identify) not in callers:
            callers[id(identify)] = await self._identify(arrival, gate, identify)
        if (labels := callers[id(identify)]) is None:
            self._lapsed.add(limit)
            return None
        rates = await limit.rates(request, placed.name, is_shadow=gate.is_shadow)
        if rates and not gate.is_shadow and all(rate.document.shadow for rate in rates):
            self._lapsed.add(limit)
        method = route.effective_method(arrival.method)
        return Claim(placed, route.endpoint, method, labels, rates, await limit.cost(request))

    async def _reinstate(self) -> None:
        """Refunds the provisional calls that are superseded, and collects the next limit whose replacements lapsed."""
        for charge in list(self._provisional):
            if not all(self._is_unreached(claim.placed) for claim in charge.claims if claim.rates):
                await self._withdraw(charge)
        for index, (arrival, placed) in enumerate(self._replaced):
            if self._lapsed.issuperset(placed.replaced_by):
                del self._replaced[index]
                await self.collect(arrival, [placed])
                return

    def _is_unreached(self, placed: Placed) -> bool:
        """True if a limit is replaced, but only by limits that the request has not reached."""
        in_force = set(placed.replaced_by) - self._lapsed
        return bool(in_force) and in_force.isdisjoint(self._met)

    def _unreached(self) -> list[tuple[Arrival, Placed]]:
        """The replaced limits that would apply if the request ended now, and that no provisional call covers."""
        if not self._replaced:
            return []
        covered = [claim.placed for charge in self._provisional for claim in charge.claims]
        found = [(arrival, placed.unreached()) for arrival, placed in self._replaced if self._is_unreached(placed)]
        return [(arrival, placed) for arrival, placed in found if placed not in covered]

    async def _unreached_charges(self) -> list[Charge]:
        """The calls for those limits alone."""
        callers: Callers = {}
        claims = [await self._claim(arrival, placed, callers) for arrival, placed in self._unreached()]
        # A claim without a rate may set the cost of the request.
        costs = [claim for claim in self._claims if not claim.rates]
        charges = charges_of([*costs, *filter(None, claims)]) if any(claims) else []
        return [part for charge in charges for part in charge.remainder([], is_split=True) if not part.configured]

    async def _reserve_provisionally(self, charge: Charge) -> None:
        until = monotonic() + MAX_WAIT
        while True:
            hold = self._provisional[charge] = Hold(charge.buckets())
            answer = await self._send(charge, charge.acquire(is_refundable=True))
            if answer or charge.is_shadow or not await hold.outlast_rivals(charge.gate, until):
                break
            hold.end(is_refunded=False)
        if not answer:
            hold.end(is_refunded=False)
        self._accept(charge, answer)

    async def _withdraw(self, charge: Charge) -> None:
        """Refunds a provisional call."""
        self.charged.pop(charge, None)
        self.headers = headers_of(list(self.charged.values()), _now())
        for reservation in self._cancel([charge]):
            await self._settle(reservation)
            self.reservations.remove(reservation)
        self._provisional.pop(charge).end(is_refunded=False)

    async def _identify(self, arrival: Arrival, gate: Gate, identify: Callback) -> Optional[dict[str, str]]:
        try:
            caller = await resolved(identify(arrival.request))
            return None if caller is None else labels_of(caller)
        except Exception as error:
            if is_http_error(error) or arrival.is_handled(error):
                raise
            if gate.fallback == "deny" and not gate.is_shadow:
                gate.log_once("`identify` failed, so the request is denied", error)
                self._deny(denial_of(undecided(is_allowed=False), _now()))
            gate.log_once("`identify` failed, so the request shares the bucket of unidentified callers", error)
            return {}

    async def enter(self, arrival: Arrival, limits: Sequence[Placed]) -> None:
        """Passes the innermost middleware."""
        await self.collect(arrival, limits)
        if self._replaced and self._may_end_early(arrival):
            for charge in await self._unreached_charges():
                await self._reserve_provisionally(charge)
        await self._proceed(arrival.plan, 0)

    def _may_end_early(self, arrival: Arrival) -> bool:
        """True if application code, such as authentication, runs before the limits that replace the defaults."""
        awaited = {limit for _, placed in self._unreached() for limit in placed.replaced_by}
        last = max((index for index, step in enumerate(arrival.plan) if step and step.limit in awaited), default=0)
        return arrival.is_intercepted or None in arrival.plan[:last]

    async def reach(self, arrival: Arrival, checkpoint: Checkpoint, place: Callable[[], Placed], site: object) -> None:
        """Passes a decorator or dependency. `site` is the decorated function."""
        if checkpoint.is_decorator and checkpoint in self._denials:
            raise self._denials[checkpoint]
        try:
            await self._reach(arrival, checkpoint, place, site)
        except Denial as denial:
            self._denials[checkpoint] = denial
            raise

    async def _reach(self, arrival: Arrival, checkpoint: Checkpoint, place: Callable[[], Placed], site: object) -> None:
        if checkpoint in self._reached:
            # One decorator can wrap several layers of a view. A dependency repeats only if the application asks.
            if not checkpoint.is_decorator:
                await self.decide()
                await self.collect(arrival, [self._reached[checkpoint]])
                await self.decide()
            return
        if checkpoint in arrival.plan:
            self._reached[checkpoint] = place()
            await self.collect(arrival, [self._reached[checkpoint]])
            await self._proceed(arrival.plan, arrival.plan.index(checkpoint) + 1)
            return

        # The route does not show this limit, for example because it is on a function that the handler calls.
        name = f"limit-{digest(getattr(site, '__qualname__', '') + checkpoint.limit.fingerprint(), 8)}"
        unique = numbered(name, self._unplanned.count(name))
        self._unplanned.append(name)
        self._reached[checkpoint] = Placed(checkpoint.gate(), checkpoint.limit, unique, arrival.route.identity)
        await self.collect(arrival, [self._reached[checkpoint]])
        await self.decide()

    async def _proceed(self, plan: Plan, position: int) -> None:
        if all(step is None or step in self._reached for step in plan):
            await self.decide()
        elif position == len(plan) or plan[position] is None:
            await self.decide(is_final=False)

    async def decide(self, *, is_final: bool = True) -> None:
        """Charges the pending limits, or none of them. Unless `is_final`, a denial by a later limit refunds them."""
        claims, self.pending = self.pending, []
        self._held_claims += claims
        parts: list[Charge] = []
        for charge in charges_of(self._held_claims) if claims else ():
            parts += charge.remainder(await self._revise(charge), is_split=not is_final)
        for part in parts:
            await self._charge(part, is_refundable=not is_final or part is not parts[-1])
            self._held.append(part)
        if is_final:
            self._held_claims, self._held = [], []

    async def _revise(self, charge: Charge) -> list[Charge]:
        """Returns the held parts of a charge that are still valid, and refunds the others."""
        held = [part for part in self._held if part.gate.destination == charge.gate.destination]
        for part in held:
            if not charge.includes(part):
                self._held.remove(part)
                del self.charged[part]
                for reservation in self._cancel([part]):
                    await self._settle(reservation)
                    self.reservations.remove(reservation)
        return [part for part in held if part in self._held]

    def _cancel(self, charges: Sequence[Charge]) -> list[_Reservation]:
        """Sets the usage of charges to zero, and returns their reservations."""
        found = [reservation for reservation in self.reservations if reservation.charge in charges]
        for reservation in found:
            reservation.actuals.update(dict.fromkeys(reservation.actuals, 0))
        return found

    async def _charge(self, charge: Charge, *, is_refundable: bool) -> None:
        self._accept(charge, await self._send(charge, charge.acquire(is_refundable=is_refundable)))

    def _accept(self, charge: Charge, answer: AcquireAnswer) -> None:
        if not answer and not charge.is_shadow:
            self._deny(denial_of(answer, _now(), charge.error_message(answer)))

        self.charged[charge] = answer
        self.headers = headers_of(list(self.charged.values()), _now())
        if answer.reservation:
            actuals = charge.usage()
            self.reservations.append(_Reservation(charge, answer.reservation, actuals))
            renewals.add(self, charge.gate.client, answer, actuals)
        is_reported = any(claim.placed.gate.reports_failures for claim in charge.claims)
        if is_reported and answer and charge.endpoint != UNMATCHED.endpoint:
            self._unreported[charge.gate.destination] = charge

    async def _send(self, charge: Charge, call: Call[AcquireAnswer]) -> AcquireAnswer:
        # A node rejects such a call, which would leave the decision to the fallback.
        if charge.is_too_costly:
            self._deny(Denial(429, TOO_COSTLY, {}))
        try:
            return await charge.gate.send(call)
        except Exception as error:  # noqa: BLE001 - must not crash the application
            is_too_costly = isinstance(error, Refused) and error.status == 422 and "cost" in (error.field or "")
            if is_too_costly and not charge.is_shadow:
                self._deny(Denial(429, TOO_COSTLY, {}))
            # A ban may apply, so the policy cannot allow a rejected call.
            charge.gate.log_once("request denied without a decision", error)
            return undecided(is_allowed=False)

    def _deny(self, denial: Denial) -> NoReturn:
        self._cancel([*self._held, *self._provisional])
        self._held_claims, self._held, self._replaced, self.denial = [], [], [], denial
        self.headers, self.pending, self._unreported = dict(denial.headers), [], {}
        raise denial

    async def conclude(self) -> None:
        """Charges a request that ended before its last limit, including the limits that this one would replace."""
        try:
            charges = await self._unreached_charges()
        except Denial:
            raise
        except Exception as error:  # noqa: BLE001 - the response is already made
            self._replaced[0][1].gate.log_once("a default limit failed after the request had ended", error)
            charges = []
        self._replaced = []
        await self.decide(is_final=not charges)
        for charge in charges:
            await self._charge(charge, is_refundable=False)

    async def respond(self, status: int, response: Callable[[], object]) -> None:
        """Observes the start of the response."""
        if self.denial and status == 500:
            raise self.denial
        if self.is_undecided:
            await self.conclude()
        self.has_failed = status >= 500
        for charge, _, actuals in self.reservations:
            for unit, deduct_when in charge.conditions.items():
                try:
                    if actuals[unit] and not await resolved(deduct_when(response())):
                        actuals[unit] = 0
                except Exception as error:  # noqa: BLE001 - the response is already made
                    charge.gate.log_once("`deduct_when` failed, so the request is counted", error)

    async def finish(self) -> None:
        """Releases permits, refunds units and reports the outcome. Further calls do nothing."""
        unreported, self._unreported = self._unreported, {}
        if self.has_failed is not None:
            for charge in unreported.values():
                outcomes.add(charge.gate, charge.endpoint, has_failed=self.has_failed)

        reservations, self.reservations = self.reservations, []
        for reservation in reservations:
            await self._settle(reservation)
        while self._provisional:
            self._provisional.popitem()[1].end(is_refunded=False)

    async def _settle(self, reservation: _Reservation) -> None:
        charge, token, actuals = reservation
        renewals.remove(charge.gate.client, token)
        hold, is_refunded = self._provisional.get(charge), not any(actuals.values())
        if hold and is_refunded:
            charge.gate.client._own_exchange().withdraw(token)
        try:
            await charge.gate.send(calls.settle(token, actuals=actuals or {"requests": 0}))
        except TollgateError as error:
            charge.gate.log_once("failed to settle a request, so its permits are held until they expire", error)
        if hold:
            hold.end(is_refunded=is_refunded or any(each.algorithm == "concurrency" for each in charge.documents))


def _now() -> float:
    clock = registry.test_clock
    return clock.now() / 1e9 if clock else time.time()
