//! Requests to the bucket of one limit: from its leader, from the cache of denials, or without its quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tollgate_limiter::{
    AcquireOrigin, Algorithm, BucketId, BucketStatus, Limit, Matched, Receipt, Refusal, ShardTime, TenantId, Unit,
};
use tollgate_peers::environment::Event;
use tollgate_peers::shard::reply::Overloaded;
use tollgate_peers::span::{duration, nanos};
use tollgate_shard::{Acquire, Answer, HOLD_NS, HoldId, Outcome, ShardRequest};

use crate::charging::Charges;
use crate::degraded::DegradedMode;
use crate::denial_cache::{DenialCache, RoundTrip};
use crate::limit_result::LimitResult;
use crate::request::{ReserveOptions, Resolved};
use crate::shard_client::ShardClient;
use crate::unreturned::Unreturned;
use crate::verdict::AcquireError;

/// Options of a request for units.
#[derive(Clone, Copy)]
pub struct AcquireOptions {
    pub patience: Duration,
    /// Longest wait for the outcome of holds that a denial would rest on.
    pub hold_wait: Duration,
    /// Other limits are asked, too.
    pub is_part: bool,
    /// The bucket holds what is taken until that is confirmed.
    pub is_held: bool,
    /// The hold may be a lasting one.
    pub may_last: bool,
    /// Version of the limits that the request was matched with.
    pub version: u64,
    pub reserve: Option<ReserveOptions>,
    /// Lifetime of the reservation; `None` where nothing is taken.
    pub ttl_ns: Option<i64>,
    /// A member runs version 0.2.0, which knows neither base keys nor tenants.
    pub has_older_peer: bool,
    pub tenant: Option<TenantId>,
}

impl AcquireOptions {
    /// Options of a request that waits for nothing, by this version of the limits.
    pub fn new(version: u64) -> Self {
        let (patience, hold_wait) = (Duration::ZERO, Duration::ZERO);
        Self {
            patience,
            hold_wait,
            is_part: false,
            is_held: false,
            may_last: false,
            version,
            reserve: None,
            ttl_ns: None,
            has_older_peer: false,
            tenant: None,
        }
    }

    /// Request to the bucket of one limit, by which it holds what is taken under the name `hold`.
    pub fn acquire(&self, matched: &Matched, patience_ns: i64, claim: u128, hold: Option<HoldId>) -> ShardRequest {
        let Matched { bucket, ref limit, cost } = *matched;
        self.acquire_resolved(&Resolved { bucket, limit, cost, base: matched.base_key() }, patience_ns, claim, hold)
    }

    pub(crate) fn acquire_resolved(
        &self,
        resolved: &Resolved<'_>,
        patience_ns: i64,
        claim: u128,
        hold: Option<HoldId>,
    ) -> ShardRequest {
        let Self { hold_wait, is_part, version, ttl_ns, reserve, .. } = *self;
        let usable_ns = reserve.map_or(0, |reserve| nanos(reserve.usable));
        let Resolved { bucket, limit, cost, base } = *resolved;
        let (consistency, hold_wait_ns, inline) = (limit.consistency, nanos(hold_wait), base.map(|_| limit.algorithm));
        let acquire = Acquire {
            bucket,
            cost,
            consistency,
            patience_ns,
            version,
            is_part,
            hold,
            hold_wait_ns,
            ttl_ns,
            claim,
            inline,
            usable_ns,
        };
        let origin = AcquireOrigin { base, tenant: self.tenant };
        if self.may_last && hold.is_some() {
            ShardRequest::AcquirePart(acquire, origin, lasting_units(limit))
        } else if self.has_older_peer || origin == AcquireOrigin::default() {
            ShardRequest::Acquire(acquire)
        } else {
            ShardRequest::AcquireFrom(acquire, origin)
        }
    }

    /// True if it is one part of several that are all asked again when one of them has no leader.
    fn is_asked_once(&self) -> bool {
        self.is_part && self.patience.is_zero()
    }
}

/// The units of a bucket that lasting holds may put at risk: `max_loss`, and by default at least what refills during a hold.
fn lasting_units(limit: &Limit) -> u64 {
    match limit.algorithm {
        Algorithm::TokenBucket(pace) if limit.max_loss.is_none() && limit.unit == Unit::default() => {
            limit.max_loss().max((HOLD_NS / pace.interval_ns()).unsigned_abs().min(pace.burst() / 10))
        }
        _ => limit.max_loss(),
    }
}

/// The instant at which a bucket is asked.
#[derive(Clone, Copy)]
pub struct AskedAt {
    /// Epoch of the cached denials.
    epoch: u64,
    mono_ns: i64,
}

