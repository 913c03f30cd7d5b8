//! The entry point of the acquire path: matches a request to its limits and chooses how to decide it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_bucket_actor::ShardSlot;
use tollgate_limiter::{
    BucketStatus, Costs, Key, LimitName, Limits, Matched, OnUnavailable, Planted, Receipt, Region, ShardId, Unit,
};
use tollgate_peers::census::Census;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::OpenGroups;
use tollgate_peers::lease::Lease;
use tollgate_peers::peers::client::Peers;
use tollgate_peers::peers::outbox::Outboxes;
use tollgate_peers::peers::routes::Routes;
use tollgate_peers::quorum_watch::QuorumWatch;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_raft::NodeId;
use tollgate_shard::{ShardRequest, Unavailable};

use crate::all_or_none::AllOrNone;
use crate::batch::Batch;
use crate::bottlenecks::Bottlenecks;
use crate::bucket_client::{AcquireOptions, BucketClient};
use crate::charging::Charges;
use crate::credits::{self, Credited};
use crate::degraded::DegradedMode;
use crate::denial_cache::DenialCache;
use crate::direct::{Decisions, Deferred, ReserveBuckets};
use crate::limit_result::{LimitResult, verdict};
use crate::local_fallback::LocalFallback;
use crate::local_fallback::journal::Journal;
use crate::locality::Locality;
use crate::node_slices::NodeSlices;
use crate::prefetching::Prefetching;
use crate::recovery::Recovery;
use crate::refunds::Refunds;
use crate::rematching::LimitChanges;
use crate::renewer::{RenewError, Renewer};
use crate::request::{Request, ReserveOptions, ttl_ns};
use crate::reservation::{Part, Reservation, UnitsSpent};
use crate::reservation_shares::ReservationShares;
use crate::settler::{SettleReservationError, Settled, Settler, Unrefunded};
use crate::shard_client::ShardClient;
use crate::time_slice::{TimeSlice, join_in_turns};
use crate::token::MAX_MATCHED;
use crate::unreturned::Unreturned;
use crate::verdict::{AcquireError, Verdict, VerdictView};

/// Timeout of a reset. It exceeds the time for which a deposed leader may still spend its grants.
const RESET_DEADLINE: Duration = Duration::from_secs(3);

/// Maximum attempts to charge external usage against a bucket's remaining units.
const TAKE_AWAY_ATTEMPTS: u32 = 10;

/// A batch ends at about this many buckets, because it is sent without yielding.
const MAX_BATCH_BUCKETS: usize = 1_024;

/// Age up to which a permit needs no renewal before its response. It is no more than a network adds.
const FRESH_PERMIT: Duration = Duration::from_millis(20);

/// Dependencies of the router.
pub struct RouterArgs {
    pub me: NodeId,
    /// Unique id of this node's current process.
    pub incarnation: u64,
    pub limits: Arc<ArcSwap<Limits>>,
    pub limit_changes: Arc<LimitChanges>,
    /// One inbox per shard. Only those of shards that this node leads are served.
    pub inboxes: Arc<[Arc<Inbox>]>,
    pub slots: Arc<[Arc<ShardSlot>]>,
    pub routes: Arc<Routes>,
    pub quorums: Arc<QuorumWatch>,
    /// Replicas hosted on this node.
    pub open: OpenGroups,
    pub peers: Arc<Peers>,
    pub outboxes: Arc<Outboxes>,
    pub lease: Arc<Lease>,
    pub census: Arc<Census>,
    pub denials: Arc<DenialCache>,
    pub locality: Arc<Locality>,
    pub slices: Arc<NodeSlices>,
    pub local_fallback: LocalFallback,
    pub journal: Journal,
    pub max_memory: u64,
    pub unreturned: Arc<Unreturned>,
    /// Number of nodes that share a limit whose shard is unreachable.
    pub nodes: Arc<AtomicU64>,
    pub environment: Environment,
}

