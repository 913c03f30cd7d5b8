//! Shard leaders that respond as a script says, and record the requests that they receive.
//!
//! `on LIMIT RESPONSE...` queues responses of the form `kind/number@delay`. Further requests succeed, unless the list
//! ends with `forever`, which repeats the last response.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use tollgate_counters::Reply;
use tollgate_limiter::{BucketId, BucketStatus, Refusal, SettleError, Settled, SettlementRecord, ShardTime, SpentAt};
use tollgate_raft::codec::{decode, encode};
use tollgate_shard::{
    Acquire, BucketResult, CountFailure, Held, HoldId, Outcome, RequestPart, ShardRequest, ShardResponse,
};

use super::arguments::MS;
use super::text;

#[derive(Default)]
pub(super) struct Leaders {
    pub(super) names: BTreeMap<BucketId, String>,
    pub(super) responses: BTreeMap<String, VecDeque<String>>,
    holds: BTreeMap<HoldId, BucketId>,
    started: Option<Instant>,
    trace: Vec<(u128, String)>,
}

impl Leaders {
    pub(super) fn begin_trace(&mut self) {
        self.started = Some(Instant::now());
    }

    pub(super) fn record(&mut self, line: String) {
        self.trace.push((self.started.map_or(0, |started| started.elapsed().as_millis()), line));
    }

    pub(super) fn take_trace(&mut self) -> String {
        let line = |run: &[(u128, String)]| match run {
            [(at, line), .., (until, _)] => format!("{at} {line} ({} times until {until})\n", run.len()),
            _ => format!("{} {}\n", run[0].0, run[0].1),
        };
        std::mem::take(&mut self.trace).chunk_by(|left, right| left.1 == right.1).map(line).collect()
    }

    /// Returns the response of `node` and its delay, or `None` if it does not respond.
    pub(super) fn respond(&mut self, node: u64, request: &ShardRequest) -> Option<(ShardResponse, Duration)> {
        let bucket = self.bucket_of(request);
        let name = bucket.and_then(|bucket| self.names.get(&bucket)).map_or("other", String::as_str).to_owned();
        self.record(format!("{name}@{node}: {}", text::request(request)));
        let failure = request
            .unprocessed(BucketResult::UNAVAILABLE)
            .filter(|_| !matches!(request, ShardRequest::StillWaits(_)))?;

        let queue = self.responses.entry(name).or_default();
        let repeats = queue.get(1).is_some_and(|next| next == "forever");
        let scripted = if repeats { queue.front().cloned() } else { queue.pop_front() }.unwrap_or("ok".to_owned());
        let (scripted, delay) = split_number(&scripted, '@');
        let response = match (split_number(scripted, '/'), request) {
            (("silent", _), _) => return None,
            (("unavailable", _), _) => failure,
            (("split", _), _) => Vec::new().into(),
            (scripted, ShardRequest::AcquireAll(parts)) => {
                // The scripted response is that of the first limit. The others have capacity.
                let cost = |part: &RequestPart| if scripted.0 == "ok" { part.acquire.cost } else { 0 };
                let kinds = [scripted].into_iter().chain(std::iter::repeat(("ok", None)));
                let decide = |(part, kind)| self.decide(kind, &Acquire { cost: cost(part), ..part.acquire }, node);
                parts.iter().zip(kinds).map(decide).collect::<Vec<_>>().into()
            }
            (("lost", _), _) => BucketResult::UNAVAILABLE.into(),
            (("overloaded", _), _) => BucketResult::OVERLOADED.into(),
            (scripted, ShardRequest::Acquire(acquire, ..)) => self.decide(scripted, acquire, node).into(),
            (scripted, ShardRequest::Check(acquire, _)) => {
                self.decide(scripted, &Acquire { cost: 0, ..*acquire }, node).into()
            }
            (scripted, _) => complete(scripted, request),
        };
        Some((response, Duration::from_millis(delay.unwrap_or(0))))
    }

