//! Decides requests on the thread that has read them, if this node leads all their shards and they need not wait.
//!
//! The shards of a run of requests are locked together. A request with several limits checks all and then charges all, so it
//! needs no holds. Any other request is deferred: nothing is taken for it here, and the router sends it to the bucket actors.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use smallvec::SmallVec;
use tollgate_bucket_actor::{Deciding, ShardSlot};
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, BucketStatus, Decision, DecisionMode, Key, Limit, Limits, MAX_SHARDS,
};
use tollgate_peers::span::nanos;

use crate::locality::Locality;
use crate::plan::Plan;
use crate::request::{Request, Resolved, rank, ttl_ns};
use crate::reservation::Part;
use crate::verdict::{LimitVerdict, Verdict, VerdictView};

/// Bounds on the requests and buckets that are decided under the same locks.
const MAX_RUN_REQUESTS: usize = 128;
const MAX_RUN_BUCKETS: usize = 2_048;

/// A request is deferred if it has more limits than this, or than its share of [`MAX_RUN_BUCKETS`].
const MAX_LIMITS: usize = 64;

/// Number of limits that a single request can match without allocating.
const USUAL_LIMITS: usize = 4;

/// The requests of a list, and the verdicts of those that were decided directly.
pub struct Decisions<'a> {
    limits: &'a Limits,
    requests: &'a [Request<'a>],
    entries: SmallVec<[Entry; 1]>,
    /// The buckets of all entries, and in the same order their verdicts.
    buckets: SmallVec<[Resolved<'a>; USUAL_LIMITS]>,
    verdicts: SmallVec<[LimitVerdict<&'a Arc<Limit>>; USUAL_LIMITS]>,
    deferred_keys: KeyFilter,
    /// The acquired parts, if a single request needs them for a reservation.
    parts: Option<Vec<Part>>,
}

/// A request that was not decided directly.
#[derive(Clone, Copy)]
pub struct Deferred<'a> {
    pub request: &'a Request<'a>,
    pub(crate) limits: &'a Limits,
    /// Its buckets in the order of its verdict, if they alone decide it. Otherwise empty.
    pub(crate) buckets: &'a [Resolved<'a>],
}

impl Deferred<'_> {
    /// The number of limits that it matches.
    pub fn limit_count(&self) -> usize {
        let mut count = self.buckets.len();
        if count == 0 {
            self.request.resolve(self.limits, |_| count += 1);
        }
        count
    }
}

struct Entry {
    buckets: Range<usize>,
    state: EntryState,
}

#[derive(Clone, Copy, PartialEq)]
enum EntryState {
    Open,
    Deferred,
    Decided { allowed: bool },
}

/// The shards that are ready for decisions.
struct Shards<'a> {
    deciding: SmallVec<[Deciding<'a>; USUAL_LIMITS]>,
    /// Each shard's index in `deciding`; out of range if the shard is not ready.
    places: [u8; MAX_SHARDS as usize],
}

impl<'a> Shards<'a> {
    fn get(&mut self, shard: u32) -> Option<&mut Deciding<'a>> {
        self.deciding.get_mut(usize::from(self.places[shard as usize]))
    }
}

impl<'a> Decisions<'a> {
    /// Creates a list in which no request is decided yet.
    #[inline]
    pub fn new(limits: &'a Limits, requests: &'a [Request<'a>]) -> Self {
        Self {
            limits,
            requests,
            entries: SmallVec::with_capacity(requests.len()),
            buckets: SmallVec::with_capacity(requests.len()),
            verdicts: SmallVec::with_capacity(requests.len()),
            deferred_keys: KeyFilter::default(),
            parts: None,
        }
    }

    /// Each request with its verdict; `None` if it is deferred.
    pub fn iter(&self) -> impl Iterator<Item = (&'a Request<'a>, Option<VerdictView<'_>>)> {
        self.requests.iter().enumerate().map(|(place, request)| (request, self.verdict(place)))
    }

    /// The deferred requests, in their order.
    pub fn deferred(&self) -> impl Iterator<Item = Deferred<'_>> {
        self.requests.iter().enumerate().filter_map(|(place, request)| {
            let buckets = match self.entries.get(place) {
                Some(Entry { state: EntryState::Decided { .. }, .. }) => return None,
                Some(entry) => &self.buckets[entry.buckets.clone()],
                None => &[],
            };
            Some(Deferred { request, limits: self.limits, buckets })
        })
    }