/// Routes each request to the shards of its matching limits.
pub struct Router {
    limits: Arc<ArcSwap<Limits>>,
    limit_changes: Arc<LimitChanges>,
    denials: Arc<DenialCache>,
    shards: Arc<ShardClient>,
    refunds: Arc<Refunds>,
    settler: Arc<Settler>,
    degraded: Arc<DegradedMode>,
    charges: Arc<Charges>,
    buckets: Arc<BucketClient>,
    all_or_none: Arc<AllOrNone>,
    renewer: Renewer,
    reservation_shares: Mutex<ReservationShares>,
    census: Arc<Census>,
    /// Set at shutdown, to reject requests that would queue.
    stopping: watch::Sender<bool>,
}

impl Router {
    pub fn new(args: RouterArgs) -> Self {
        let RouterArgs { limits, denials, unreturned, open, nodes, census, .. } = args;

        // Build the components in dependency order.
        let shards = Arc::new(ShardClient {
            me: args.me,
            inboxes: args.inboxes,
            slots: args.slots,
            routes: args.routes,
            peers: args.peers,
            outboxes: args.outboxes,
            lease: args.lease,
            environment: args.environment,
        });

        let refunds = Arc::new(Refunds { shards: Arc::clone(&shards), unreturned: Arc::clone(&unreturned) });
        let settler = Arc::new(Settler::new(Arc::clone(&shards), Arc::clone(&limits)));
        let degraded = Arc::new(DegradedMode {
            shards: Arc::clone(&shards),
            limits: Arc::clone(&limits),
            quorums: args.quorums,
            open,
            denials: Arc::clone(&denials),
            nodes,
            locality: args.locality,
            local: args.local_fallback,
            journal: args.journal,
        });

        let charges = Arc::new(Charges {
            shards: Arc::clone(&shards),
            degraded: Arc::clone(&degraded),
            settler: Arc::clone(&settler),
            recovery: Recovery::new(Arc::clone(&degraded), Arc::clone(&census)),
        });

        let buckets = Arc::new(BucketClient {
            incarnation: args.incarnation,
            slices: args.slices,
            shards: Arc::clone(&shards),
            denials: Arc::clone(&denials),
            degraded: Arc::clone(&degraded),
            charges: Arc::clone(&charges),
            unreturned,
            next_hold: AtomicU64::new(0),
        });

        let all_or_none = Arc::new(AllOrNone {
            bottlenecks: Bottlenecks::default(),
            shards: Arc::clone(&shards),
            buckets: Arc::clone(&buckets),
            degraded: Arc::clone(&degraded),
            refunds: Arc::clone(&refunds),
        });

        let renewer = Renewer { shards: Arc::clone(&shards), census: Arc::clone(&census) };
        let stopping = watch::Sender::new(false);
        Self {
            limits,
            limit_changes: args.limit_changes,
            denials,
            shards,

            refunds,
            settler,
            degraded,
            charges,
            buckets,
            all_or_none,
            census,
            renewer,
            stopping,
            reservation_shares: Mutex::new(ReservationShares::new(args.max_memory)),
        }
    }

    /// The limits that requests are matched with.
    pub fn limits(&self) -> Arc<Limits> {
        self.limits.load_full()
    }

    /// The component that sends refunds.
    pub fn refunds(&self) -> &Arc<Refunds> {
        &self.refunds
    }

    /// Charges that the node owes.
    pub fn charges(&self) -> &Arc<Charges> {
        &self.charges
    }

    /// Starts maintaining this node's slices of global limits.
    pub fn start_prefetching(&self) -> Prefetching {
        Prefetching::start(Arc::clone(&self.buckets), Arc::clone(&self.refunds))
    }

    /// The slices that this node holds.
    pub fn slices(&self) -> &NodeSlices {
        &self.buckets.slices
    }

    /// This node's region, or `None` until it is committed.
    pub fn region(&self) -> Option<&Region> {
        self.degraded.locality.region()
    }

    /// Returns whether the shard's leader is in another region.
    pub fn is_distant(&self, shard: ShardId) -> bool {
        self.shards.routes.leader(shard).is_some_and(|leader| self.degraded.locality.is_distant(leader))
    }

