"""Combines the limits of a request into one call. No I/O."""

from __future__ import annotations

import copy
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, Optional

from tollgate import calls
from tollgate._acquire import call_with_body
from tollgate._call import Call
from tollgate._gate import POLICIES, Placed
from tollgate._limit_validation import MAX_SPAN_MS
from tollgate._matching import INLINE, LAYER, MAX_DEBT_BURSTS, MAX_UNITS, identity, label_value, period
from tollgate._web.callbacks import Callback, valid_value
from tollgate._web.limit import MAX_RATES, OWN_UNIT, Rate
from tollgate._web.route import METHODS
from tollgate.models import AcquireAnswer, LimitDocument, ResetAnswer

#: Maximum number of labels in a call.
MAX_LABELS = 16
#: How a label selects a bucket if the limit has no `by`. One IPv6 client can use every address of its /64 network.
GROUPED = {"ip": "ip/64"}


class Claim(NamedTuple):
    """A limit, evaluated for one request."""

    placed: Placed
    endpoint: str
    method: str
    labels: Mapping[str, str]
    rates: Sequence[Rate]
    #: None to use the cost of the request.
    cost: Optional[int] = None
    #: True for the separate bucket of the requests that end before the replacements of the limit.
    is_unreached: bool = False
    #: Stands in for a missing label `ip`. It selects a bucket only if the limit's `by` names it.
    address: Optional[str] = None

    def key(self, rate: Rate) -> str:
        """The value of the label that selects the bucket."""
        limit = self.placed.limit
        # A client can invent methods, which must not give it new buckets.
        method = self.method if self.method in METHODS else "OTHER"
        request = {"endpoint": self.endpoint, "labels": {"method": method, "ip": self.address, **self.labels}}
        entries = {name: name for name in rate.by} or {name: GROUPED.get(name, name) for name in sorted(self.labels)}
        caller = {name: label_value(request, entry) for name, entry in entries.items()}
        owner = f"{self.placed.owner} unreached" if self.is_unreached else "" if limit.scope else self.placed.owner
        return valid_value(json.dumps([owner, method * bool(limit.per_method), caller]))