    #[inline]
    fn verdict(&self, place: usize) -> Option<VerdictView<'_>> {
        let Entry { buckets, state: EntryState::Decided { allowed } } = self.entries.get(place)? else { return None };
        Some(VerdictView { allowed: *allowed, degraded: false, limits: &self.verdicts[buckets.clone()] })
    }

    /// Creates a list of one request, and records the parts needed to settle it.
    pub(crate) fn with_parts(limits: &'a Limits, request: &'a Request<'a>) -> Self {
        Self { parts: Some(Vec::new()), ..Self::new(limits, std::slice::from_ref(request)) }
    }

    /// The verdict of [`Decisions::with_parts`].
    pub(crate) fn take_verdict(&mut self) -> Option<Verdict> {
        let (parts, ttl_ns) =
            (self.parts.take()?, ttl_ns(self.buckets.iter().map(|bucket| &**bucket.limit), self.requests[0].reserve));
        Some(Verdict { ttl_ns, parts, ..self.verdict(0)?.to_verdict() })
    }

    /// Resolves and decides the next run of requests. Returns whether another run follows.
    ///
    /// `valid_time` is called under the locks with the version of the limits. It returns the monotonic time, unless the node
    /// may not decide by that version.
    pub(crate) fn decide_run(
        &mut self,
        slots: &[Arc<ShardSlot>],
        locality: &Locality,
        valid_time: &dyn Fn(u64) -> Option<i64>,
    ) -> bool {
        // Limits that cannot be indexed are scanned for every request, so use shorter runs if there are many limits.
        let length = if self.limits.len() > 1_000 { 8 } else { MAX_RUN_REQUESTS };
        let run = self.entries.len()..self.requests.len().min(self.entries.len() + length);
        let (mut needed, mut plan, requests) = (ShardSet::default(), Plan::new(self.limits), self.requests);
        for place in run.clone() {
            let first = self.buckets.len();
            plan.resolve(&requests[place..run.end], |bucket| self.buckets.push(bucket));
            self.add_entry(&requests[place], first, slots, locality, &mut needed);
        }
        if self.entries[run.clone()].iter().all(|entry| entry.state == EntryState::Deferred) {
            return run.end < requests.len();
        }

        // After a panic the shards restart, and the requests that are still open are deferred.
        let decide = AssertUnwindSafe(|| self.decide_locked(run.clone(), needed, slots, valid_time));
        matches!(catch_unwind(decide), Ok(Some(()))) && run.end < self.requests.len()
    }

    /// Opens or defers a request whose buckets start at `first`, and notes the shards that it needs.
    fn add_entry(
        &mut self,
        request: &'a Request<'a>,
        first: usize,
        slots: &[Arc<ShardSlot>],
        locality: &Locality,
        needed: &mut ShardSet,
    ) {
        let own = &mut self.buckets[first..];
        let shard_of = |resolved: &Resolved<'_>| resolved.bucket.key.shard(slots.len() as u32);

        let fits = own.len() <= MAX_LIMITS && own.len() * self.requests.len().min(MAX_RUN_REQUESTS) <= MAX_RUN_BUCKETS;
        let is_simple = fits && (request.reserve.is_none() || self.parts.is_some()) && own.iter().all(is_plain);
        if !is_simple {
            self.defer(first..self.buckets.len());
            self.buckets.truncate(first);
            return self.entries.push(Entry { buckets: first..first, state: EntryState::Deferred });
        }

        if !request.inline.is_empty() {
            own.sort_unstable_by_key(|resolved| rank(resolved.limit, resolved.bucket.key));
        }
        let status = BucketStatus { limit: 0, remaining: 0, retry_after_ns: 0, reset_after_ns: 0 };
        for resolved in &*own {
            self.verdicts.push(LimitVerdict {
                limit: resolved.limit,
                allowed: false,
                status,
                is_undecided: false,
                shard: shard_of(resolved),
            });
        }

        let (buckets, mut state) = (first..self.buckets.len(), EntryState::Open);
        let verdicts = &self.verdicts[first..];
        let tries_slices =
            locality.spans_regions() && verdicts.iter().any(|verdict| locality.takes_slices(verdict.limit));
        if !tries_slices && verdicts.iter().all(|verdict| slots[verdict.shard as usize].is_open()) {
            verdicts.iter().for_each(|verdict| needed.insert(verdict.shard));
        } else {
            self.defer(buckets.clone());
            state = EntryState::Deferred;
        }
        self.entries.push(Entry { buckets, state });
    }

    /// Keeps other requests of the list from overtaking a deferred one at these buckets.
    fn defer(&mut self, buckets: Range<usize>) {
        if self.requests.len() > 1 {
            self.buckets[buckets].iter().for_each(|resolved| self.deferred_keys.insert(resolved.bucket.key));
        }
    }

    fn decide_locked(
        &mut self,
        run: Range<usize>,
        needed: ShardSet,
        slots: &[Arc<ShardSlot>],
        valid_time: &dyn Fn(u64) -> Option<i64>,
    ) -> Option<()> {
        let mut locked = SmallVec::<[_; USUAL_LIMITS]>::new();
        for shard in needed {
            if let Some(lock) = slots[shard].try_lock() {
                locked.push((shard, lock));
            }
        }

        let version = self.limits.version();
        let mono_ns = valid_time(version)?;
        let mut shards = Shards { deciding: SmallVec::with_capacity(locked.len()), places: [u8::MAX; _] };
        for (shard, lock) in &mut locked {
            if let Some(deciding) = lock.begin(mono_ns, version) {
                shards.places[*shard] = shards.deciding.len() as u8;
                shards.deciding.push(deciding);
            }
        }

        // Buckets are scattered in memory, so prefetch all of them before the first decision. Even a single bucket can
        // span several tables.
        let first_bucket = self.entries[run.start].buckets.start;
        for (resolved, verdict) in self.buckets[first_bucket..].iter().zip(&self.verdicts[first_bucket..]) {
            shards.get(verdict.shard).inspect(|shard| shard.fetch(resolved.bucket));
        }
        for place in run {
            if self.entries[place].state == EntryState::Open {
                match self.decide(place, &mut shards) {
                    Some(allowed) => self.entries[place].state = EntryState::Decided { allowed },
                    None => self.defer(self.entries[place].buckets.clone()),
                }
            }
        }
        drop(shards);
        locked.into_iter().for_each(|(_, lock)| lock.finish());
        Some(())
    }

    /// Charges all limits of a request or none, and returns whether it is allowed. `None` defers the request.
    fn decide(&mut self, place: usize, shards: &mut Shards<'_>) -> Option<bool> {
        let (request, range) = (&self.requests[place], self.entries[place].buckets.clone());
        let (buckets, verdicts) = (&self.buckets[range.clone()], &mut self.verdicts[range]);
        if buckets.iter().any(|resolved| self.deferred_keys.may_contain(resolved.bucket.key)) {
            return None;
        }
        if buckets.len() > 1 && !shards.get(verdicts[0].shard)?.may_check(buckets.len()) {
            return None;
        }

        // A keyed request cannot be settled, so its limits need not outlive their buckets.
        let needs_ttl = self.parts.is_some() || !request.inline.is_empty();
        let ttl_ns = if needs_ttl { ttl_ns(buckets.iter().map(|bucket| &**bucket.limit), request.reserve) } else { 0 };
        let mut decide_one = |mode, resolved: &Resolved<'_>, verdict: &mut LimitVerdict<_>| {
            let shard = shards.get(verdict.shard)?;
            if self.parts.is_none()
                && let Some(status) = shard.admit_warm(mode, resolved.bucket, resolved.cost)
            {
                (verdict.allowed, verdict.status) = (true, status);
                return Some(true);
            }
            let origin = AcquireOrigin { base: resolved.base, tenant: request.tenant };
            (verdict.allowed, verdict.status) = match &shard.decide(mode, &input(request, resolved, ttl_ns), origin) {
                Decision::Admitted(status, receipt) => {
                    if let Some(parts) = self.parts.as_mut().filter(|_| receipt.units > 0) {
                        parts.push(Part::new(*receipt, resolved.limit, receipt.taken(), ttl_ns));
                    }
                    (true, *status)
                }
                Decision::Denied(status) => (false, *status),
                Decision::Wait(_) | Decision::Refused(_) => return None,
            };
            Some(verdict.allowed || resolved.limit.shadow)
        };

        // The last limit needs no separate check: if the others have capacity, its decision is final.
        let (mut allowed, last) = (true, buckets.len().saturating_sub(1));
        for (index, (resolved, verdict)) in buckets.iter().zip(&mut *verdicts).enumerate() {
            let mode = if allowed && index == last { DecisionMode::Immediate } else { DecisionMode::Check };
            allowed &= decide_one(mode, resolved, verdict)?;
        }
        if !allowed {
            return request.patience.is_zero().then_some(false);
        }
        for (resolved, verdict) in buckets[..last].iter().zip(verdicts).filter(|(_, verdict)| verdict.allowed) {
            let charged = decide_one(DecisionMode::Checked, resolved, verdict);
            assert!(charged == Some(true), "a bucket has changed under its lock");
        }
        Some(true)
    }
}

