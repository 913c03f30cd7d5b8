//! Applies the operations of `POST /v1/counters`, whose counters are named by a prefix, an endpoint and labels.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tollgate_api::{CounterAction, CounterOperation, CountersRequest, FieldError, Labels};
use tollgate_counters::{Call, Excess, NEEDS_UPGRADE, Tallied, Tally};
use tollgate_limiter::{Algorithm, BucketStatus, Costs, Limit, LimitName, Quota, ShardId};
use tollgate_node::{InlineLimit, LimitVerdict, Request, Verdict, join_all_yielding};
use tollgate_telemetry::{CounterName, ShownCounter};

use crate::{ApiService, KeySpace, NotDecided, Permissions};

/// Separates these counters from those of the Redis protocol. Keys are stored, so this text must never change.
const NAMESPACE: &str = "tally";

/// The outcome of the operations on one counter.
#[derive(Debug)]
pub struct TallyOutcome {
    /// The positions of the operations in their request.
    pub places: Vec<usize>,
    /// What each of them reports: `None` if the counter does not exist.
    pub tallied: Result<Vec<Option<Tallied>>, NotDecided>,
}

impl ApiService {
    /// Applies a validated and bound request. Each counter takes one step, and the steps run concurrently.
    pub async fn tally(&self, permissions: &Permissions, request: &CountersRequest<'_>) -> Vec<TallyOutcome> {
        // The token's bound labels are among those of each operation.
        let space = &KeySpace::within(permissions, NAMESPACE, &request.prefix, []).of_http();
        let mut counters = BTreeMap::<_, Vec<usize>>::new();
        for (place, operation) in request.operations.iter().enumerate() {
            let (endpoint, labels) = (&*operation.endpoint, &operation.labels);
            let name = name_of(endpoint, labels);
            self.telemetry.counter_traffic().writer().command(
                || space.counter_key(name.as_bytes()),
                |slot| write_name(space, &name, (endpoint, labels), slot),
            );
            counters.entry(name).or_default().push(place);
        }

        let step = |(name, places): (String, Vec<usize>)| async move {
            let calls = places.iter().map(|&place| Call::Tally(tally_of(&request.operations[place]))).collect();
            let replies = match self.check_cluster_version(request, &places).and_then(|()| self.admit_steps(1)) {
                Ok(()) => self.count(space, &[name.as_bytes()], calls).await,
                Err(rejected) => Err(rejected),
            };
            let tallied: Result<Vec<_>, _> = replies.map(|replies| replies.iter().map(Tallied::from_reply).collect());
            for (&place, tallied) in places.iter().zip(tallied.iter().flatten()) {
                self.record_hit(&request.prefix, &request.operations[place], *tallied);
            }
            TallyOutcome { places, tallied }
        };
        join_all_yielding(counters.into_iter().map(step).collect::<Vec<_>>()).await
    }

    /// Rejects the operations that a leader of the previous release cannot run, until the cluster version has risen.
    fn check_cluster_version(&self, request: &CountersRequest<'_>, places: &[usize]) -> Result<(), NotDecided> {
        let newer_field = |&place: &usize| {
            let operation = &request.operations[place];
            let is_negative = operation.amount.is_some_and(i64::is_negative);
            is_negative.then_some("amount").or(operation.backoff.then_some("backoff")).map(|field| (place, field))
        };
        match places.iter().find_map(newer_field) {
            Some((place, field)) if !self.node.is_finalized() => {
                let problem = format!("this value {NEEDS_UPGRADE}");
                Err(FieldError::new(format!("operations[{place}].{field}"), problem).into())
            }
            _ => Ok(()),
        }
    }

