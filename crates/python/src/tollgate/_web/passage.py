"""The passage of one request through its limits: collect them, charge each once, and settle when the response ends."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Awaitable, Iterator, Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Callable, NamedTuple, NoReturn, Optional, TypeVar

from tollgate import calls
from tollgate._call import Call
from tollgate._gate import Gate, Placed
from tollgate._local_response import undecided
from tollgate._memory.registry import registry
from tollgate._rejections import token_advice
from tollgate._web.addresses import known_address, visitor_address
from tollgate._web.callbacks import Callback, digest, is_http_error, labels_of, resolved
from tollgate._web.charge import Charge, Claim, charges_of
from tollgate._web.invocation import Invocation
from tollgate._web.limit import Limit, Rate
from tollgate._web.names import numbered
from tollgate._web.outcomes import outcomes
from tollgate._web.plan import Checkpoint, Plan, checkpoints_of, leading, namesake_of
from tollgate._web.renewals import renewals
from tollgate._web.responses import UNREACHABLE, Denial, denial_of, failure, headers_of
from tollgate._web.route import UNMATCHED, Route
from tollgate._web.unreached import inline_charges, unreached
from tollgate.errors import Refused, TollgateError, Unavailable
from tollgate.models import AcquireAnswer

T = TypeVar("T")

TOO_COSTLY = "The cost of the request exceeds the capacity of a limit."
REJECTED = "The rate limiter rejected the application's call. The application's log has the reason."
UNIDENTIFIED = "The application failed to identify the caller. Its log has the reason."
#: Key of the passage in the attributes of a request.
PASSAGE = "tollgate.passage"

#: The result of each `identify` function, by its ID.
Callers = dict[int, Optional[dict[str, str]]]
#: The decisions that this task is making. A function of a limit may call the function that the limit decorates.
_deciding: ContextVar[tuple[Future[None], ...]] = ContextVar("tollgate_deciding", default=())


@contextlib.contextmanager
def _making(decision: Future[None]) -> Iterator[None]:
    outer = _deciding.get()
    _deciding.set((*outer, decision))
    try:
        yield
    finally:
        _deciding.set(outer)


async def _block(decision: Future[None]) -> None:
    decision.result()


class Arrival(NamedTuple):
    """A request at a middleware, decorator or dependency."""

    #: Returns the argument for one of the application's functions, with a body that it can read from the start.
    request: Callable[[], object]
    route: Route
    method: str
    plan: Plan = ()
    #: True if the application has registered a handler for an exception.
    is_handled: Callable[[Exception], bool] = lambda _: False
    is_preflight: bool = False
    #: True if code that the plan does not show may end the request first, such as an inner middleware.
    is_intercepted: bool = False
    #: True on an accepted WebSocket, where each message can be charged like a request.
    is_message: bool = False
    #: Places a limit of the plan. None where the request is not at its route yet, so that it can pass none of them.
    place: Optional[Callable[[Checkpoint], Placed]] = None
    #: Waits for another call's decision. None if this call may be blocking the event loop that makes it.
    wait: Optional[Callable[[Future[None]], Awaitable[None]]] = _block

    def is_counted_by(self, placed: Placed) -> bool:
        """True if a limit is enabled and applies to the request's method."""
        gate = placed.gate
        return gate.enabled and placed.limit.counts(self.method) and not (self.is_preflight and gate.exempts_preflights)

    def claim(self, placed: Placed, labels: dict[str, str], rates: Sequence[Rate], cost: Optional[int]) -> Claim:
        """The claim of a limit whose functions have run."""
        method = self.route.effective_method(self.method)
        address = None if "ip" in labels else known_address(placed.gate.identify, self.request())
        return Claim(placed, self.route.endpoint, method, labels, rates, cost, address=address)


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
        #: Their claims on the buckets of requests that end early. None until they are evaluated.
        self._early: Optional[list[Claim]] = None
        #: The configured limits of each middleware whose `identify` needs code that runs before a later limit.
        self._postponed: dict[Gate, Placed] = {}
        #: The claims without a rate, which may set the cost of the request.
        self._costs: list[Claim] = []
        #: The limits that the request has reached and evaluated.
        self._met: set[Limit] = set()
        #: Limits that have no caller or only shadow rates for this request.
        self._lapsed: set[Limit] = set()
        self._reached: dict[Checkpoint, Placed] = {}
        #: Done when the first call has passed a limit or is denied. It is removed if that call got no lasting decision.
        self._decisions: dict[Checkpoint, Future[None]] = {}
        #: The outcome of each decorator of the route that has decided: its denial, or None.
        self._outcomes: dict[Checkpoint, Optional[Denial]] = {}
        #: The latest charge for a further call of each function.
        self._further: dict[Checkpoint, Charge] = {}
        #: The leading dependencies that are decided, but that the framework has not called yet.
        self._ahead: set[Checkpoint] = set()
        self._unplanned: list[str] = []
        self._unreported: dict[object, Charge] = {}
        #: Tasks and threads of a request can call limited functions at the same time. No I/O runs under it.
        self._lock = threading.RLock()

    @property
    def awaits_end(self) -> bool:
        """True if `finish` has work to do."""
        return bool(self.reservations or self._unreported)

    @property
    def is_undecided(self) -> bool:
        """True if `conclude` has work to do."""
        return bool(self.pending or self._unreached())

    def has_passed(self, checkpoint: Checkpoint, call: Invocation) -> bool:
        """True if a decorator of the route has admitted the request, so that a call charges nothing."""
        return not call.is_further and checkpoint in self._outcomes and self._outcomes[checkpoint] is None

    async def collect(self, arrival: Arrival, limits: Sequence[Placed]) -> None:
        """Evaluates limits at the point where they are declared, without charging them."""
        callers: Callers = {}
        for placed in limits:
            if not self._lapsed.issuperset(placed.replaced_by):
                self._replaced.append((arrival, placed))
                continue
            if claim := await self._claim(arrival, placed, callers):
                self.pending.append(claim)
                self._costs += [] if claim.rates else [claim]
            self._met.add(placed.limit)
        await self._reinstate()

    async def _claim(self, arrival: Arrival, placed: Placed, callers: Callers) -> Optional[Claim]:
        """Runs the functions of a limit. Returns None if it does not count the request."""
        request, gate, limit = arrival.request, placed.gate, placed.limit
        if not arrival.is_counted_by(placed) or await limit.exempts(request):
            return None

        if (labels := await self._identify(arrival, placed, callers)) is None:
            self._lapsed.add(limit)
            return None
        rates = await placed.rates(request)
        if rates and not gate.is_shadow and all(rate.document.shadow for rate in rates):
            self._lapsed.add(limit)
        return arrival.claim(placed, labels, rates, await limit.cost(request))

    async def _reinstate(self) -> None:
        """Collects the next limit whose replacements lapsed."""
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
        """The replaced limits that would apply if the request ended now."""
        return [(arrival, placed) for arrival, placed in self._replaced if self._is_unreached(placed)]

    async def _early_claims(self) -> list[Claim]:
        """The claims of those limits. They are evaluated once, so that the bucket that is checked is also charged."""
        limits = self._unreached()
        if limits and self._early is None:
            callers: Callers = {}
            claims = [claim for arrival, placed in limits if (claim := await _early_claim(arrival, placed, callers))]
            enforced = {each.placed.limit for each in claims if any(not rate.document.shadow for rate in each.rates)}
            self._early = [each for each in claims if each.rates and enforced.isdisjoint(each.placed.replaced_by)]
        return [claim for claim in self._early or () if any(claim.placed is placed for _, placed in limits)]

    async def _check_early(self) -> None:
        """Denies a caller that has used up its requests that end early."""
        claims = await self._early_claims()
        for charge in inline_charges([*self._costs, *claims]) if claims else ():
            answer = await self._send(charge, charge.peek())
            if not answer and any(document.lockout for document in charge.documents):
                # A peek starts no block.
                answer = await self._send(charge, charge.spend(is_debt=False))
            self._require(charge, answer)

    async def _charge_early(self, response: Optional[Callable[[], object]] = None) -> None:
        """Charges a request that has ended early. Its work is done, so an empty bucket goes into debt."""
        claims = await self._early_claims()
        self._replaced = []
        claims = [
            claim
            for claim in claims
            if not (response and (condition := claim.placed.limit.deduct_when))
            or await _deducts(claim.placed.gate, condition, response)
        ]
        for charge in inline_charges([*self._costs, *claims]) if claims else ():
            try:
                answer = None if charge.is_too_costly else await charge.gate.send(charge.spend(is_debt=False))
                if not answer:
                    await charge.gate.send(charge.spend(is_debt=True))
            except TollgateError as error:
                charge.gate.log_once("failed to charge a request that ended before its limit", error)
                continue
            if answer is not None:
                self._record(charge, answer)

    async def _identify(self, arrival: Arrival, placed: Placed, callers: Callers) -> Optional[dict[str, str]]:
        """The labels of the caller, or None to skip the limit.

        A failure denies the request. Any other bucket would let one caller lock out others, or evade its own limit.
        """
        gate = placed.gate
        try:
            return await _caller(arrival, placed, callers)
        except Exception as error:
            if is_http_error(error) or arrival.is_handled(error):
                raise
            if placed is gate.configured and any(step and step.shares_identify(gate) for step in arrival.plan):
                self._postponed[gate] = placed
                return None
            if gate.is_shadow or placed.limit.is_shadow:
                gate.log_once("`identify` failed, so a shadow limit does not count the request", error)
                return None
            if isinstance(error, Denial):
                self._deny(error)
            gate.log_once("`identify` failed, so the request is denied", error)
            self._deny(failure(UNIDENTIFIED))

    async def enter(self, arrival: Arrival, limits: Sequence[Placed]) -> None:
        """Passes the innermost middleware."""
        await self.collect(arrival, limits)
        has_led = await self.lead(arrival)
        if self._replaced and self._may_end_early(arrival):
            await self._check_early()
        if not has_led:
            await self._proceed(arrival.plan, 0)

    async def lead(self, arrival: Arrival) -> bool:
        """Passes the limits that are charged before the code of the route. Returns False if none is left to pass."""
        steps = [step for step in leading(arrival.plan) if step not in self._decisions] if arrival.place else []
        for step in steps:
            await self._pass(arrival, step, None)
            if not step.is_decorator:
                self._ahead.add(step)
        if steps and arrival.is_intercepted and self.pending:
            await self.decide(is_final=False)
        return bool(steps)

    def _may_end_early(self, arrival: Arrival) -> bool:
        """True if application code, such as authentication, runs before the limits that replace the defaults."""
        awaited = {limit for _, placed in self._unreached() for limit in placed.replaced_by}
        last = max((index for index, step in enumerate(arrival.plan) if step and step.limit in awaited), default=0)
        return arrival.is_intercepted or any(not step or step.limit.runs_code for step in arrival.plan[: last + 1])

    async def reach(self, arrival: Arrival, checkpoint: Checkpoint, call: Optional[Invocation]) -> None:
        """Passes a decorator, or a dependency if `call` is None."""
        if call and call.is_layer:
            return
        if checkpoint in arrival.plan:
            await self.lead(arrival)
        if checkpoint in self._ahead:
            self._ahead.discard(checkpoint)
        else:
            await self._pass(arrival, checkpoint, call)

    async def _pass(self, arrival: Arrival, checkpoint: Checkpoint, call: Optional[Invocation]) -> None:
        placed = self._place(arrival, checkpoint, call and call.function)
        mine: Future[None] = Future()
        # A waiter that is cancelled must not cancel it for the others.
        mine.set_running_or_notify_cancel()
        while (first := self._decisions.setdefault(checkpoint, mine)) is not mine:
            if first in _deciding.get():
                return None
            if first.done():
                if self._decisions.get(checkpoint) is first:
                    with _making(first):
                        return await self._repeat(arrival, checkpoint, placed, call)
            elif arrival.wait is None:
                return await self._decide_now(arrival, placed)
            else:
                await arrival.wait(first)
        with _making(mine):
            return await self._pass_first(arrival, checkpoint, placed, mine)

    async def _pass_first(self, arrival: Arrival, checkpoint: Checkpoint, placed: Placed, mine: Future[None]) -> None:
        """Makes the decision that other calls wait for."""
        is_lasting = checkpoint.is_decorator and checkpoint in arrival.plan and not arrival.is_message
        try:
            if checkpoint in arrival.plan:
                if placed.gate in self._postponed and checkpoint.shares_identify(placed.gate):
                    await self.collect(arrival._replace(plan=()), [self._postponed.pop(placed.gate)])
                await self.collect(arrival, [placed])
                await self._proceed(arrival.plan, arrival.plan.index(checkpoint) + 1)
            else:
                await self._decide_now(arrival, placed)
        except BaseException as error:
            if isinstance(error, Denial) and is_lasting:
                self._outcomes[checkpoint] = error
            else:
                del self._decisions[checkpoint]
            raise
        else:
            if is_lasting:
                self._outcomes[checkpoint] = None
        finally:
            mine.set_result(None)

    def _place(self, arrival: Arrival, checkpoint: Checkpoint, site: object) -> Placed:
        with self._lock:
            if checkpoint in self._reached:
                return self._reached[checkpoint]
            if arrival.place and checkpoint in arrival.plan:
                return self._reached.setdefault(checkpoint, arrival.place(checkpoint))
            return self._reached.setdefault(checkpoint, self._place_unplanned(checkpoint, site, arrival.route.identity))

    def _place_unplanned(self, checkpoint: Checkpoint, site: object, owner: str) -> Placed:
        """Places a limit that the route does not show, such as that of a function that the handler calls."""
        function = f"{getattr(site, '__module__', '')}.{getattr(site, '__qualname__', '')}"
        if checkpoint in (among := checkpoints_of(namesake_of(site))):
            return checkpoint.placed(among, owner, f"limit-{digest(function, 8)}")

        # Several limits can have such a site, so only their rates tell them apart.
        name = f"limit-{digest(function + checkpoint.limit.fingerprint(), 8)}"
        unique = numbered(name, self._unplanned.count(name))
        self._unplanned.append(name)
        return checkpoint.placed([checkpoint], owner, unique)

    async def _repeat(
        self, arrival: Arrival, checkpoint: Checkpoint, placed: Placed, call: Optional[Invocation]
    ) -> None:
        """Passes a limit that has decided this request before."""
        if arrival.is_message:
            await Passage()._pass_message(arrival, placed)
        elif denial := self._outcomes.get(checkpoint):
            raise denial
        elif call is None:
            # A dependency repeats only if the application asks.
            await self.decide()
            await self._decide_now(arrival, placed)
        elif not self.has_passed(checkpoint, call):
            await self._pass_further(arrival, checkpoint, placed)

    async def _pass_further(self, arrival: Arrival, checkpoint: Checkpoint, placed: Placed) -> None:
        """Charges a further call of a function. The cluster's limits count it only if all that it has is a cost."""
        if claim := await self._further_claim(arrival, placed):
            for charge in inline_charges([claim]) if claim.rates else [Charge([claim])]:
                await self._charge(charge, is_refundable=False)
                # A loop must not accumulate responses.
                with self._lock:
                    if checkpoint in self._further:
                        del self.charged[self._further[checkpoint]]
                    self._further[checkpoint] = charge

    async def _further_claim(self, arrival: Arrival, placed: Placed) -> Optional[Claim]:
        """The claim of a further call. The request already has its permits."""
        claim = await self._claim(arrival, placed, {})
        if claim is None or not claim.rates:
            return claim
        rates = [rate for rate in claim.rates if rate.document.algorithm != "concurrency"]
        return claim._replace(rates=rates) if rates else None

    async def _pass_message(self, arrival: Arrival, placed: Placed) -> None:
        """Charges a further call on a WebSocket. The connection keeps no state for it."""
        try:
            if claim := await self._further_claim(arrival, placed):
                await self.decide(own=[claim])
        finally:
            await self.finish()

    async def _decide_now(self, arrival: Arrival, placed: Placed) -> None:
        """Decides a limit whose claim is never pending, so that no concurrent call can decide it instead."""
        claim = await self._claim(arrival, placed, {})
        await self.decide(own=[claim] if claim else [])

    async def _proceed(self, plan: Plan, position: int) -> None:
        if all(step is None or step in self._reached for step in plan):
            await self.decide()
        elif position == len(plan) or plan[position] is None:
            await self.decide(is_final=False)

    async def decide(self, *, is_final: bool = True, own: Sequence[Claim] = ()) -> None:
        """Charges `own` and the pending limits, or none. Unless `is_final`, a denial by a later limit refunds them."""
        with self._lock:
            added, earlier, held = [*self.pending, *own], self._held_claims, self._held
            self.pending, self._held_claims, self._held = [], [], []
        parts: list[Charge] = []
        for charge in charges_of(earlier + added) if added else ():
            parts += charge.remainder(await self._revise(charge, held), is_split=not is_final)
        try:
            for part in parts:
                await self._charge(part, is_refundable=not is_final or part is not parts[-1])
                held.append(part)
        except Denial:
            self._cancel(held)
            raise
        if not is_final:
            with self._lock:
                self._held_claims += earlier + added
                self._held += held

    async def _revise(self, charge: Charge, held: list[Charge]) -> list[Charge]:
        """Returns the held parts of a charge that are still valid. Refunds the others, and removes them from `held`."""
        parts = [part for part in held if part.gate.destination == charge.gate.destination]
        for part in parts:
            if not charge.includes(part):
                held.remove(part)
                del self.charged[part]
                for reservation in self._cancel([part]):
                    await _settle(reservation)
                    self.reservations.remove(reservation)
        return [part for part in parts if part in held]

    def _cancel(self, charges: Sequence[Charge]) -> list[_Reservation]:
        """Sets the usage of charges to zero, and returns their reservations."""
        found = [reservation for reservation in self.reservations if reservation.charge in charges]
        for reservation in found:
            reservation.actuals.update(dict.fromkeys(reservation.actuals, 0))
        return found

    async def _charge(self, charge: Charge, *, is_refundable: bool) -> None:
        # A node would reject the call, so no retry can succeed.
        if charge.is_too_costly:
            self._deny(Denial(429, TOO_COSTLY, {}))
        answer = await self._send(charge, charge.acquire(is_refundable=is_refundable))
        self._require(charge, answer)
        self._record(charge, answer)
        if answer.reservation:
            actuals = charge.usage()
            self.reservations.append(_Reservation(charge, answer.reservation, actuals))
            renewals.add(self, charge.gate.client, answer, actuals)
        is_reported = any(claim.placed.gate.reports_failures for claim in charge.claims)
        if is_reported and answer and charge.endpoint != UNMATCHED.endpoint:
            self._unreported[charge.gate.destination] = charge

    def _require(self, charge: Charge, answer: AcquireAnswer) -> None:
        if not answer and not charge.is_shadow:
            self._deny(denial_of(answer, _now(), charge.error_message(answer)))

    def _record(self, charge: Charge, answer: AcquireAnswer) -> None:
        self.charged[charge] = answer
        self.headers = headers_of(list(self.charged.values()), _now())

    async def _send(self, charge: Charge, call: Call[AcquireAnswer]) -> AcquireAnswer:
        try:
            return await charge.gate.send(call)
        except Exception as error:  # noqa: BLE001 - must not crash the application
            is_too_costly = isinstance(error, Refused) and error.status == 422 and "cost" in (error.field or "")
            if is_too_costly and not charge.is_shadow:
                self._deny(Denial(429, TOO_COSTLY, {}))
            # A ban may apply, so the policy cannot allow a rejected call.
            advice = token_advice(error)
            charge.gate.log_once("request denied without a decision", error, advice)
            if not charge.is_shadow:
                self._deny(failure(UNREACHABLE if isinstance(error, Unavailable) else advice or REJECTED))
            return undecided(is_allowed=False)

    def _deny(self, denial: Denial) -> NoReturn:
        self._cancel(self._held)
        self._held_claims, self._held, self._replaced, self.denial = [], [], [], denial
        self.headers, self.pending, self._unreported = dict(denial.headers), [], {}
        raise denial

    async def conclude(self, response: Optional[Callable[[], object]] = None) -> None:
        """Charges a request that ended before its last limit, including the limits that this one would replace."""
        await self._charge_early(response)
        await self.decide()

    async def respond(self, status: int, response: Callable[[], object]) -> None:
        """Observes the start of the response."""
        if self.denial and status == 500:
            raise self.denial
        if self.is_undecided:
            await self.conclude(response)
        self.has_failed = status >= 500
        for charge, _, actuals in self.reservations:
            for unit, deduct_when in charge.conditions.items():
                if actuals[unit] and not await _deducts(charge.gate, deduct_when, response):
                    actuals[unit] = 0

    async def finish(self) -> None:
        """Releases permits, refunds units and reports the outcome. Further calls do nothing."""
        if self._replaced:
            await self._charge_early()
        unreported, self._unreported = self._unreported, {}
        if self.has_failed is not None:
            for charge in unreported.values():
                outcomes.add(charge.gate, charge.endpoint, has_failed=self.has_failed)

        reservations, self.reservations = self.reservations, []
        for reservation in reservations:
            await _settle(reservation)


