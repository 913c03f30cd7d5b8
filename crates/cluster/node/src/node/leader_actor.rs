//! Starts and addresses the actor of a shard or job group that this node leads.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ractor::{ActorCell, ActorProcessingErr, ActorRef};
use tokio::sync::{oneshot, watch};
use tollgate_bucket_actor::{Beat, BucketActor, BucketArgs, BucketMsg, BucketSettings, ShardSlot};
use tollgate_limiter::Limits;
use tollgate_metadata::GroupNumber;
use tollgate_metadata::view::View;
use tollgate_peers::groups::{JobGroup, OpenGroups, ShardState};
use tollgate_peers::lease::Lease;
use tollgate_peers::messaging::routes::Routes;
use tollgate_peers::quorum_watch::QuorumWatch;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_raft::{HostedShard, LeaderId};

use crate::jobs::actor::{JobActor, JobArgs};
use crate::jobs::leader::JobLeaders;
use crate::jobs::msg::JobMsg;
use crate::node::hosting::GroupHost;
use crate::node::layout::Layout;

/// Dependencies of the actors of the shards.
#[derive(Clone)]
pub(crate) struct LeadershipArgs {
    pub(crate) hosting: GroupHost,
    pub(crate) layout: Layout,
    pub(crate) open: OpenGroups,
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) slots: Arc<[Arc<ShardSlot>]>,
    pub(crate) limits: watch::Receiver<Arc<Limits>>,
    pub(crate) settings: BucketSettings,
    pub(crate) lease: Arc<Lease>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) quorums: Arc<QuorumWatch>,
    pub(crate) view: Arc<ArcSwap<View>>,
    /// The job groups that this node leads.
    pub(crate) jobs: Arc<JobLeaders>,
}

/// The actor of a leadership.
pub(crate) enum LeaderActor {
    Shard(ActorRef<BucketMsg>),
    Jobs(ActorRef<JobMsg>),
}

/// A request to the actors of leaderships.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaderRequest {
    /// Apply the latest limits.
    Reshape,
    /// Stop without losing units.
    HandOver,
}

impl LeaderActor {
    pub(crate) async fn start_jobs(
        args: &LeadershipArgs,
        (number, group): (GroupNumber, Arc<JobGroup>),
        leadership: LeaderId,
        supervisor: ActorCell,
    ) -> Result<Self, ActorProcessingErr> {
        let clock = Arc::clone(&args.hosting.environment.clock);
        let (view, leaders) = (Arc::clone(&args.view), Arc::clone(&args.jobs));
        let storage = Arc::clone(&args.hosting.environment.storage);
        let args = JobArgs { number, group, leadership, clock, storage, view, leaders };
        Ok(Self::Jobs(JobActor::spawn(args, supervisor).await?))
    }

    pub(crate) async fn start_shard(
        args: &LeadershipArgs,
        HostedShard { shard, residence, state }: HostedShard<ShardState>,
        beat: Arc<Beat>,
        supervisor: ActorCell,
    ) -> Result<Self, ActorProcessingErr> {
        let LeadershipArgs { hosting, inboxes, slots, limits, settings, lease, view, .. } = args;
        let (inbox, slot) = (&inboxes[shard as usize], &slots[shard as usize]);

        // Invalidate cached denials: an earlier actor in this term may have issued some that this one cannot track.
        inbox.invalidate();
        let args = BucketArgs {
            shard,
            moves: residence.moves,
            state,
            beat,
            inbox: Arc::clone(inbox),
            limits: limits.clone(),
            settings: settings.clone(),
            lease: Arc::clone(lease),
            census: Arc::clone(&hosting.census),
            peers: Arc::clone(&hosting.peers),
            view: Arc::clone(view),
            environment: hosting.environment.clone(),
        };

        let actor = BucketActor::spawn(args, Arc::clone(slot), supervisor).await?;
        inbox.serve(Some(BucketActor::wake(&actor, slot)));
        Ok(Self::Shard(actor))
    }

    pub(crate) fn cell(&self) -> ActorCell {
        match self {
            Self::Shard(actor) => actor.get_cell(),
            Self::Jobs(actor) => actor.get_cell(),
        }
    }

    pub(crate) fn stop(&self, reason: &str) {
        self.cell().stop(Some(reason.to_owned()));
    }

    /// Sends the actor a request. The reply channel closes if the actor exits.
    pub(crate) fn send(&self, request: LeaderRequest) -> oneshot::Receiver<()> {
        let (reply, response) = oneshot::channel();
        match (self, request) {
            (Self::Shard(actor), LeaderRequest::Reshape) => drop(actor.cast(BucketMsg::Reshape(reply))),
            (Self::Shard(actor), LeaderRequest::HandOver) => drop(actor.cast(BucketMsg::HandOver(reply))),
            (Self::Jobs(actor), LeaderRequest::HandOver) => drop(actor.cast(JobMsg::HandOver(reply))),
            // Job groups enforce no limits.
            (Self::Jobs(_), LeaderRequest::Reshape) => drop(reply.send(())),
        }
        response
    }
}