    /// Decides an immediate request that a node in `region` has received. `None` stands for this node.
    pub fn acquire_in<'a>(
        &'a self,
        region: Option<&'a Region>,
        request: &'a Request<'_>,
    ) -> BoxFuture<'a, Result<Verdict, AcquireError>> {
        if region.is_none() || region == self.region() {
            return self.acquire(request);
        }
        Box::pin(self.decide_request(request, region))
    }

    /// Decides a request.
    ///
    /// The future is boxed: it is compiled once, and the futures that await it stay small and cheap to move.
    pub fn acquire<'a>(&'a self, request: &'a Request<'_>) -> BoxFuture<'a, Result<Verdict, AcquireError>> {
        Box::pin(async move {
            // A caller that never has to wait must not keep its thread forever.
            tokio::task::coop::consume_budget().await;
            let limits = self.limits();
            let mut decisions = Decisions::with_parts(&limits, request);
            if request.reserve.is_none() || self.census.may_reserve() {
                self.decide_run(&mut decisions, &mut |_| false);
            }
            let deferred = decisions.deferred().next();
            let verdict = match deferred {
                None => decisions.take_verdict().map(Ok),
                Some(deferred) if self.may_batch(&[deferred]) => self.batch(&[deferred]).verdicts().await.pop(),
                Some(_) => return self.route(request).await,
            };
            Ok(self.completed(request, verdict.expect("each request has a verdict")?).await)
        })
    }

    /// Decides as many requests as possible on this thread. It never waits, but yields during a long list.
    pub async fn decide_directly(&self, decisions: &mut Decisions<'_>, reserve: &mut ReserveBuckets<'_>) {
        let mut slice = TimeSlice::default();
        while self.decide_run(decisions, reserve) {
            slice.yield_if_used_up().await;
        }
    }

    fn decide_run(&self, decisions: &mut Decisions<'_>, reserve: &mut ReserveBuckets<'_>) -> bool {
        let valid_time = |version| self.valid_time(version);
        self.buckets.is_calm(&self.census)
            && decisions.decide_run(&self.shards.slots, &self.degraded.locality, &valid_time, reserve)
    }

    /// The monotonic time, if the node may decide by this version of the limits.
    fn valid_time(&self, version: u64) -> Option<i64> {
        // A lease is given for the latest limits, so their version is read after it.
        let mono_ns = self.shards.environment.clock.mono_ns();
        (self.shards.lease.is_valid(mono_ns) && self.limits.load().version() == version).then_some(mono_ns)
    }

    /// Decides requests that are independent of each other. The results are in their order.
    pub async fn acquire_many(&self, requests: &[Request<'_>]) -> Vec<Result<Verdict, AcquireError>> {
        let limits = self.limits();
        let mut decisions = Decisions::new(&limits, requests);
        self.decide_directly(&mut decisions, &mut |_| false).await;
        let deferred: Vec<_> = decisions.deferred().collect();
        let mut routed = self.route_many(&deferred).await.into_iter();
        decisions
            .iter()
            .filter_map(|(_, verdict)| verdict.map(VerdictView::to_verdict).map(Ok).or_else(|| routed.next()))
            .collect()
    }

    /// Sends a request to the bucket actors of its limits, on this node or others.
    fn route<'a>(&'a self, request: &'a Request<'_>) -> BoxFuture<'a, Result<Verdict, AcquireError>> {
        Box::pin(async move {
            if request.patience.is_zero() {
                return self.decide_request(request, None).await;
            }
            let mut stopping = self.stopping.subscribe();
            tokio::select! {
                biased;
                verdict = Box::pin(self.decide_request(request, None)) => verdict,
                _ = stopping.wait_for(|stopping| *stopping) => Err(AcquireError::Stopping),
            }
        })
    }

    /// Decides deferred requests, and returns the results in order. Requests with one limit also keep their order at its
    /// bucket.
    pub fn route_many<'a>(&'a self, requests: &'a [Deferred<'_>]) -> BoxFuture<'a, Vec<Result<Verdict, AcquireError>>> {
        Box::pin(async move {
            if requests.len() == 1 && self.may_batch(requests) {
                self.batch(requests).verdicts().await
            } else {
                self.route_in_runs(requests).await
            }
        })
    }

    /// Sends consecutive immediate requests as one batch, and each other request by itself.
    fn route_in_runs<'a>(&'a self, requests: &'a [Deferred<'_>]) -> BoxFuture<'a, Vec<Result<Verdict, AcquireError>>> {
        let mut buckets = 0;
        let is_current = requests.first().is_some_and(|first| self.valid_time(first.limits.version()).is_some());
        let runs = requests.chunk_by(|last, next| {
            let joins = is_current && Batch::takes(last) && Batch::takes(next) && buckets < MAX_BATCH_BUCKETS;
            buckets = if joins { buckets + next.buckets.len() } else { 0 };
            joins
        });
        let runs: Vec<_> = runs.map(|run| self.route_run(run)).collect();
        Box::pin(async {
            let started = Instant::now();
            let mut verdicts: Vec<_> = join_in_turns(runs).await.into_iter().flatten().collect();
            self.refresh_permits(requests, verdicts.iter_mut().collect(), started.elapsed()).await;
            verdicts
        })
    }

    /// Renews the permits of a list that has `waited` for one of its requests, because their lifetimes must count from
    /// the response. A request whose permit has expired meanwhile is refunded and decided again.
    pub async fn refresh_permits(
        &self,
        requests: &[Deferred<'_>],
        verdicts: Vec<&mut Result<Verdict, AcquireError>>,
        waited: Duration,
    ) {
        let may_wait = requests.len() > 1 && requests.iter().any(|deferred| !deferred.request.patience.is_zero());
        if !may_wait || waited < FRESH_PERMIT || Planted::PermitAgesInList.is_made() {
            return;
        }
        let refreshes =
            requests.iter().zip(verdicts).map(|(deferred, verdict)| self.refresh(deferred.request, verdict));
        join_all(refreshes.collect::<Vec<_>>()).await;
    }

    async fn refresh(&self, request: &Request<'_>, decided: &mut Result<Verdict, AcquireError>) {
        let Some(verdict) = decided.as_ref().ok().filter(|verdict| verdict.permit_ttl().is_some()) else { return };
        if self.renew(&verdict.reservation(0, request.costs)).await.is_err() {
            self.all_or_none.refund_verdict(verdict).await;
            *decided = self.acquire(&Request { patience: Duration::ZERO, ..*request }).await;
        }
    }

    async fn route_run(&self, run: &[Deferred<'_>]) -> Vec<Result<Verdict, AcquireError>> {
        if self.may_batch(run) {
            return self.batch(run).verdicts().await;
        }
        // No time slices here: during a pause the next run would begin, and overtake the rest of this one.
        join_all(run.iter().map(|deferred| self.route(deferred.request)).collect::<Vec<_>>()).await
    }

    /// Returns whether a run can go out as a batch now. Its first request stands for all.
    fn may_batch(&self, run: &[Deferred<'_>]) -> bool {
        Batch::takes(&run[0])
            && self.buckets.is_calm(&self.census)
            && self.valid_time(run[0].limits.version()).is_some()
    }

    fn batch<'a>(&'a self, run: &'a [Deferred<'a>]) -> Batch<'a> {
        Batch::send(&self.all_or_none, &self.census, run)
    }

    /// Rejects all queued requests, and later requests that may queue, because the node is stopping.
    pub fn shed_waiting(&self) {
        self.stopping.send_replace(true);
    }

    async fn decide_request(&self, request: &Request<'_>, foreign: Option<&Region>) -> Result<Verdict, AcquireError> {
        let mut decided = if request.patience.is_zero() {
            self.decide_matched(request, foreign).await
        } else {
            let attempt =
                |patience| async move { self.decide_matched(&Request { patience, ..*request }, foreign).await };
            self.limit_changes.follow(&self.limits, request, attempt).await
        };
        self.degraded.persist(std::slice::from_mut(&mut decided)).await;
        Ok(self.completed(request, decided?).await)
    }

    /// Makes a reservation settleable, and counts it against its tenant's share.
    async fn completed(&self, request: &Request<'_>, mut verdict: Verdict) -> Verdict {
        debug_assert!(verdict.allowed || verdict.parts.is_empty(), "a denied request has taken units");
        if request.reserve.is_some() && verdict.allowed && verdict.parts.is_empty() {
            verdict.parts.push(Box::pin(self.part_of_nothing(verdict.ttl_ns)).await);
        }
        let is_settled_later = || request.reserve.is_some() || verdict.permit_ttl().is_some();
        if let Some(tenant) =
            request.tenant.filter(|_| !self.census.may_reserve() && verdict.allowed && is_settled_later())
        {
            let expires_ns = self.shards.environment.clock.mono_ns().saturating_add(verdict.ttl_ns);
            self.reservation_shares.lock().add(tenant, verdict.parts.len() as u64, expires_ns);
        }
        verdict
    }

    /// Returns whether there is memory to settle a reservation with this many limits.
    fn may_reserve(&self, request: &Request<'_>, limits: usize) -> bool {
        let clock = &self.shards.environment.clock;
        let has_share = |tenant| self.reservation_shares.lock().has_room(tenant, limits as u64, clock.mono_ns());
        self.census.may_reserve() || request.tenant.is_some_and(has_share)
    }

    /// Decides a request against its matching limits. `foreign` is its region, unless that is this node's.
    async fn decide_matched(&self, request: &Request<'_>, foreign: Option<&Region>) -> Result<Verdict, AcquireError> {
        let has_lease = self.shards.await_lease().await;
        let limits = self.limits.load();
        let mut matched = request.matching(&limits);
        let version = limits.version();
        drop(limits);

        if let Some(region) = foreign {
            use_region(region, request, &mut matched);
        }
        matched.retain(|matched| !matched.limit.shadow || check_placed(matched).is_ok());
        matched.iter().try_for_each(check_placed)?;

        let has_older_peer = self.census.has_older_peer();
        if has_older_peer {
            use_base_key(request, &mut matched);
        }

        let reserve = request.reserve;
        if matched.len() > MAX_MATCHED {
            return Err(AcquireError::TooManyMatches(matched.len()));
        }
        check_capacity(&matched)?;
        let takes_permit =
            |matched: &Matched| matched.cost > 0 && matched.limit.algorithm.is_of_permits() && !matched.limit.shadow;
        let is_settled_later = reserve.is_some() || matched.iter().any(takes_permit);
        if is_settled_later && !self.may_reserve(request, matched.len()) {
            return Err(AcquireError::NoRoom);
        }

        // Without a lease, this node's limits may be stale.
        if !has_lease && !self.degraded.quorums.is_meta_absent() {
            return Err(AcquireError::Overdue);
        }

        if !has_lease {
            let alone = self.degraded.decide_all(matched, request.tenant)?;
            return Ok(Verdict { degraded: true, ..self.verdict(&alone, reserve) });
        }

        debug_assert!(
            matched
                .iter()
                .enumerate()
                .all(|(index, one)| matched[..index].iter().all(|other| other.bucket != one.bucket)),
            "a request matches one bucket twice"
        );
        let ttl_ns = Some(ttl_ns(matched.iter().map(|matched| &*matched.limit), reserve));
        let (may_draw, tenant) = (!is_settled_later && foreign.is_none(), request.tenant);
        let options =
            AcquireOptions { reserve, ttl_ns, has_older_peer, may_draw, tenant, ..AcquireOptions::new(version) };
        match matched.pop() {
            None => Ok(self.verdict(&[], reserve)),
            Some(only) if matched.is_empty() => {
                // A shadow limit never makes a request wait.
                let patience = Some(request.patience).filter(|_| !only.limit.shadow);
                let hold_wait = patience.map_or(Duration::ZERO, |patience| self.buckets.hold_wait(patience));
                let options = AcquireOptions { patience: patience.unwrap_or_default(), hold_wait, ..options };
                Ok(self.verdict(&[self.buckets.acquire_one(only, options).await?], reserve))
            }
            Some(last) => {
                matched.push(last);
                let until = Instant::now() + request.patience;
                let options = AcquireOptions { is_part: true, keeps_order: !request.keyed.is_empty(), ..options };
                self.all_or_none.decide(matched, options, until).await
            }
        }
    }

    /// Creates an empty part, so that a reservation without units is settled only once. Its bucket belongs to no limit
    /// and lies in a random shard.
    async fn part_of_nothing(&self, ttl_ns: i64) -> Part {
        let receipt = Receipt::of_nothing(Key::from_bits(self.shards.environment.entropy.bits()));
        let at = self.shards.shard_time(receipt.bucket.key).await;
        Part { receipt, unit: Unit::default(), expires: at.map(|at| at.plus(ttl_ns)), inline: None }
    }

    fn verdict(&self, results: &[LimitResult], reserve: Option<ReserveOptions>) -> Verdict {
        verdict(results, reserve, |key| self.shards.shard(key))
    }

    /// Settles a reservation, once.
    pub fn settle<'a>(
        &'a self,
        reservation: &'a Reservation,
        spent: &'a [UnitsSpent],
    ) -> BoxFuture<'a, Result<Vec<Settled>, SettleReservationError>> {
        Box::pin(async move { self.settler.settle(reservation, spent, &self.renewer).await })
    }

    /// Settles a reservation that has never left this node. Only its holder can settle it, so the parts whose cost was
    /// reserved exactly need no commit. Without permits, success means that every refund has committed, except for
    /// the parts returned.
    pub async fn settle_own(
        &self,
        reservation: &Reservation,
        actuals: Costs<'_>,
    ) -> Result<Vec<Unrefunded>, SettleReservationError> {
        let (spent, mut changed) = (reservation.spent(actuals), reservation.clone());
        changed.parts.retain(|part| part.receipt.is_of_permit() || part.unused(actuals) != Some(0));
        if changed.permits().next().is_some() {
            self.settle(&changed, &spent).await?;
        } else if !changed.parts.is_empty() {
            return Box::pin(self.settler.settle_completely(&changed, &spent)).await;
        }
        Ok(Vec::new())
    }

    /// Settles the parts of a reservation that need no commit, and removes them: those whose cost was reserved exactly,
    /// and refunds that this node can apply immediately. Nothing records these refunds, so the reservation must not be
    /// settled from a copy. Pass the rest to [`Router::settle_own`].
    pub fn refund_own(&self, reservation: &mut Reservation, actuals: Costs<'_>) {
        // A permit needs a commit in any case, and the other parts extend the time in which it can be released.
        if reservation.permits().next().is_some() {
            return;
        }
        reservation.parts.retain(|part| {
            let slot = &self.shards.slots[self.shards.shard(part.receipt.bucket.key) as usize];
            !part.unused(actuals).is_some_and(|unused| unused == 0 || slot.refund(&part.receipt, unused))
        });
    }

    /// Renews the permits of a reservation.
    pub fn renew<'a>(&'a self, reservation: &'a Reservation) -> BoxFuture<'a, Result<Duration, RenewError>> {
        Box::pin(self.renewer.renew(reservation))
    }

    /// The node that leads the shard of this key, as far as is known.
    pub fn leader_of(&self, key: Key) -> Option<NodeId> {
        self.shards.leader(self.shards.shard(key))
    }

    /// Charges a bucket for units admitted outside Tollgate, up to its remaining units.
    pub fn charge(&self, matched: Matched, units: u64) -> BoxFuture<'_, Result<(), AcquireError>> {
        Box::pin(async move { self.take_away(matched, |status| units.min(status.remaining)).await })
    }

    /// Charges a bucket until its usage reaches `missing`. Does nothing if the usage is already that high.
    pub fn charge_up_to(&self, matched: Matched, missing: u64) -> BoxFuture<'_, Result<(), AcquireError>> {
        Box::pin(async move {
            let more = |status: &BucketStatus| missing.saturating_sub(status.limit.saturating_sub(status.remaining));
            self.take_away(matched, |status| more(status).min(status.remaining)).await
        })
    }

    async fn take_away(&self, matched: Matched, units: impl Fn(&BucketStatus) -> u64) -> Result<(), AcquireError> {
        // An acquire is all-or-nothing, so retry if concurrent requests take units after the peek.
        for _attempt in 0..TAKE_AWAY_ATTEMPTS {
            let status = self.peek(Matched { cost: 0, ..matched.clone() }).await?;
            let cost = status.as_ref().map_or(0, &units);
            if cost == 0 {
                return Ok(());
            }
            let taken = Matched { cost, ..matched.clone() };
            let taken = self.buckets.acquire_one(taken, self.immediate()).await?;
            if taken.answer.degraded && taken.share.is_none() {
                return Err(AcquireError::Unavailable);
            }
            if taken.lets_pass() {
                return Ok(());
            }
        }
        Err(AcquireError::Contended)
    }

    /// Returns the options of a peek or a charge, whose bucket may belong to an inline limit.
    fn immediate(&self) -> AcquireOptions {
        let options = AcquireOptions::new(self.limits.load().version());
        AcquireOptions { has_older_peer: self.census.has_older_peer(), ..options }
    }

    /// Returns the buckets that a request's inline limits charge.
    pub fn inline_buckets(&self, request: &Request<'_>) -> Vec<Matched> {
        let mut matched = request.matching(&Limits::default());
        if self.census.has_older_peer() {
            use_base_key(request, &mut matched);
        }
        matched
    }

    /// State of one bucket of a limit.
    pub fn peek(&self, matched: Matched) -> BoxFuture<'_, Result<Option<BucketStatus>, AcquireError>> {
        Box::pin(async move {
            check_placed(&matched)?;
            let taken = self.buckets.acquire_one(matched, self.immediate()).await?;
            if taken.answer.degraded { Err(AcquireError::Unavailable) } else { Ok(taken.status()) }
        })
    }

    /// Refunds up to `matched.cost` units to an inline bucket, at most once. All nodes must support credits.
    pub fn credit<'a>(&'a self, matched: &'a Matched) -> BoxFuture<'a, Result<Credited, AcquireError>> {
        Box::pin(credits::send(&self.buckets, matched))
    }

    /// Refills one bucket completely. Waits up to `RESET_DEADLINE` while a deposed leader may still spend from it.
    pub fn reset<'a>(&'a self, matched: &'a Matched) -> BoxFuture<'a, Result<(), AcquireError>> {
        Box::pin(async move {
            check_placed(matched)?;
            let bucket = matched.bucket;

            // The id deduplicates retries and late attempts. A second reset would erase the usage since the first.
            let request = self.shards.environment.entropy.bits();
            let late = Instant::now() + self.shards.peers.timeouts().extend(RESET_DEADLINE, 4);
            let nobody = |reset: &Result<(), Unavailable>| reset.is_err();
            while self.shards.ask(bucket.key, || ShardRequest::Reset(bucket, request), nobody).await? != Some(Ok(())) {
                if Instant::now() >= late {
                    return Err(AcquireError::Unavailable);
                }
            }

            self.denials.forget(bucket);
            self.buckets.slices.revoke(bucket);
            Ok(())
        })
    }
}