    /// Records the decision that the caller draws from an `add` with a `limit`, as that of an inline fixed window.
    fn record_hit(&self, prefix: &str, operation: &CounterOperation<'_>, tallied: Option<Tallied>) -> Option<()> {
        let (capacity, Tallied { count, ttl_ms }) = (operation.limit?, tallied?);
        // A negative amount is no hit.
        let hits = u64::try_from(operation.amount?).ok()?;
        let nanos = |ms: u64| ms.cast_signed() * 1_000_000;
        let quota = Quota::new(capacity.max(1), nanos(operation.ttl_ms?)).ok()?;
        let limit =
            Limit { is_ban: capacity == 0, ..Limit::new(LimitName::inline(), Algorithm::FixedWindow(quota, None)) };

        let (allowed, reset_after_ns) = (count <= capacity.cast_signed(), ttl_ms.map_or(BucketStatus::NEVER, nanos));
        let status = BucketStatus {
            limit: capacity,
            remaining: capacity.saturating_sub(count.max(0).cast_unsigned()),
            retry_after_ns: if allowed { 0 } else { reset_after_ns },
            reset_after_ns,
        };
        let inline = [InlineLimit::from(limit.clone())];
        let request = Request {
            prefix,
            endpoint: &operation.endpoint,
            labels: &operation.labels,
            costs: Costs::of_requests(hits),
            inline: &inline,
            keyed: &[],
            alias: None,
            tenant: None,
            max_wait: Duration::ZERO,
            reserve: None,
        };
        let verdict =
            LimitVerdict { limit: Arc::new(limit), allowed, status, is_undecided: false, shard: ShardId::default() };
        self.telemetry.record_uncounted(&Verdict::new(allowed, vec![verdict]), &request, 1);
        Some(())
    }
}

/// Returns the counter of the HTTP API with this prefix, endpoint and labels, as the caller would name it.
pub fn http_counter(permissions: &Permissions, prefix: &str, endpoint: &str, labels: &Labels<'_>) -> ShownCounter {
    let (space, mut slot) = (KeySpace::within(permissions, NAMESPACE, prefix, []), CounterName::default());
    write_name(&space, &name_of(endpoint, labels), (endpoint, labels), &mut slot);
    slot.shown()
}

fn write_name(space: &KeySpace, name: &str, (endpoint, labels): (&str, &Labels<'_>), slot: &mut CounterName) {
    space.write_address(name.as_bytes(), slot);
    slot.set_endpoint(endpoint, texts_of(labels));
}

/// Returns the name and the value of each label in turn.
fn texts_of<'a>(labels: &'a Labels<'_>) -> impl Iterator<Item = &'a str> {
    labels.iter().flat_map(|(name, value)| [&**name, &**value])
}

/// Hashes the endpoint and the sorted labels, so that braces in a label do not act as a hash tag.
fn name_of(endpoint: &str, labels: &Labels<'_>) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in [endpoint].into_iter().chain(texts_of(labels)) {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part.as_bytes());
    }
    hasher.finalize().to_string()
}

fn tally_of(operation: &CounterOperation<'_>) -> Tally {
    let (amount, ttl_ms) = (operation.amount.unwrap_or(0), operation.ttl_ms);
    match operation.action {
        CounterAction::Add => {
            let excess = match (operation.backoff, operation.extend) {
                (true, _) => Excess::Doubles,
                (false, true) => Excess::Restarts,
                (false, false) => Excess::Ignored,
            };
            Tally::Add { amount, ttl_ms, limit: operation.limit, excess }
        }
        CounterAction::Refund => Tally::Refund(amount.unsigned_abs()),
        CounterAction::Set => Tally::Set { count: amount, ttl_ms },
        CounterAction::Get => Tally::Get,
        CounterAction::Delete => Tally::Delete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_key_is_the_same_in_every_version() {
        let body = br#"{"action": "get", "endpoint": "login", "labels": {"user": "{ann}", "org": "a"}}"#;
        let operation: CounterOperation<'_> = tollgate_api::parse_json(body).expect("a valid operation");
        let name = name_of(&operation.endpoint, &operation.labels);
        let key = KeySpace::within(&Permissions::default(), NAMESPACE, "app", []).counter_key(name.as_bytes());
        assert_eq!(format!("{key:?}"), "Key(ad0c6ede40dfd6da80d64a6527515c6a)");
    }
}
