"""The buckets of requests that end before the limit that replaces a default, such as failed logins. No I/O.

Every request checks them on its way, and only one that ends early is charged. Valid requests therefore hold nothing.
"""

from __future__ import annotations

from collections.abc import Sequence

from tollgate._local_bucket import Refill
from tollgate._matching import period
from tollgate._web.charge import Charge, Claim, charges_of
from tollgate._web.limit import OWN_UNIT, Rate
from tollgate.models import LimitDocument


def unreached(claim: Claim) -> Claim:
    """Converts the claim of a replaced limit. Bans and concurrency limits have no rate that could count requests."""
    rates = [
        # Before authentication, a label of `by` can be missing. All callers would then share a bucket.
        Rate(_token_bucket(rate.document), rate.key_label, rate.by if _has_labels(claim, rate.by) else ())
        for rate in claim.rates
        if rate.document.algorithm != "concurrency" and Refill.of(rate.document).capacity
    ]
    return claim._replace(rates=rates, is_unreached=True)


def _has_labels(claim: Claim, by: Sequence[str]) -> bool:
    return {entry.partition("/")[0] for entry in by} <= {"endpoint", "method", *claim.labels}


def _token_bucket(limit: LimitDocument) -> LimitDocument:
    """A limit with the same rate that pays back its debt. A window would forget it after one period."""
    return LimitDocument(
        name=limit.name,
        match=limit.match,
        by=limit.by,
        # The cluster's limits must not count this call.
        unit=OWN_UNIT + (limit.unit or "").removeprefix(OWN_UNIT),
        algorithm="token_bucket",
        rate=limit.rate or limit.requests_per_minute,
        per=f"{round(period(limit) * 1000)}ms",
        burst_limit=Refill.of(limit).capacity,
        max_debt=limit.max_debt,
        lockout=limit.lockout,
        shadow=limit.shadow,
        on_unavailable=limit.on_unavailable,
    )


def inline_charges(claims: Sequence[Claim]) -> list[Charge]:
    """The calls for the rates of some claims, without the cluster's limits."""
    parts = (part for charge in charges_of(claims) for part in charge.remainder([], is_split=True))
    return [part for part in parts if not part.configured]
