//! The router's components, and its operations other than acquiring.

mod acquiring;
mod corrections;
mod external_usage;
mod forwarding;
mod fresh_permits;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tollgate_bucket_actor::ShardSlot;
use tollgate_limiter::{BucketStatus, Costs, Key, LimitName, Limits, Matched, Region, ShardId};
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

use crate::all_or_none::coordinator::AllOrNone;
use crate::denial_cache::DenialCache;
use crate::leaders::bucket_client::{AcquireOptions, BucketClient};
use crate::leaders::shard_client::ShardClient;
use crate::limit_changes::LimitChanges;
use crate::locality::Locality;
use crate::outage::charge_barrier::Recovery;
use crate::outage::charges::Charges;
use crate::outage::degraded::DegradedMode;
use crate::outage::local_fallback::LocalFallback;
use crate::outage::local_fallback::journal::Journal;
use crate::refunds::Refunds;
use crate::refunds::credits::{self, Credited};
use crate::refunds::release_queue::Unreturned;
use crate::request::Request;
use crate::reservation::{Reservation, UnitsSpent};
use crate::settlement::renewer::{RenewError, Renewer};
use crate::settlement::settler::{SettleReservationError, Settled, Settler, Unrefunded};
use crate::settlement::tenant_quotas::ReservationShares;
use crate::slices::prefetcher::Prefetching;
use crate::slices::table::NodeSlices;
use crate::verdict::AcquireError;

/// Timeout of a reset. It exceeds the time for which a deposed leader may still spend its grants.
const RESET_DEADLINE: Duration = Duration::from_secs(3);

/// Maximum attempts to charge external usage against a bucket's remaining units.
const TAKE_AWAY_ATTEMPTS: u32 = 10;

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
    all_or_none: AllOrNone,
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

        let all_or_none = AllOrNone {
            census: Arc::clone(&census),
            shards: Arc::clone(&shards),
            buckets: Arc::clone(&buckets),
            degraded: Arc::clone(&degraded),
            refunds: Arc::clone(&refunds),
        };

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

    /// Rejects all queued requests, and later requests that may queue, because the node is stopping.
    pub fn shed_waiting(&self) {
        self.stopping.send_replace(true);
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
            let options = AcquireOptions { hold_wait: self.buckets.hold_wait(Duration::ZERO), ..self.immediate() };
            let taken = self.buckets.acquire_one(taken, options).await?;
            if taken.answer.degraded && taken.share.is_none() {
                return Err(AcquireError::Unavailable);
            }
            if taken.lets_pass() {
                return Ok(());
            }
        }
        Err(AcquireError::Overdue)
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
}

fn check_placed(matched: &Matched) -> Result<(), AcquireError> {
    if matched.bucket.key == Key::UNPLACED { Err(AcquireError::RegionPending) } else { Ok(()) }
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
