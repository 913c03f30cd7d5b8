//! Formats requests and verdicts for scripts. Fields with their usual value are omitted.

use tollgate_limiter::{AcquireOrigin, Settlement, ShardTime, SpentAt};
use tollgate_peers::span::duration;
use tollgate_router::request::DEFAULT_TTL_NS;
use tollgate_router::verdict::{AcquireError, LimitVerdict, Verdict};
use tollgate_shard::{Acquire, Seniority, ShardRequest};

pub(super) fn request(request: &ShardRequest) -> String {
    match request {
        ShardRequest::Acquire(plain, from, None) => acquire(plain) + &origin(from),
        ShardRequest::Acquire(plain, from, Some(Seniority { waited_ns, .. })) => {
            let waited = format!("waited={:?}", duration(*waited_ns));
            words(&[(true, &(acquire(plain) + &origin(from))), (*waited_ns != 0, &waited)])
        }
        ShardRequest::Check(plain, from) => acquire(plain).replacen("acquire", "check", 1) + &origin(from),
        ShardRequest::AcquireAll(parts) => {
            format!("all of [{}]", parts.iter().map(|part| acquire(&part.acquire)).collect::<Vec<_>>().join(", "))
        }
        ShardRequest::Settle(Settlement { receipt, actual, expires, request, follows, max_debt, .. }) => words(&[
            (true, &format!("settle {actual} of {}", receipt.units)),
            (true, &format!("expires={:?}", expires.map(|at| duration(at.since(ShardTime::from_nanos(0)))))),
            (*max_debt != u64::MAX, &format!("max_debt={max_debt}")),
            (*follows, "follows"),
            (*request == 0, "as recorded"),
        ]),
        ShardRequest::Return(receipt, hold) => {
            let SpentAt::Claim(claim) = receipt.spent else { panic!("{receipt:?} is no permit") };
            words(&[(true, &format!("return {claim:x}")), (hold.is_some(), "held")])
        }
        ShardRequest::Refund(receipt) => format!("refund {}", receipt.units),
        ShardRequest::Renew(_, ttl_ns) => format!("renew for {:?}", duration(*ttl_ns)),
        other => format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    }
}

fn acquire(acquire: &Acquire) -> String {
    words(&[
        (true, &format!("acquire {}", acquire.cost)),
        (acquire.is_part, "part"),
        (acquire.hold.is_some(), "held"),
        (acquire.inline.is_some(), "inline"),
        (acquire.max_wait_ns != 0, &format!("wait={:?}", duration(acquire.max_wait_ns))),
        (acquire.hold_wait_ns != 0, &format!("hold_wait={:?}", duration(acquire.hold_wait_ns))),
        (acquire.ttl_ns != Some(DEFAULT_TTL_NS), &format!("ttl={:?}", acquire.ttl_ns.map(duration))),
        (acquire.usable_ns != 0, &format!("usable={:?}", duration(acquire.usable_ns))),
        (acquire.claim != 0, &format!("claim={:x}", acquire.claim)),
    ])
}

fn origin(origin: &AcquireOrigin) -> String {
    words(&[(true, ""), (origin.base.is_some(), "base"), (origin.tenant.is_some(), "tenant")])
}

pub(super) fn verdict(result: &Result<Verdict, AcquireError>) -> String {
    let Ok(verdict) = result else { return format!("{result:?}") };
    let limit = |LimitVerdict { limit, allowed, status, is_undecided, .. }: &LimitVerdict| {
        words(&[
            (true, &format!("{} {} left", limit.name, status.remaining)),
            (!allowed, "denies"),
            (status.retry_after_ns != 0, &format!("for {:?}", duration(status.retry_after_ns))),
            (*is_undecided, "undecided"),
        ])
    };
    words(&[
        (true, if verdict.allowed { "allowed" } else { "denied" }),
        (verdict.degraded, "degraded"),
        (true, &format!("[{}]", verdict.limits.iter().map(limit).collect::<Vec<_>>().join(", "))),
        (!verdict.parts.is_empty(), &format!("parts={}", verdict.parts.len())),
        (verdict.ttl_ns != DEFAULT_TTL_NS, &format!("ttl={:?}", duration(verdict.ttl_ns))),
        (verdict.holds_permit(), &format!("permit={:?}", verdict.permit_ttl())),
        (!verdict.wait().is_zero(), &format!("retry={:?}", verdict.wait())),
    ])
}

fn words(words: &[(bool, &str)]) -> String {
    words.iter().filter_map(|(is_shown, word)| is_shown.then_some(*word)).collect::<Vec<_>>().join(" ")
}