fn check_placed(matched: &Matched) -> Result<(), AcquireError> {
    if matched.bucket.key == Key::UNPLACED { Err(AcquireError::RegionPending) } else { Ok(()) }
}

/// Replaces the buckets of regional limits with those of another region.
fn use_region(region: &Region, request: &Request<'_>, matched: &mut [Matched]) {
    for Matched { bucket, limit, .. } in matched.iter_mut().filter(|matched| matched.limit.is_regional()) {
        bucket.key = region.place(limit.key(request.prefix, |name| request.label(name)));

        // Only that region's nodes have a share of the bucket.
        if limit.on_unavailable == OnUnavailable::Local {
            Arc::make_mut(limit).on_unavailable = OnUnavailable::Deny;
        }
    }
}

/// Rejects a cost that exceeds any limit's capacity, before any limit is charged.
fn check_capacity(matched: &[Matched]) -> Result<(), AcquireError> {
    // A ban denies whatever the cost.
    let enforced = matched.iter().filter(|matched| !matched.limit.shadow && !matched.limit.is_ban);
    match enforced.into_iter().find(|matched| matched.cost > matched.limit.full_capacity()) {
        None => Ok(()),
        Some(Matched { limit, .. }) => Err(AcquireError::never_fits(limit, limit.full_capacity())),
    }
}

/// Counts a single unnamed inline limit where commit `29a42c8` does, so that all nodes use one bucket during a rolling
/// upgrade.
fn use_base_key(request: &Request<'_>, matched: &mut [Matched]) {
    if matches!(request.inline, [only] if only.name == LimitName::inline())
        && let Some(last) = matched.last_mut()
        && let Some(base) = last.base_key()
    {
        last.bucket.key = base;
    }
}
