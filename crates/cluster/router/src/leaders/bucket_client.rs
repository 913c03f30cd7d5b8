//! Acquires units from a single bucket, through its shard leader, a slice, the denial cache or degraded mode.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tollgate_limiter::{BucketStatus, Matched, Planted, Refusal, ShardTime};
use tollgate_peers::environment::Event;
use tollgate_peers::shard::reply::Overloaded;
use tollgate_peers::span::{duration, nanos};
use tollgate_shard::{BucketResult, HOLD_NS, HoldId, Outcome, Ticket};

use crate::denial_cache::{Demand, DenialCache, RoundTrip};
use crate::leaders::acquire_options::{AcquireOptions, Arrival, Take};
use crate::leaders::limit_result::LimitResult;
use crate::leaders::permit_claim::PermitClaim;
use crate::leaders::shard_client::ShardClient;
use crate::outage::charges::Charges;
use crate::outage::degraded::DegradedMode;
use crate::refunds::release_queue::ReleaseQueue;
use crate::slices::table::NodeSlices;
use crate::verdict::AcquireError;

/// The instant at which a bucket request is sent.
#[derive(Clone, Copy)]
pub struct SendStamp {
    /// Epoch of the cached denials.
    epoch: u64,
    mono_ns: i64,
}

/// Sends requests to individual buckets.
pub struct BucketClient {
    /// Unique id of this node's current process.
    pub incarnation: u64,
    pub shards: Arc<ShardClient>,
    pub denials: Arc<DenialCache>,
    pub slices: Arc<NodeSlices>,
    pub degraded: Arc<DegradedMode>,
    pub charges: Arc<Charges>,
    pub release_queue: Arc<ReleaseQueue>,
    pub next_hold: AtomicU64,
    pub next_ticket: AtomicU64,
}

impl BucketClient {
    /// Acquires units from one limit's bucket. Permits and other units are refunded if the client disconnects.
    pub async fn acquire_one(&self, matched: Matched, options: AcquireOptions) -> Result<LimitResult, AcquireError> {
        if let Some(drawn) = self.draw(&matched, &options) {
            return Ok(drawn);
        }

        // A shadow limit reports its status even if the cost exceeds its capacity.
        let never_fits = matched.limit.shadow && !matched.limit.decides(matched.cost);
        let matched = Matched { cost: if never_fits { 0 } else { matched.cost }, ..matched };

        // Charge local fallback usage first, or the leader would admit the same remaining units again.
        let decided = if self.charges.charge_before_use(&matched).await {
            self.decide(&matched, options).await
        } else {
            Ok(BucketResult::UNAVAILABLE)
        };

        let response = decided.unwrap_or(BucketResult::OVERLOADED);
        self.limit_result(matched, options, if never_fits { response.denied() } else { response }).await
    }

    /// Admits a request from this node's slices, if it holds enough units of the bucket.
    #[inline]
    pub(crate) fn draw(&self, matched: &Matched, options: &AcquireOptions) -> Option<LimitResult> {
        if options.may_use_slices && matched.limit.slices.is_some() { self.draw_sliced(matched, options) } else { None }
    }

    fn draw_sliced(&self, matched: &Matched, options: &AcquireOptions) -> Option<LimitResult> {
        if matched.cost == 0 || matched.limit.is_ban {
            return None;
        }

        // A lease is given for the latest limits, so their version is read after it.
        let now_ns = self.shards.environment.clock.mono_ns();
        if !self.shards.lease.is_valid(now_ns) || self.degraded.limits.load().version() != options.version {
            return None;
        }
        let (drawn, status) = self.slices.draw(matched, options.tenant, now_ns)?;
        let response = BucketResult::decided(Outcome::Admitted(status, None), ShardTime::MIN);
        Some(LimitResult { drawn: Some(drawn), ..LimitResult::new(matched.clone(), response) })
    }

    /// Returns the units of a request that was not admitted to this node's slices.
    pub(crate) fn put_back(&self, result: &LimitResult) {
        result.drawn.iter().for_each(|drawn| self.slices.put_back(result.matched.bucket, drawn));
    }