/// Returns whether the bucket alone decides for its limit.
fn is_plain(Resolved { bucket, limit, cost, .. }: &Resolved<'_>) -> bool {
    !limit.is_ban
        && !limit.is_shared
        && !limit.algorithm.is_of_permits()
        && *cost <= limit.algorithm.capacity()
        && bucket.key != Key::UNPLACED
}

fn input(request: &Request<'_>, resolved: &Resolved<'_>, ttl_ns: i64) -> AcquireInput {
    AcquireInput {
        bucket: resolved.bucket,
        cost: resolved.cost,
        consistency: resolved.limit.consistency,
        ahead: 0,
        permit: None,
        ttl_ns: Some(ttl_ns),
        claim: 0,
        inline: resolved.base.map(|_| resolved.limit.algorithm),
        usable_ns: request.reserve.map_or(0, |reserve| nanos(reserve.usable)),
    }
}

/// A set of shards, which iterates in ascending order.
#[derive(Clone, Default)]
struct ShardSet([u64; MAX_SHARDS as usize / 64]);

impl ShardSet {
    fn insert(&mut self, shard: u32) {
        self.0[shard as usize / 64] |= 1 << (shard % 64);
    }
}

impl Iterator for ShardSet {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let (index, word) = self.0.iter_mut().enumerate().find(|(_, word)| **word != 0)?;
        let bit = word.trailing_zeros() as usize;
        *word &= *word - 1;
        Some(index * 64 + bit)
    }
}

/// A set of keys with false positives. It takes memory only when it is used.
#[derive(Default)]
struct KeyFilter(Vec<bool>);

impl KeyFilter {
    const SIZE: usize = 8_192;

    fn insert(&mut self, key: Key) {
        self.0.resize(Self::SIZE, false);
        self.0[key.bits() as usize % Self::SIZE] = true;
    }

    fn may_contain(&self, key: Key) -> bool {
        self.0.get(key.bits() as usize % Self::SIZE) == Some(&true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_locked_once_each_and_in_ascending_order() {
        let mut set = ShardSet::default();
        [130, 0, 64, 63, 130, 5].into_iter().for_each(|shard| set.insert(shard));
        assert_eq!(set.take(9).collect::<Vec<_>>(), [0, 5, 63, 64, 130]);
    }
}