/// A permit that is being asked for. Dropped without a decision, because the deadline has passed or the client has departed, it is given back
/// by its name: a group may have committed it all the same, and it would stay out for its whole lifetime.
///
/// Each attempt has a name, and so a permit, of its own. An answer that comes too late is undone, which must not free the permit in use.
struct Claim<'a> {
    buckets: &'a BucketClient,
    /// `None` where no permit is asked for.
    bucket: Option<BucketId>,
    /// Lower half of the last attempt's name; 0 before the first.
    attempt: AtomicU64,
    is_resolved: bool,
}

impl<'a> Claim<'a> {
    fn of(buckets: &'a BucketClient, matched: &Matched) -> Self {
        let asks_for_permit = matched.cost > 0 && matched.limit.algorithm.is_of_permits();
        Self {
            buckets,
            bucket: asks_for_permit.then_some(matched.bucket),
            attempt: AtomicU64::new(0),
            is_resolved: false,
        }
    }

    /// Begins an attempt and returns its name; 0 where no permit is asked for.
    fn next_attempt(&self) -> u128 {
        if self.bucket.is_none() {
            return 0;
        }
        let attempt = self.buckets.new_hold().number | 1 << 63;
        self.attempt.store(attempt, Ordering::Relaxed);
        self.name(attempt)
    }

    /// The permit that the last attempt may have been given.
    fn unconfirmed(&self) -> Option<Receipt> {
        let (bucket, attempt) = (self.bucket?, self.attempt.load(Ordering::Relaxed));
        (attempt != 0).then(|| Receipt::of_claim(bucket, self.name(attempt)))
    }

    fn name(&self, attempt: u64) -> u128 {
        u128::from(self.buckets.incarnation) << 64 | u128::from(attempt)
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if let Some(permit) = self.unconfirmed().filter(|_| !self.is_resolved) {
            self.buckets.unreturned.add(permit);
        }
    }
}

/// Asks the buckets of single limits.
pub struct BucketClient {
    /// Tells this incarnation of the node from all others.
    pub incarnation: u64,
    pub shards: Arc<ShardClient>,
    pub denials: Arc<DenialCache>,
    pub degraded: Arc<DegradedMode>,
    pub charges: Arc<Charges>,
    pub unreturned: Arc<Unreturned>,
    pub next_hold: AtomicU64,
}

impl BucketClient {
    /// Takes units from the bucket of one limit. Permits and other units go back if the client departs.
    pub async fn acquire_one(&self, matched: Matched, options: AcquireOptions) -> Result<LimitResult, AcquireError> {
        // A limit in shadow tells how it stands even where the cost could never fit.
        let never_fits = matched.limit.shadow && matched.cost > matched.limit.algorithm.capacity();
        let matched = Matched { cost: if never_fits { 0 } else { matched.cost }, ..matched };

        // Whoever admitted units alone asks for more only when those are charged: else both would fit into what is left.
        let decided = if self.charges.charge_first(&matched).await {
            self.decide(&matched, options).await
        } else {
            Ok(Answer::UNAVAILABLE)
        };

        let answer = match decided {
            // A limit in shadow never denies, even if its bucket does not answer.
            Ok(answer) if never_fits => return Ok(LimitResult::of(matched, answer.denied())),
            Ok(answer) if matched.limit.shadow => {
                return Ok(LimitResult::of(matched, answer));
            }
            Err(_) if matched.limit.shadow => {
                return Ok(LimitResult::of(matched, Answer::UNAVAILABLE));
            }
            answer => answer?,
        };

        self.judge(matched, options, answer)
    }

    /// The result of a limit by the answer of its bucket.
    pub fn judge(
        &self,
        matched: Matched,
        options: AcquireOptions,
        answer: Answer,
    ) -> Result<LimitResult, AcquireError> {
        match answer.outcome {
            // All parts are asked again together.
            Outcome::Unavailable if options.is_asked_once() => Ok(LimitResult::of(matched, answer)),
            Outcome::Contended(_) if !options.is_part => Err(AcquireError::Contended),
            Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue => {
                self.degraded.undecided(matched, options.tenant)
            }
            Outcome::Overloaded => Err(Overloaded.into()),
            Outcome::Refused(Refusal::NoRoom) => self.degraded.without_room(matched),
            Outcome::Refused(Refusal::NeverFits { capacity }) => {
                Err(AcquireError::never_fits(&matched.limit, capacity))
            }
            Outcome::Refused(Refusal::UnknownLimit)
            | Outcome::Admitted(..)
            | Outcome::Denied(_)
            | Outcome::Contended(_) => Ok(LimitResult::of(matched, answer)),
        }
    }

