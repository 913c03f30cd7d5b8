//! Decides a request with several limits in stages, if one of its buckets is a [bottleneck](crate::bottlenecks).
//!
//! An ordinary attempt holds units at all buckets. Under a flood, most of those holds would be refunded, and the few at
//! the bottleneck would keep its denials from being final. So the request first probes its buckets, which takes nothing
//! and yields most denials. If none denies, it holds the other buckets, and then charges the bottleneck without a hold.

use std::time::Duration;

use tokio::time::Instant;
use tollgate_limiter::Planted;
use tollgate_peers::peers::wire::Feature;
use tollgate_shard::{Answer, Outcome};

use super::Batch;
use crate::all_or_none::AllOrNone;
use crate::bucket_client::AcquireOptions;
use crate::limit_result::{LimitResult, rests_on_holds};
use crate::request::Resolved;
use crate::verdict::AcquireError;

/// After this many contended attempts, a request takes its buckets in their global order, which guarantees progress.
const MAX_ATTEMPTS: u8 = 4;

/// The progress of a staged request.
#[derive(Clone, Copy)]
pub(super) struct Staged {
    stage: Stage,
    /// An index in the request's buckets.
    bottleneck: usize,
    attempts: u8,
}

/// The responses that a staged request waits for.
#[derive(Clone, Copy)]
enum Stage {
    /// Probes of all buckets.
    Probing,
    /// Holds at all buckets except the bottleneck.
    Holding,
    /// The decision of the bottleneck.
    Charging,
}

impl Batch<'_> {
    /// Returns the first stage of a request, or `None` if it takes an ordinary attempt.
    pub(super) fn first_stage(&self, place: usize) -> Option<Staged> {
        let buckets @ [_, _, ..] = self.requests[place].buckets else { return None };
        let bottlenecks = &self.services.bottlenecks;

        // The largest bucket is usually shared by the most requests.
        let is_bottleneck =
            |each: &Resolved<'_>| each.cost > 0 && bottlenecks.contains(each.bucket.key, self.asked_at.mono_ns);
        let candidates = buckets.iter().enumerate().filter(|(_, each)| is_bottleneck(each));
        let (bottleneck, _) = candidates.max_by_key(|(_, each)| each.limit.algorithm.capacity())?;
        self.may_stage().then_some(Staged { stage: Stage::Probing, bottleneck, attempts: 1 })
    }

    fn may_stage(&self) -> bool {
        // Between regions, the further round trips cost more than they save.
        let AllOrNone { shards, degraded, .. } = &**self.services;
        let is_near = !degraded.locality.spans_regions() && shards.peers.timeouts().round_trip().is_zero();
        is_near && self.census.all_support(Feature::Probes)
    }

    pub(super) fn note_bottlenecks(&self, place: usize) {
        let results @ [_, _, ..] = self.results_of(place) else { return };
        for LimitResult { matched, answer, .. } in results.iter().filter(|result| result.matched.cost > 0) {
            if let Outcome::Denied(status) | Outcome::Contended(status) = answer.outcome
                && self.may_stage()
            {
                self.services.bottlenecks.insert(matched.bucket.key, status.retry_after_ns, self.asked_at.mono_ns);
            }
        }
    }

    /// Sends the bucket requests of one stage.
    pub(super) fn send_stage(&mut self, place: usize, staged: Staged, until: Instant) {
        let buckets = self.requests[place].buckets;
        let may_last = self.census.all_support(Feature::LastingHolds);
        let mut options = AcquireOptions { may_last, ..self.options(place) };
        match staged.stage {
            Stage::Probing => {
                // The request holds nothing, so it can wait for the holds that a denial depends on.
                options.is_probe = true;
                options.hold_wait = self.services.buckets.hold_wait(Duration::ZERO);
                for (index, bucket) in buckets.iter().enumerate() {
                    self.ask(place, index, bucket, &options, until);
                }
            }
            Stage::Holding => {
                options.is_held = true;
                for (index, bucket) in buckets.iter().enumerate().filter(|(index, _)| *index != staged.bottleneck) {
                    self.ask(place, index, bucket, &options, until);
                }
            }
            Stage::Charging => {
                // A denied request still reports every limit, and the confirmation of an expiring hold can fail.
                let results = self.results_of(place);
                options.is_held = results.iter().filter(|result| result.is_secured()).count() < results.len() - 1;
                options.may_last &= !results.iter().any(LimitResult::denies);
                self.ask(place, staged.bottleneck, &buckets[staged.bottleneck], &options, until);
            }
        }
    }

    /// Continues a request whose stage has all its responses.
    pub(super) fn end_stage(&mut self, place: usize, staged: Staged) {
        let results = self.results_of(place);
        let decided = results.iter().filter(|result| result.answer.is_decision()).count();
        match staged.stage {
            Stage::Probing if decided == results.len() && results.iter().any(LimitResult::denies) => {
                self.conclude(place)
            }
            Stage::Probing if Planted::ProbeAdmits.is_made() => self.conclude(place),
            Stage::Probing => self.acquire_after_probes(place, staged),
            Stage::Holding if decided == results.len() - 1 && !rests_on_holds(results) => {
                self.send_later(place, Some(Staged { stage: Stage::Charging, ..staged }));
            }
            // The probes wait until the other requests' holds have ended.
            _ if rests_on_holds(results) && staged.attempts < MAX_ATTEMPTS && Instant::now() < self.until => {
                self.discard_results(place);
                self.send_later(place, Some(Staged { stage: Stage::Probing, attempts: staged.attempts + 1, ..staged }));
            }
            Stage::Holding | Stage::Charging => self.conclude(place),
        }
    }

    fn acquire_after_probes(&mut self, place: usize, staged: Staged) {
        let results = self.results_of(place);
        let is_overdue = |result: &LimitResult| {
            matches!(result.answer.outcome, Outcome::Unknown | Outcome::Overdue)
                && !self.services.degraded.is_absent(&result.matched)
        };
        if results.iter().any(is_overdue) {
            self.verdicts[place] = Err(AcquireError::Overdue);
            return;
        }

        // An ordinary attempt handles all other failures.
        let may_pass = results.iter().all(|result| matches!(result.answer.outcome, Outcome::Admitted(..)));
        self.discard_results(place);
        self.send_later(place, may_pass.then_some(Staged { stage: Stage::Holding, ..staged }));
    }

    /// Refunds a request's units, and resets its results so that they can neither admit it nor be refunded again.
    fn discard_results(&mut self, place: usize) {
        self.refund(self.results_of(place));
        let results = &mut self.results[self.entries[place].results.clone()];
        results.iter_mut().for_each(|result| result.set_answer(&Answer::UNAVAILABLE));
    }

    /// Sends a further round trip, unless the conditions of a batch have ended. The buckets without a result are then
    /// retried separately.
    fn send_later(&mut self, place: usize, staged: Option<Staged>) {
        let AllOrNone { shards, buckets, .. } = &**self.services;
        if shards.has_lease() && buckets.is_calm(self.census) {
            // All stages together take at most two deadlines, like an attempt and its retries.
            self.send_round(place, staged, Instant::now().min(self.until) + shards.deadline());
        } else {
            self.conclude(place);
        }
    }
}
