//! The [`Router`] and its components. Its operations are in the child modules.
//!
//! | Module | Operations |
//! | --- | --- |
//! | `acquiring` | Acquires units, directly if possible |
//! | `plan`, `forwarding` | Check a deferred request, and send it to the leaders |
//! | `fresh_permits` | Renews the permits of a delayed response |
//! | `reservations` | Issues, settles and renews reservations |
//! | `buckets` | Reads and credits a bucket |
//! | `external_usage` | Charges usage that has already happened |
//! | `corrections` | Resets and corrects a bucket |
//! | `counting` | Sends a step on counters to its leader |

mod acquiring;
mod buckets;
mod corrections;
mod counting;
mod external_usage;
mod forwarding;
mod fresh_permits;
mod plan;
mod reservations;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;
use tollgate_bucket_actor::ShardSlot;
use tollgate_limiter::{Key, Limits, Region, ShardId};
use tollgate_peers::census::Census;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::OpenGroups;
use tollgate_peers::lease::Lease;
use tollgate_peers::messaging::client::Peers;
use tollgate_peers::messaging::outbox::Outboxes;
use tollgate_peers::messaging::routes::Routes;
use tollgate_peers::quorum_watch::QuorumWatch;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_peers::shard::reply::InFlightCounter;
use tollgate_raft::NodeId;

use crate::all_or_none::coordinator::Coordinator;
use crate::denial_cache::DenialCache;
use crate::leaders::bucket_client::BucketClient;
use crate::leaders::shard_client::ShardClient;
use crate::limit_changes::LimitChanges;
use crate::locality::Locality;
use crate::outage::charge_barrier::ChargeBarrier;
use crate::outage::charges::Charges;
use crate::outage::degraded::DegradedMode;
use crate::outage::local_fallback::LocalFallback;
use crate::outage::local_fallback::journal::Journal;
use crate::outage::remainders::Remainders;
use crate::refunds::Refunds;
use crate::refunds::release_queue::ReleaseQueue;
use crate::settlement::renewer::Renewer;
use crate::settlement::settler::Settler;
use crate::settlement::tenant_quotas::TenantQuotas;
use crate::slices::prefetcher::PrefetchTask;
use crate::slices::table::NodeSlices;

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
    pub release_queue: Arc<ReleaseQueue>,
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
    coordinator: Coordinator,
    renewer: Renewer,
    tenant_quotas: Mutex<TenantQuotas>,
    census: Arc<Census>,
    /// The steps on counters that wait for a leader.
    waiting_steps: InFlightCounter,
    /// Set at shutdown, to reject requests that would queue.
    stopping: watch::Sender<bool>,
}

impl Router {
    pub fn new(args: RouterArgs) -> Self {
        let RouterArgs { limits, denials, release_queue, open, nodes, census, .. } = args;

        // Build the components in dependency order.
        let shards = Arc::new(ShardClient {
            me: args.me,
            inboxes: args.inboxes,
            slots: args.slots,
            routes: args.routes,
            quorums: Arc::clone(&args.quorums),
            peers: args.peers,
            outboxes: args.outboxes,
            lease: args.lease,
            environment: args.environment,
        });

        let refunds = Arc::new(Refunds::new(Arc::clone(&shards), Arc::clone(&release_queue)));
        let settler = Arc::new(Settler::new(Arc::clone(&shards), Arc::clone(&limits)));
        let degraded = Arc::new(DegradedMode {
            shards: Arc::clone(&shards),
            limits: Arc::clone(&limits),
            quorums: args.quorums,
            remainders: Remainders::new(Arc::clone(&shards), open, Arc::clone(&denials)),
            turns: tokio::sync::Mutex::default(),
            nodes,
            locality: args.locality,
            local: args.local_fallback,
            journal: args.journal,
        });

        let charges = Arc::new(Charges {
            shards: Arc::clone(&shards),
            degraded: Arc::clone(&degraded),
            settler: Arc::clone(&settler),
            barrier: ChargeBarrier::new(Arc::clone(&degraded), Arc::clone(&census)),
        });

        let buckets = Arc::new(BucketClient {
            incarnation: args.incarnation,
            slices: args.slices,
            shards: Arc::clone(&shards),
            denials: Arc::clone(&denials),
            degraded: Arc::clone(&degraded),
            charges: Arc::clone(&charges),
            release_queue,
            next_hold: AtomicU64::new(0),
            next_ticket: AtomicU64::new(0),
        });

        let coordinator = Coordinator {
            shards: Arc::clone(&shards),
            buckets: Arc::clone(&buckets),
            degraded: Arc::clone(&degraded),
            refunds: Arc::clone(&refunds),
        };

        let renewer = Renewer { shards: Arc::clone(&shards) };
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
            coordinator,
            census,
            renewer,
            stopping,
            waiting_steps: InFlightCounter::default(),
            tenant_quotas: Mutex::new(TenantQuotas::new(args.max_memory)),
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

    /// Starts maintaining this node's slices.
    pub fn start_prefetching(&self) -> PrefetchTask {
        PrefetchTask::start(Arc::clone(&self.buckets), Arc::clone(&self.refunds))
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

    /// Returns one key of each shard.
    pub fn shard_keys(&self) -> impl Iterator<Item = Key> {
        let shards = self.shards.slots.len() as u32;
        (0..shards).map(move |shard| Key::from_bits(1).in_shard(shard, shards))
    }

    /// The node that leads the shard of this key, as far as is known.
    pub fn leader_of(&self, key: Key) -> Option<NodeId> {
        self.shards.leader(self.shards.shard(key))
    }
}