    /// Asks the bucket's shard, unless it is known what it would say.
    async fn decide(&self, matched: &Matched, options: AcquireOptions) -> Result<Answer, Overloaded> {
        if let Some(status) = matched.limit.ban().or_else(|| matched.limit.too_much_for_now(matched.cost)) {
            return Ok(Answer::decided(Outcome::Denied(status), ShardTime::MIN));
        }

        let AcquireOptions { patience, hold_wait, .. } = options;

        // Where the shard is led here, which is the hot path, no clock is read for this.
        let may_be_known = matched.cost > 0 && patience.is_zero() && !self.shards.is_led_here(matched.bucket.key);
        let asked_at = may_be_known.then(|| self.asked_now());
        if let Some(denied) = asked_at.and_then(|asked_at| self.recall_denial(matched, asked_at)) {
            return Ok(denied);
        }

        // Each attempt tells the shard how much of the patience is left.
        let until = (!patience.is_zero()).then(|| Instant::now() + patience);
        let mut claim = Claim::of(self, matched);
        let request = || {
            let patience_ns = until.map_or(0, |until| nanos(until.saturating_duration_since(Instant::now())));

            // Of an attempt without an answer the units may be held still, so the next one has a hold of its own.
            let hold = options.is_held.then(|| self.new_hold());
            options.acquire(matched, patience_ns, claim.next_attempt(), hold)
        };

        let nobody = |answer: &Answer| matches!(answer.outcome, Outcome::Unavailable);
        let asked = if options.is_asked_once() {
            let asked = self
                .shards
                .ask_once(self.shards.shard(matched.bucket.key), hold_wait, Some(matched.bucket), &request)
                .await;

            asked.map(|asked| asked.answer)
        } else {
            let (bucket, unconfirmed) = (matched.bucket, || claim.unconfirmed());
            self.shards.ask_patiently(bucket.key, patience, Some(bucket), &request, nobody, unconfirmed).await
        };

        // A permit of which nothing was heard may have been given all the same.
        claim.is_resolved = asked.as_ref().map_or(true, |answer| answer.is_some_and(|answer| answer.is_decision()));
        let answer = asked?.unwrap_or(Answer::UNAVAILABLE);
        if let Some(asked_at) = asked_at {
            self.remember_denial(matched, &answer, asked_at);
        }

        Ok(answer)
    }

    /// The present instant, as the cache of denials needs it.
    pub fn asked_now(&self) -> AskedAt {
        AskedAt { epoch: self.denials.epoch(), mono_ns: self.shards.environment.clock.mono_ns() }
    }

    /// The denial that a bucket led by another node would repeat; `None` where it has to be asked.
    pub fn recall_denial(&self, matched: &Matched, asked_at: AskedAt) -> Option<Answer> {
        if self.shards.is_led_here(matched.bucket.key) || !self.shards.lease.is_valid(asked_at.mono_ns) {
            return None;
        }
        let status = self.denials.recall(matched.bucket, matched.cost, asked_at.mono_ns)?;
        self.shards.environment.events.on(Event::DenialRecalled { shard: self.shards.shard(matched.bucket.key) });
        Some(Answer::decided(Outcome::Denied(status), ShardTime::MIN))
    }

    /// Keeps an answer of another node that it would repeat for a while.
    pub fn remember_denial(&self, matched: &Matched, answer: &Answer, asked_at: AskedAt) {
        let may_hold = matched.cost > 0 && !answer.degraded && !matched.limit.algorithm.is_of_permits();
        if may_hold
            && !self.shards.is_led_here(matched.bucket.key)
            && let Some((denied, status)) = self.worth_remembering(matched, &answer.outcome)
        {
            let heard_mono_ns = self.shards.environment.clock.mono_ns();
            let asked = RoundTrip { asked_mono_ns: asked_at.mono_ns, heard_mono_ns };
            self.denials.remember(asked_at.epoch, matched.bucket, denied, status, asked);
        }
    }

    /// Units denied and status of a bucket of another node, if this node has use for them: a denial, which it repeats; or, if it keeps no
    /// replica that would know, what is left.
    fn worth_remembering(&self, matched: &Matched, outcome: &Outcome) -> Option<(u64, BucketStatus)> {
        match outcome {
            Outcome::Denied(status) => Some((matched.cost, *status)),
            Outcome::Admitted(status, _) => {
                // A replica that is kept here knows as much.
                let is_kept_here = || self.degraded.open.load().contains_key(&self.shards.shard(matched.bucket.key));
                (status.remaining < status.limit && !is_kept_here()).then_some((0, *status))
            }
            Outcome::Contended(_)
            | Outcome::Refused(_)
            | Outcome::Unavailable
            | Outcome::Unknown
            | Outcome::Overdue
            | Outcome::Overloaded => None,
        }
    }

    /// A new identity for what a bucket holds, or for a permit.
    pub fn new_hold(&self) -> HoldId {
        HoldId { incarnation: self.incarnation, number: self.next_hold.fetch_add(1, Ordering::Relaxed) }
    }

    /// Longest wait of a request for the outcome of holds where it holds nothing itself. The shard answers within the deadline then, after
    /// which it would count as unreachable, or within the patience of the request. No hold for another node is open longer than [`HOLD_NS`].
    pub fn hold_wait(&self, patience: Duration) -> Duration {
        patience.min(duration(HOLD_NS)).max(self.shards.deadline / 2)
    }
}
