//! Decides requests on the thread that has read them, if this node leads all their shards and they need not queue.
//!
//! The shards of a run of requests are locked together. A request with several limits checks all and then charges all, so it
//! needs no holds. If it exceeds a grant, its verdict waits for the commit. Any other request is deferred: nothing is taken
//! for it here, and the router sends it to the leaders of its shards.
//!
//! # Invariants
//!
//! - Shards are locked in ascending order. The lease and the version of the limits are checked under the locks.
//! - No request overtakes a deferred request of its list at one of that request's buckets.
//! - An admission that exceeds a grant has no verdict until all its commits succeed. If one fails, the request is
//!   deferred.

mod commits;
mod locked_shards;
mod sets;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use smallvec::SmallVec;
use tokio::sync::oneshot;
use tollgate_bucket_actor::ShardSlot;
use tollgate_limiter::{BucketStatus, Key, Limit, Limits, ShardId};
use tollgate_shard::ShardResponse;

use self::locked_shards::LockedShards;
use self::sets::{KeyFilter, ShardSet};
use crate::locality::Locality;
use crate::request::{Request, Resolved, sort_key, ttl_ns};
use crate::reservation::Part;
use crate::verdict::{LimitVerdict, Verdict, VerdictView};

/// A run is decided under the same locks. It ends once it has this many requests or buckets.
const MAX_RUN_REQUESTS: usize = 128;
const MAX_RUN_BUCKETS: usize = 512;

/// The limits that each request of a long list may match without reserving memory.
const UNRESERVED_LIMITS: usize = 16;

/// A request is deferred if it has more limits than this.
const MAX_LIMITS: usize = 64;

/// Number of limits that a single request can match without allocating.
const USUAL_LIMITS: usize = 4;

type BucketVerdict<'a> = LimitVerdict<&'a Arc<Limit>>;

/// Reserves memory for this many buckets, not counting the first of each request, and returns whether it is available.
/// It is called only for long lists with many limits.
pub type ReserveMemory<'a> = dyn FnMut(usize) -> bool + Send + 'a;

/// The requests of a list, and the verdicts of those that were decided directly.
pub struct Decisions<'a> {
    limits: &'a Limits,
    requests: &'a [Request<'a>],
    entries: SmallVec<Entry, 1>,
    /// The number of entries with a verdict.
    decided: usize,
    /// The buckets of all entries, and in the same order their verdicts.
    buckets: SmallVec<Resolved<'a>, USUAL_LIMITS>,
    verdicts: SmallVec<BucketVerdict<'a>, USUAL_LIMITS>,
    /// Keeps other requests of the list from overtaking a deferred one at its buckets.
    deferred_keys: KeyFilter,
    /// The acquired units of the requests that need them, and of those that wait for a commit.
    parts: Vec<Part>,
    /// True for a single request whose verdict includes its parts. It can be a reservation or take permits.
    needs_parts: bool,
    /// The awaited commits, each with its shard.
    commits: SmallVec<(ShardId, oneshot::Receiver<ShardResponse>), 2>,
    /// The shards whose commits have timed out.
    overdue: ShardSet,
}

/// A request that was not decided directly.
#[derive(Clone, Copy)]
pub struct Deferred<'a> {
    pub request: &'a Request<'a>,
    /// Whether [`ReserveMemory`] has already reserved its memory.
    pub has_memory: bool,
    pub(crate) limits: &'a Limits,
    /// Its buckets in the order of its verdict, if they alone decide it. Otherwise empty.
    pub(crate) buckets: &'a [Resolved<'a>],
    /// The shards whose commits have timed out, if the request has waited for one of them.
    pub(crate) overdue: Option<&'a ShardSet>,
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
    parts: Range<usize>,
    state: EntryState,
}

#[derive(Clone, Copy, PartialEq)]
enum EntryState {
    Open,
    Deferred,
    /// Admitted, unless a commit fails.
    AwaitingCommit,
    /// Deferred after a failed commit.
    Failed,
    Decided {
        allowed: bool,
    },
}

impl Entry {
    #[inline]
    fn verdict<'a>(&self, verdicts: &'a [BucketVerdict<'a>]) -> Option<VerdictView<'a>> {
        let EntryState::Decided { allowed } = self.state else { return None };
        Some(VerdictView { allowed, degraded: false, limits: &verdicts[self.buckets.clone()] })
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
            decided: 0,
            buckets: SmallVec::with_capacity(requests.len()),
            verdicts: SmallVec::with_capacity(requests.len()),
            deferred_keys: KeyFilter::for_list(requests.len()),
            parts: Vec::new(),
            needs_parts: false,
            commits: SmallVec::new(),
            overdue: ShardSet::default(),
        }
    }