    /// Converts a bucket's response into the limit's result.
    pub async fn limit_result(
        &self,
        matched: Matched,
        options: AcquireOptions,
        response: BucketResult,
    ) -> Result<LimitResult, AcquireError> {
        match response.outcome {
            // A shadow limit never denies a request, even if its shard does not respond.
            _ if matched.limit.shadow => Ok(LimitResult::new(matched, response)),
            Outcome::Unavailable if options.caller_retries => Ok(LimitResult::new(matched, response)),
            Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue => {
                Box::pin(self.degraded.decide_after_timeout(matched, options.tenant)).await
            }
            Outcome::Overloaded => Err(Overloaded.into()),
            Outcome::Refused(Refusal::WrongType) => Err(AcquireError::WrongType),
            Outcome::Refused(Refusal::NoRoom) => self.degraded.decide_at_capacity(matched),
            Outcome::Refused(Refusal::NeverFits { capacity }) => {
                Err(AcquireError::never_fits(&matched.limit, capacity))
            }
            Outcome::Refused(Refusal::UnknownLimit)
            | Outcome::Admitted(..)
            | Outcome::Denied(_)
            | Outcome::Contended(_) => Ok(LimitResult::new(matched, response)),
        }
    }

    /// Sends the request to the bucket's shard, unless it is already known to be denied.
    async fn decide(&self, matched: &Matched, options: AcquireOptions) -> Result<BucketResult, Overloaded> {
        if let Some(status) = matched.limit.ban().or_else(|| matched.limit.too_much_for_now(matched.cost)) {
            return Ok(BucketResult::decided(Outcome::Denied(status), ShardTime::MIN));
        }

        let max_wait = options.max_wait;

        // Avoid reading the clock on the hot path, where this node leads the shard.
        let may_be_cached = matched.cost > 0 && max_wait.is_zero() && !self.shards.is_led_here(matched.bucket.key);
        let stamp = may_be_cached.then(|| self.send_stamp());
        if let Some(denied) = stamp.and_then(|stamp| self.cached_denial(matched, stamp)) {
            return Ok(denied);
        }

        // Each attempt carries the remainder of the maximum wait.
        let until = (!max_wait.is_zero()).then(|| Instant::now() + max_wait);
        let mut claim = PermitClaim::new(self, matched);
        let request = || {
            let max_wait_ns = until.map_or(0, |until| nanos(until.saturating_duration_since(Instant::now())));

            // An attempt without a response may still hold units, so each attempt gets a new hold id.
            let hold = (options.take == Take::Hold).then(|| self.new_hold_id());
            options.acquire(matched, max_wait_ns, claim.next_attempt(), hold)
        };

        let should_retry = |response: &BucketResult| {
            matches!(response.outcome, Outcome::Unavailable)
                || Planted::TimedOutAcquireRetried.is_made() && matches!(response.outcome, Outcome::Unknown)
        };
        let result = if options.caller_retries {
            let shard = self.shards.shard(matched.bucket.key);
            self.shards.call_once(shard, max_wait, Some(matched.bucket), &request).await.map(|call| call.response)
        } else {
            let (bucket, unconfirmed) = (matched.bucket, || claim.unconfirmed());
            self.shards.call_queued(bucket.key, max_wait, Some(bucket), &request, should_retry, unconfirmed).await
        };

        // Without a decision, the shard may still have issued the permit.
        if result.as_ref().map_or(true, |response| response.is_some_and(|response| response.is_decision())) {
            claim.resolve();
        }
        let response = result?.unwrap_or(BucketResult::UNAVAILABLE);
        if let Some(stamp) = stamp {
            self.cache_denial(matched, &response, stamp);
        }

        Ok(response)
    }

    /// Returns whether requests may be decided directly or forwarded whole. They may not while the usage of
    /// an outage must be charged first.
    pub(crate) fn allows_fast_paths(&self) -> bool {
        !self.charges.is_any_owed()
    }

    /// Returns the current time and denial cache epoch.
    pub fn send_stamp(&self) -> SendStamp {
        SendStamp { epoch: self.denials.epoch(), mono_ns: self.shards.environment.clock.mono_ns() }
    }

