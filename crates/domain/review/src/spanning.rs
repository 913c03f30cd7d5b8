//! Finds the limits that `slices` would make cheaper: large, busy ones whose only bucket makes requests span leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use tollgate_api::{LimitDocument, ReviewFinding, SlicesDocument};
use tollgate_limit_spec::{document_from_limit, limit_from_document};
use tollgate_limiter::{Algorithm, Key, Limit, Limits};

use crate::definition::is_managed;
use crate::traffic::Traffic;

/// Minimum requests a second. A node takes slices from about 20, and a smaller load costs too little to matter.
const MIN_RATE: u128 = 100;

/// Minimum capacity. In a smaller bucket, the units that nodes hold would cause noticeable early denials.
const MIN_CAPACITY: u64 = 1_000;

/// The lifetime that a node's slice has by default, in nanoseconds. Shorter slices save fewer messages.
const SLICE_NS: i64 = 250_000_000;

/// A slice ends with its part of a sliding window, which has this many.
const SLIDING_PARTS: i64 = 32;

/// The requests of one limit.
#[derive(Default)]
struct Counts {
    matched: u64,
    /// Those that have a bucket at another leader, and that slices could serve.
    spanning: u64,
}

/// Returns the name of each limit that should enable `slices`, with the reason. `traffic` took `span`, and `leader_of`
/// returns the node that leads a bucket.
///
/// Returns `None` if `is_overdue` returns `true` before the end.
pub fn slice_candidates(
    limits: &Limits,
    (traffic, span): (&Traffic<'_>, Duration),
    leader_of: &dyn Fn(Key) -> Option<u64>,
    is_overdue: &dyn Fn() -> bool,
) -> Option<Vec<(String, ReviewFinding)>> {
    let suited = limits.iter().map(|(_, limit)| limit).filter(|limit| is_suited(limit));
    let mut counts: BTreeMap<_, _> = suited.map(|limit| (limit.name.as_str(), Counts::default())).collect();
    if counts.is_empty() {
        return Some(Vec::new());
    }

    for (request, count) in &traffic.requests {
        if is_overdue() {
            return None;
        }
        let (mut leaders, mut takes_permit) = (Vec::new(), false);
        request.select(limits, |selected| {
            let (limit, bucket) =
                (selected.limit(), limits.bucket(selected, request.prefix, |name| request.label(name)));
            takes_permit |= limit.algorithm.is_of_permits() && !limit.shadow;
            if limit.slices.is_none() && !limit.is_ban {
                leaders.extend(leader_of(bucket.key).map(|leader| (limit.name.clone(), leader)));
            }
        });

        // A request that takes a permit uses no slices.
        let spans = !takes_permit && leaders.iter().any(|(_, leader)| *leader != leaders[0].1);
        for (name, _) in &leaders {
            if let Some(Counts { matched, spanning }) = counts.get_mut(name.as_str()) {
                *matched += count;
                *spanning += if spans { *count } else { 0 };
            }
        }
    }
    Some(counts.into_iter().filter_map(|(name, counts)| Some((name.to_owned(), counts.finding(span)?))).collect())
}

/// Returns whether a limit has one large bucket, and could enable slices that last.
fn is_suited(limit: &Limit) -> bool {
    let refill_ns = limit.algorithm.window_ns();
    let longest_slice_ns = match limit.algorithm {
        Algorithm::TokenBucket(_) => refill_ns / 2,
        Algorithm::SlidingWindow(_) => refill_ns / SLIDING_PARTS,
        Algorithm::FixedWindow(..) => refill_ns,
        Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => 0,
    };
    let sliced = || LimitDocument { slices: Some(SlicesDocument::default()), ..document_from_limit(limit) };

    // A crash loses a node's slices, whatever `max_loss` says.
    let limits_its_loss = limit.max_loss().is_some();
    limit.by.is_empty()
        && limit.algorithm.capacity() >= MIN_CAPACITY
        && longest_slice_ns >= SLICE_NS
        && !is_managed(limit)
        && !limits_its_loss
        && limit_from_document(&sliced()).is_ok()
}

impl Counts {
    fn finding(&self, span: Duration) -> Option<ReviewFinding> {
        let rate = u128::from(self.matched) * 1_000 / span.as_millis().max(1_000);
        (rate >= MIN_RATE && self.spanning > self.matched / 2).then(|| {
            let percent = u128::from(self.spanning) * 100 / u128::from(self.matched);
            let problem = format!("not set, and {percent}% of its {rate} requests a second need more than one leader");
            ReviewFinding { field: "slices".to_owned(), problem }
        })
    }
}