    fn bucket_of(&self, request: &ShardRequest) -> Option<BucketId> {
        match request {
            ShardRequest::Departed(bucket, _)
            | ShardRequest::StillWaits(bucket)
            | ShardRequest::Reset(bucket, _)
            | ShardRequest::Correct(bucket, ..) => Some(*bucket),
            ShardRequest::Refund(receipt) | ShardRequest::Return(receipt, _) | ShardRequest::Renew(receipt, _) => {
                Some(receipt.bucket)
            }
            ShardRequest::Release(hold) | ShardRequest::Confirm(hold) => self.holds.get(hold).copied(),
            ShardRequest::Settle(settlement) => Some(settlement.receipt.bucket),
            ShardRequest::Credit(credit) => Some(credit.bucket()),
            ShardRequest::Count(step) => self.names.keys().copied().find(|bucket| bucket.key == step.keys[0].key),
            ShardRequest::AcquireAll(parts) => Some(parts[0].acquire.bucket),
            ShardRequest::Acquire(acquire, ..) | ShardRequest::Check(acquire, _) => Some(acquire.bucket),
        }
    }

    /// The number is the remaining units of an admission, or the wait of a denial.
    fn decide(&mut self, (kind, number): (&str, Option<u64>), acquire: &Acquire, holder: u64) -> BucketResult {
        let (now, waiting) = (ShardTime::from_nanos(0), status(0, number.unwrap_or(1_000)));
        let spent = if acquire.claim == 0 { SpentAt::Interval { end: 0 } } else { SpentAt::Claim(acquire.claim) };
        let receipt = decode(&encode(&(acquire.bucket, acquire.cost, spent, now, 1_u64, 0_u32))).expect("a receipt");
        let outcome = match kind {
            "ok" => Outcome::Admitted(status(number.unwrap_or(6), 0), Some(receipt)),
            "deny" => Outcome::Denied(waiting),
            "contended" => Outcome::Contended(waiting),
            "overdue" => Outcome::Overdue,
            "full" => Outcome::Refused(Refusal::NoRoom),
            "deleted" => Outcome::Refused(Refusal::UnknownLimit),
            "too_large" => Outcome::Refused(Refusal::NeverFits { capacity: 1 }),
            _ => panic!("{kind} is no response to an acquire"),
        };
        let held =
            acquire.hold.filter(|_| kind == "ok" && acquire.cost > 0).map(|id| Held { id, holder, before: None });
        self.holds.extend(held.map(|held| (held.id, acquire.bucket)));
        BucketResult { held, ..BucketResult::decided(outcome, now) }
    }
}

/// The number is the refund of a settlement, or the usage that an earlier settlement has recorded.
fn complete((kind, number): (&str, Option<u64>), request: &ShardRequest) -> ShardResponse {
    match (kind, request) {
        ("ok", ShardRequest::Confirm(_)) => ShardResponse::Confirmed(true),
        ("ok", ShardRequest::Credit(_)) => ShardResponse::Credited { status: status(7, 0), has_stale_denials: false },
        ("ok", ShardRequest::Renew(..)) => ShardResponse::Settled(Ok(Settled::default())),
        ("ok", ShardRequest::Settle(settlement)) => ShardResponse::Settled(Ok(Settled {
            returned: number.unwrap_or(settlement.receipt.units.saturating_sub(settlement.actual)),
            charged: settlement.actual.saturating_sub(settlement.receipt.units),
        })),
        ("ok", ShardRequest::Count(_)) => ShardResponse::Counted(Ok(vec![Reply::Integer(1)])),
        ("unknown", ShardRequest::Count(_)) => CountFailure::Unknown.into(),
        ("full", ShardRequest::Count(_)) => CountFailure::NoRoom.into(),
        ("ok", _) => ShardResponse::Done(Ok(())),
        ("expired", _) => ShardResponse::Settled(Err(SettleError::Expired.into())),
        ("settled", _) => {
            let mut record = SettlementRecord::default();
            record.actual = number.unwrap_or(0);
            ShardResponse::Settled(Err(SettleError::AlreadySettled(record).into()))
        }
        _ => panic!("{kind} is no response to {request:?}"),
    }
}

fn status(remaining: u64, retry_after_ms: u64) -> BucketStatus {
    BucketStatus { limit: 10, remaining, retry_after_ns: retry_after_ms as i64 * MS, reset_after_ns: 60_000 * MS }
}

fn split_number(text: &str, separator: char) -> (&str, Option<u64>) {
    text.split_once(separator).map_or((text, None), |(text, number)| (text, Some(number.parse().expect("a number"))))
}