class Charge:
    """The claims that have the same cluster and prefix."""

    def __init__(self, claims: Sequence[Claim]) -> None:
        """Builds the call.

        Raises:
            ValueError: The limits conflict, or do not fit in one call.
        """
        enforced = [claim for claim in claims if not claim.placed.gate.is_shadow]
        # A shadow must not change how configured limits treat an enforced request.
        leading = enforced or claims
        self.claims = claims
        self.is_shadow = not enforced
        self.gate = min((claim.placed.gate for claim in leading), key=lambda gate: POLICIES.index(gate.fallback))
        self.endpoint = leading[0].endpoint
        self.documents: list[LimitDocument] = []
        #: True if a cost exceeds the capacity of an enforced inline limit, so that no retry can succeed.
        self.is_too_costly = False
        #: The `deduct_when` functions by unit.
        self.conditions: dict[str, Callback] = {}
        self._costs: dict[str, int] = {}
        self._cost = next((each.cost for each in reversed(leading) if not each.rates and each.cost is not None), 1)
        self._labels = _merged_labels(leading)
        #: Everything that the decision of the configured limits depends on. None if the call omits them.
        self.configured: object = (self.endpoint, dict(self._labels), self._cost, self.is_shadow, self.gate.fallback)

        for claim in claims:
            cost = self._cost if claim.cost is None else claim.cost
            for rate in claim.rates if cost else ():
                self._add(claim, rate, cost)
        address = next((claim.address for claim in leading if claim.address), None)
        if address and len(self._labels) < MAX_LABELS:
            self._labels.setdefault("ip", valid_value(address))
        if len(self.documents) > MAX_RATES or len(self._labels) > MAX_LABELS:
            raise ValueError(
                f"{self.endpoint}: a request can have {MAX_RATES} rates and {MAX_LABELS} labels, including `method` "
                f"and one per rate; this one has {len(self.documents)} rates and {len(self._labels)} labels"
            )

    def _add(self, claim: Claim, rate: Rate, cost: int) -> None:
        document, key, condition = rate.document, claim.key(rate), claim.placed.limit.deduct_when
        same = [each for each in self.documents if each.name == document.name and identity(each) == identity(document)]
        is_consistent = self._labels.setdefault(rate.key_label, key) == key and same in ([], [document])
        if unit := document.unit:
            if unit in self._costs:
                is_consistent &= (self._costs[unit], self.conditions.get(unit)) == (cost, condition)
            self._costs[unit] = cost
            if condition:
                self.conditions[unit] = condition
        if not is_consistent:
            raise ValueError(f"{self.endpoint}: {document.name} conflicts with a limit of the same `scope` or `unit`")
        if not same:
            self.documents.append(document)
        capacity = document.burst_limit or document.rate or document.requests_per_minute or 0
        self.is_too_costly |= 0 < capacity < cost and not document.shadow

    def includes(self, part: Charge) -> bool:
        """True if an earlier part of this charge is still valid, although later limits may change labels and costs."""
        if part.configured:
            return part.configured == self.configured
        # Configured limits can also count a unit that the application names.
        is_independent = all(unit.startswith(OWN_UNIT) for unit in part._costs)
        documents = [each for each in self.documents if each.unit in part._costs]
        return is_independent and documents == part.documents and part._costs.items() <= self._costs.items()

    def remainder(self, held: Sequence[Charge], *, is_split: bool) -> list[Charge]:
        """The calls for the limits that are not held. `is_split` separates inline from configured limits."""
        if not held and not is_split:
            return [self]
        units = set(self._costs).difference(*(part._costs for part in held))
        is_due = not any(part.configured for part in held)
        parts = [(units, False), (set(), is_due)] if is_split else [(units, is_due)]
        return [self._part(own, has_configured=configured) for own, configured in parts if own or configured]

    def _part(self, units: set[str], *, has_configured: bool) -> Charge:
        part = copy.copy(self)
        part.documents = [each for each in self.documents if each.unit in units]
        part.conditions = {unit: each for unit, each in self.conditions.items() if unit in units}
        part._costs = {unit: each for unit, each in self._costs.items() if unit in units}
        if not has_configured:
            part.configured, part._cost = None, 0
        return part

    def acquire(self, *, is_refundable: bool) -> Call[AcquireAnswer]:
        """The call that charges all limits or none."""
        body = self._decision(self._costs)
        if is_refundable or self.conditions:
            return replace(calls.reserve(**body), fallback=self.gate.policy)
        return call_with_body(body, self.gate.policy)

    def peek(self) -> Call[AcquireAnswer]:
        """The call that is denied if an inline bucket is empty. It charges nothing."""
        return call_with_body(self._decision(dict.fromkeys(self._costs, 0)), self.gate.policy)

    def spend(self, *, is_debt: bool) -> Call[AcquireAnswer]:
        """Builds a non-refundable charge. With `is_debt`, it can exceed the capacity of a bucket by `max_debt`."""
        body = self._decision(self._costs)
        if is_debt:
            # Only a granted reservation can be settled with debt. A larger burst selects the same bucket.
            body["limits"] = [_with_credit(each, self._costs[each.unit or ""]) for each in self.documents]
        return call_with_body(body, self.gate.policy)

    def _decision(self, costs: Mapping[str, int]) -> dict[str, Any]:
        return self._body(self._cost, costs if self.configured else {**costs, f"{LAYER}inline": 1})

    def reset(self) -> Call[ResetAnswer]:
        """The call that refills the buckets."""
        return calls.reset(**self._body(1, {}))

    def _body(self, cost: int, costs: Mapping[str, int]) -> dict[str, Any]:
        body: dict[str, Any] = {"endpoint": self.endpoint, "labels": self._labels, "prefix": self.gate.prefix}
        if self.documents:
            body["limits"] = self.documents
        if cost != 1:
            body["cost"] = cost
        if costs:
            body["costs"] = costs
        return body

    def usage(self) -> dict[str, int]:
        """The charged amounts by unit."""
        return {"requests": self._cost, **self._costs} if self._cost else dict(self._costs)

    def error_message(self, answer: AcquireAnswer) -> Optional[str]:
        """The message of the first exceeded limit that has one."""
        exceeded = {limit.name for limit in answer.limits if not limit.allowed and not limit.shadow}
        for claim in self.claims:
            message = claim.placed.limit.error_message
            if message and any(f"{INLINE}{rate.document.name}" in exceeded for rate in claim.rates):
                return message
        return None


def charges_of(claims: Sequence[Claim]) -> list[Charge]:
    """Groups claims by their destination."""
    groups: dict[object, list[Claim]] = {}
    for claim in claims:
        groups.setdefault(claim.placed.gate.destination, []).append(claim)
    return [Charge(group) for group in groups.values()]


def _with_credit(bucket: LimitDocument, cost: int) -> LimitDocument:
    burst = bucket.burst_limit or 0
    debt = MAX_DEBT_BURSTS * burst if bucket.max_debt is None else bucket.max_debt
    most = min(MAX_SPAN_MS * (bucket.rate or 1) // round(period(bucket) * 1000), MAX_UNITS)
    # A block would deny the charge.
    return replace(bucket, burst_limit=min(max(burst + debt, cost), most), lockout=None)


def _merged_labels(claims: Sequence[Claim]) -> dict[str, str]:
    """The labels for configured limits: the latest result of each function, of which the outermost takes precedence."""
    results = {id(claim.placed.limit.identify or claim.placed.gate.identify): claim.labels for claim in claims}
    labels = {"method": valid_value(claims[0].method)}
    for result in reversed(results.values()):
        labels.update(result)
    return labels