    /// Each request with its verdict; `None` if it is deferred.
    pub fn iter(&self) -> impl Iterator<Item = (&'a Request<'a>, Option<VerdictView<'_>>)> {
        let (mut entries, verdicts) = (self.entries.iter(), &*self.verdicts);
        self.requests.iter().map(move |request| (request, entries.next().and_then(|entry| entry.verdict(verdicts))))
    }

    /// The deferred requests, in their order.
    pub fn deferred(&self) -> impl Iterator<Item = Deferred<'_>> {
        let mut entries = self.entries.iter();
        let deferred = self.requests.iter().filter_map(move |request| {
            let (buckets, has_failed) = match entries.next() {
                Some(Entry { state: EntryState::Decided { .. }, .. }) => return None,
                Some(entry) => (&self.buckets[entry.buckets.clone()], entry.state == EntryState::Failed),
                None => (&[][..], false),
            };
            let has_memory = must_reserve_memory(self.requests.len(), buckets.len());
            Some(Deferred {
                request,
                has_memory,
                limits: self.limits,
                buckets,
                overdue: has_failed.then_some(&self.overdue),
            })
        });
        deferred.take(self.requests.len() - self.decided)
    }

    /// Creates a list of one request, and records the parts needed to settle it.
    pub(crate) fn with_parts(limits: &'a Limits, request: &'a Request<'a>) -> Self {
        Self { needs_parts: true, ..Self::new(limits, std::slice::from_ref(request)) }
    }

    /// The verdict of [`Decisions::with_parts`].
    pub(crate) fn take_verdict(&mut self) -> Option<Verdict> {
        let mut parts = std::mem::take(&mut self.parts);

        // The last bucket was charged first.
        if parts.first().zip(self.buckets.last()).is_some_and(|(part, last)| part.receipt.bucket.key == last.bucket.key)
        {
            parts.rotate_left(1);
        }
        let ttl_ns = ttl_ns(self.buckets.iter().map(|bucket| &**bucket.limit), self.requests[0].reserve);
        Some(Verdict { ttl_ns, parts, ..self.entries.first()?.verdict(&self.verdicts)?.to_verdict() })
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
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> bool {
        let run = self.resolve_run(reserve_memory);
        let has_next = run.end < self.requests.len();
        let mut needed = self.add_verdicts(slots.len() as u32);
        if locality.spans_regions() || !needed.clone().all(|shard| slots[shard].is_open()) {
            needed = self.defer_indirect(run.clone(), slots, locality);
        }
        if self.entries[run.clone()].iter().all(|entry| entry.state == EntryState::Deferred) {
            return has_next;
        }

        // After a panic the shards restart, and the requests that are still open are deferred.
        let decide = AssertUnwindSafe(|| self.decide_locked(run, needed, slots, valid_time));
        let decided = catch_unwind(decide);
        if decided.is_err() {
            self.fail_uncommitted();
        }
        matches!(decided, Ok(Some(()))) && has_next
    }

    /// Adds the entries and buckets of the next run, and returns the range of its requests.
    #[inline]
    fn resolve_run(&mut self, reserve_memory: &mut ReserveMemory<'_>) -> Range<usize> {
        // Limits that cannot be indexed are scanned for every request, so use shorter runs if there are many limits.
        let length = if self.limits.len() > 1_000 { 8 } else { MAX_RUN_REQUESTS };
        let (start, requests) = (self.entries.len(), self.requests);
        let (end, max_buckets) = (requests.len().min(start + length), self.buckets.len() + MAX_RUN_BUCKETS);

        while self.entries.len() < end && self.buckets.len() < max_buckets {
            let entry = self.resolve(&requests[self.entries.len()], reserve_memory);
            self.entries.push(entry);
        }
        start..self.entries.len()
    }

    /// Returns an open entry for a request and adds its buckets, or defers it.
    #[inline]
    fn resolve(&mut self, request: &'a Request<'a>, reserve_memory: &mut ReserveMemory<'_>) -> Entry {
        let first = self.buckets.len();
        request.resolve(self.limits, |bucket| self.buckets.push(bucket));
        let request_buckets = &mut self.buckets[first..];

        let is_settled_later =
            || request.reserve.is_some() || request_buckets.iter().any(|one| one.limit.algorithm.is_of_permits());
        let is_simple = request_buckets.len() <= MAX_LIMITS
            && request_buckets.iter().all(is_plain)
            && (self.needs_parts || !is_settled_later());
        if !is_simple
            || must_reserve_memory(self.requests.len(), request_buckets.len())
                && !reserve_memory(request_buckets.len() - 1)
        {
            self.deferred_keys.insert_all(request_buckets);
            self.buckets.truncate(first);
            return Entry { buckets: first..first, parts: 0..0, state: EntryState::Deferred };
        }

        if !request.inline.is_empty() {
            request_buckets.sort_unstable_by_key(|resolved| sort_key(resolved.limit, resolved.bucket.key));
        }
        Entry { buckets: first..self.buckets.len(), parts: 0..0, state: EntryState::Open }
    }

    /// Adds a blank verdict for each new bucket, and returns their shards.
    #[inline]
    fn add_verdicts(&mut self, shard_count: u32) -> ShardSet {
        let mut shards = ShardSet::default();
        let status = BucketStatus { limit: 0, remaining: 0, retry_after_ns: 0, reset_after_ns: 0 };
        self.verdicts.extend(self.buckets[self.verdicts.len()..].iter().map(|resolved| {
            let shard = resolved.bucket.key.shard(shard_count);
            shards.insert(shard);
            LimitVerdict { limit: resolved.limit, allowed: false, status, is_undecided: false, shard }
        }));
        shards
    }

    /// Defers the requests that need a slice or a shard that is not open here. Returns the shards of the others.
    fn defer_indirect(&mut self, run: Range<usize>, slots: &[Arc<ShardSlot>], locality: &Locality) -> ShardSet {
        let mut needed = ShardSet::default();
        let is_direct = |verdict: &BucketVerdict<'_>| {
            !locality.always_takes_slices(verdict.limit) && slots[verdict.shard as usize].is_open()
        };
        for entry in &mut self.entries[run] {
            let verdicts = &self.verdicts[entry.buckets.clone()];
            if verdicts.iter().all(is_direct) {
                verdicts.iter().for_each(|verdict| needed.insert(verdict.shard));
            } else {
                self.deferred_keys.insert_all(&self.buckets[entry.buckets.clone()]);
                entry.state = EntryState::Deferred;
            }
        }
        needed
    }

    fn decide_locked(
        &mut self,
        run: Range<usize>,
        needed: ShardSet,
        slots: &[Arc<ShardSlot>],
        valid_time: &dyn Fn(u64) -> Option<i64>,
    ) -> Option<()> {
        let mut locked = SmallVec::<_, USUAL_LIMITS>::new();
        for shard in needed {
            if let Some(lock) = slots[shard].try_lock() {
                locked.push((shard, lock));
            }
        }

        let version = self.limits.version();
        let mono_ns = valid_time(version)?;
        let mut shards = LockedShards::with_capacity(locked.len());
        for (shard, lock) in &mut locked {
            if let Some(deciding) = lock.begin(mono_ns, version) {
                shards.insert(*shard, deciding);
            }
        }
        self.decide_open(run, &mut shards);
        drop(shards);
        self.commits.extend(locked.into_iter().filter_map(|(shard, lock)| Some((shard as ShardId, lock.finish()?))));
        Some(())
    }

    /// Decides or defers each open request of a run.
    fn decide_open(&mut self, run: Range<usize>, shards: &mut LockedShards<'_>) {
        let (entries, buckets, verdicts) = (&mut self.entries[run.clone()], &*self.buckets, &mut *self.verdicts);
        for (entry, request) in entries.iter_mut().zip(&self.requests[run]) {
            if entry.state != EntryState::Open {
                continue;
            }
            let (request_buckets, verdicts) = (&buckets[entry.buckets.clone()], &mut verdicts[entry.buckets.clone()]);
            let first_part = self.parts.len();
            if !self.deferred_keys.may_contain_any(request_buckets)
                && let Some(state) =
                    shards.decide(request, request_buckets, verdicts, (&mut self.parts, self.needs_parts))
            {
                (entry.state, entry.parts) = (state, first_part..self.parts.len());
                self.decided += usize::from(state != EntryState::AwaitingCommit);
            } else {
                self.deferred_keys.insert_all(request_buckets);
            }
        }
    }
}

/// Returns whether a request with this many limits must reserve memory, in a list of this many requests.
fn must_reserve_memory(requests: usize, limits: usize) -> bool {
    limits * requests.min(MAX_RUN_REQUESTS) > UNRESERVED_LIMITS * MAX_RUN_REQUESTS
}

/// Returns whether the bucket alone decides for its limit.
fn is_plain(Resolved { bucket, limit, cost, .. }: &Resolved<'_>) -> bool {
    !limit.is_ban && !limit.is_shared && limit.decides(*cost) && bucket.key != Key::UNPLACED
}