    /// Returns whether the request would be denied without a call to its shard.
    pub(crate) fn is_known_to_deny(&self, matched: &Matched) -> bool {
        let is_cached = || self.denials.get(matched.bucket, matched, self.send_stamp().mono_ns).is_some();
        matched.limit.is_ban || matched.cost > 0 && !self.shards.is_led_here(matched.bucket.key) && is_cached()
    }

    /// Returns the cached denial of a remote bucket, or `None` if the request must go to the leader.
    pub fn cached_denial(&self, matched: &Matched, stamp: SendStamp) -> Option<BucketResult> {
        if self.shards.is_led_here(matched.bucket.key) || !self.shards.lease.is_valid(stamp.mono_ns) {
            return None;
        }
        let status = self.denials.get(matched.bucket, matched, stamp.mono_ns)?;
        self.shards.environment.events.on(Event::DenialRecalled { shard: self.shards.shard(matched.bucket.key) });
        Some(BucketResult::decided(Outcome::Denied(status), ShardTime::MIN))
    }

    /// Caches a remote leader's response if it stays valid for some time.
    pub fn cache_denial(&self, matched: &Matched, response: &BucketResult, stamp: SendStamp) {
        let may_cache = matched.cost > 0 && !response.degraded && !matched.limit.algorithm.is_of_permits();
        if may_cache
            && let Some((denied, status)) = self.cacheable_status(matched, &response.outcome)
            && !self.shards.is_led_here(matched.bucket.key)
        {
            let received_mono_ns = self.shards.environment.clock.mono_ns();
            let round_trip = RoundTrip { sent_mono_ns: stamp.mono_ns, received_mono_ns };
            self.denials.insert(
                stamp.epoch,
                matched.bucket,
                Demand { cost: denied, ..matched.into() },
                status,
                round_trip,
            );
        }
    }

    /// Returns the denied cost and status to cache for a remote bucket. The status after an
    /// admission is cached only if this node hosts no replica of the shard.
    fn cacheable_status(&self, matched: &Matched, outcome: &Outcome) -> Option<(u64, BucketStatus)> {
        match outcome {
            // A budget's refunds are large and frequent, and its callers size their next request by `remaining`.
            Outcome::Denied(status) if matched.limit.is_budget() => Some((0, *status)),
            // A counter's denial reports the exact count, which a smaller cost or a higher bound can change.
            Outcome::Denied(status) if matched.limit.algorithm.is_counter() => Some((0, *status)),
            // A denial after a block has ended must reach the leader, which starts the next one.
            Outcome::Denied(status) if matched.limit.lockout.is_some() => Some((0, *status)),
            Outcome::Denied(status) => Some((matched.cost, *status)),
            Outcome::Admitted(status, _) => {
                // A local replica already knows the remaining units.
                let is_hosted_here = || self.degraded.remainders.is_hosted(self.shards.shard(matched.bucket.key));
                (status.remaining < status.limit && !is_hosted_here()).then_some((0, *status))
            }
            Outcome::Contended(_)
            | Outcome::Refused(_)
            | Outcome::Unavailable
            | Outcome::Unknown
            | Outcome::Overdue
            | Outcome::Overloaded => None,
        }
    }

    /// Returns a new id for a hold or a permit claim.
    pub fn new_hold_id(&self) -> HoldId {
        HoldId { incarnation: self.incarnation, number: self.next_hold.fetch_add(1, Ordering::Relaxed) }
    }

    /// Returns the arrival of a request that begins to wait now.
    pub(crate) fn new_arrival(&self) -> Arrival {
        let number = self.next_ticket.fetch_add(1, Ordering::Relaxed);
        Arrival { ticket: Ticket { incarnation: self.incarnation, number }, at: Instant::now() }
    }

    /// Maximum time that a request waits for other requests' holds, which may themselves wait for a slow commit. It lets
    /// the shard respond before the request times out. No hold stays open much longer than [`HOLD_NS`].
    pub fn hold_wait(&self, max_wait: Duration) -> Duration {
        max_wait.min(duration(HOLD_NS)).max(self.shards.peers.timeouts().commit_timeout() * 3 / 5)
    }
}