async def _caller(arrival: Arrival, placed: Placed, callers: Callers) -> Optional[dict[str, str]]:
    """Calls a limit's `identify`, unless `callers` has its result."""
    identify = placed.limit.identify or placed.gate.identify
    if id(identify) not in callers:
        caller = await resolved(identify(arrival.request()))
        callers[id(identify)] = None if caller is None else labels_of(caller)
    return callers[id(identify)]


async def _early_claim(arrival: Arrival, placed: Placed, callers: Callers) -> Optional[Claim]:
    """Runs the functions of a replaced limit before authentication.

    One that needs the user raises an exception. Each has a substitute, so that a failed login is still counted.
    """
    request, gate, limit = arrival.request, placed.gate, placed.limit

    async def attempt(result: Awaitable[T], substitute: Callable[[], T]) -> T:
        try:
            return await result
        except Exception:  # noqa: BLE001 - it runs again, and reports the error, if the limit comes into force
            return substitute()

    if not arrival.is_counted_by(placed) or await attempt(limit.exempts(request), lambda: False):
        return None
    labels = await attempt(_caller(arrival, placed, callers), lambda: visitor_address(gate.identify, request()))
    if labels is None:
        return None
    rates = await attempt(placed.rates(request), placed.borrowed_rates)
    return unreached(arrival.claim(placed, labels, rates, await attempt(limit.cost(request), lambda: None)))


async def _settle(reservation: _Reservation) -> None:
    charge, token, actuals = reservation
    renewals.remove(charge.gate.client, token)
    try:
        await charge.gate.send(calls.settle(token, actuals=actuals or {"requests": 0}))
    except TollgateError as error:
        charge.gate.log_once("failed to settle a request, so its permits are held until they expire", error)


async def _deducts(gate: Gate, deduct_when: Callback, response: Callable[[], object]) -> bool:
    try:
        return bool(await resolved(deduct_when(response())))
    except Exception as error:  # noqa: BLE001 - the response is already made
        gate.log_once("`deduct_when` failed, so the request is counted", error)
        return True


def _now() -> float:
    clock = registry.test_clock
    return clock.now() / 1e9 if clock else time.time()
