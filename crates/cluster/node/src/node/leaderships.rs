//! Runs one actor for each group that this node leads, until the leadership ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::{ActorCell, ActorId, ActorProcessingErr, ActorRef};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tollgate_bucket_actor::{BucketActor, BucketArgs, BucketMsg, BucketSettings, ShardSlot};
use tollgate_limiter::{Limits, Planted, ShardId};
use tollgate_metadata::handovers::LedShard;
use tollgate_metadata::view::View;
use tollgate_peers::environment::Event;
use tollgate_peers::groups::{JobGroup, KeptGroup, OpenGroups, ShardGroup, known_time};
use tollgate_peers::lease::Lease;
use tollgate_peers::peers::routes::Routes;
use tollgate_peers::peers::wire::{Invalidations, LeadershipInfo};
use tollgate_peers::shard::inbox::Inbox;
use tollgate_peers::timeouts::DEADLINE_ROUND_TRIPS;
use tollgate_raft::{LeaderId, NodeId, term_of};

use crate::jobs::actor::{JobActor, JobArgs};
use crate::jobs::leader::JobLeaders;
use crate::jobs::msg::JobMsg;
use crate::node::hosting::GroupHost;

/// Delay before this node resumes a leadership that its successor failed to take over.
const RESUME_AFTER: Duration = Duration::from_millis(500);

/// Dependencies of the actors of the shards.
#[derive(Clone)]
pub(crate) struct LeadershipArgs {
    pub(crate) hosting: GroupHost,
    pub(crate) open: OpenGroups,
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) slots: Arc<[Arc<ShardSlot>]>,
    pub(crate) limits: watch::Receiver<Arc<Limits>>,
    pub(crate) settings: BucketSettings,
    pub(crate) lease: Arc<Lease>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) view: Arc<ArcSwap<View>>,
    /// The job groups that this node leads.
    pub(crate) jobs: Arc<JobLeaders>,
}

/// The actor of a leadership.
enum LeaderActor {
    Shard(ActorRef<BucketMsg>),
    Jobs(ActorRef<JobMsg>),
}

/// A request to the actors of leaderships.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaderRequest {
    /// Apply the latest limits.
    Reshape,
    /// Step down without losing units, transferring leadership to the given node if any.
    HandOver(Option<NodeId>),
}

impl LeaderActor {
    fn cell(&self) -> ActorCell {
        match self {
            Self::Shard(actor) => actor.get_cell(),
            Self::Jobs(actor) => actor.get_cell(),
        }
    }

    fn stop(&self, reason: &str) {
        self.cell().stop(Some(reason.to_owned()));
    }

    /// Sends the actor a request. The reply channel closes if the actor exits.
    fn ask(&self, request: LeaderRequest) -> oneshot::Receiver<()> {
        let (reply, answer) = oneshot::channel();
        match (self, request) {
            (Self::Shard(actor), LeaderRequest::Reshape) => drop(actor.cast(BucketMsg::Reshape(reply))),
            (Self::Shard(actor), LeaderRequest::HandOver(to)) => drop(actor.cast(BucketMsg::HandOver(to, reply))),
            (Self::Jobs(actor), LeaderRequest::HandOver(to)) => drop(actor.cast(JobMsg::HandOver(to, reply))),
            // Job groups enforce no limits.
            (Self::Jobs(_), LeaderRequest::Reshape) => drop(reply.send(())),
        }
        answer
    }
}

/// The actors of the groups that this node leads.
pub(crate) struct Leaderships {
    args: LeadershipArgs,
    supervisor: ActorCell,
    actors: BTreeMap<ShardId, Leading>,
    /// Leaderships that start once the previous actor has exited.
    next: BTreeMap<ShardId, LeaderId>,
    /// Leaderships that were handed over, and when.
    handed_over: BTreeMap<ShardId, (LeaderId, Instant)>,
    /// Set during shutdown, when no new leadership starts.
    is_stopping: bool,
}

/// A group that this node leads.
struct Leading {
    actor: LeaderActor,
    leadership: LeaderId,
    /// Whether a handover is in progress.
    leaves: bool,
    since: Instant,
}

impl Leaderships {
    pub(crate) fn new(args: LeadershipArgs, supervisor: ActorCell) -> Self {
        let (actors, next, handed_over) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { args, supervisor, actors, next, handed_over, is_stopping: false }
    }

    /// Starts the actor for a leadership, once the previous actor has exited.
    pub(crate) async fn lead(&mut self, shard: ShardId, leadership: LeaderId) -> Result<(), ActorProcessingErr> {
        match self.actors.get(&shard) {
            _ if self.is_stopping => Ok(()),
            Some(leading) if leading.leadership == leadership => Ok(()),
            Some(leading) => {
                leading.actor.stop("a new leadership has begun");
                self.next.insert(shard, leadership);
                Ok(())
            }
            None => self.start(shard, leadership).await,
        }
    }

    /// Ends a leadership that this node has lost.
    pub(crate) fn follow(&mut self, shard: ShardId) {
        self.next.remove(&shard);
        if let Some(leading) = self.actors.get(&shard) {
            leading.actor.stop("the leadership has ended");
        }
    }

    async fn start(&mut self, shard: ShardId, leadership: LeaderId) -> Result<(), ActorProcessingErr> {
        debug_assert!(!self.actors.contains_key(&shard), "group {shard} has an actor already");
        let started = match self.group(shard) {
            Some(KeptGroup::Shard(group)) => self.start_shard(shard, group, leadership).await?,
            Some(KeptGroup::Jobs(group)) => Some(self.start_jobs(shard, group, leadership).await?),
            None => None,
        };
        if let Some(actor) = started {
            self.actors.insert(shard, Leading { actor, leadership, leaves: false, since: Instant::now() });
        }
        Ok(())
    }

    async fn start_jobs(
        &self,
        number: ShardId,
        group: Arc<JobGroup>,
        leadership: LeaderId,
    ) -> Result<LeaderActor, ActorProcessingErr> {
        let LeadershipArgs { hosting, jobs, .. } = &self.args;
        let clock = Arc::clone(&hosting.environment.clock);
        let args = JobArgs { number, group, leadership, clock, leaders: Arc::clone(jobs) };
        Ok(LeaderActor::Jobs(JobActor::spawn(args, self.supervisor.clone()).await?))
    }

    async fn start_shard(
        &self,
        shard: ShardId,
        group: Arc<ShardGroup>,
        leadership: LeaderId,
    ) -> Result<Option<LeaderActor>, ActorProcessingErr> {
        let LeadershipArgs { hosting, inboxes, limits, settings, lease, view, .. } = &self.args;
        let Some(inbox) = inboxes.get(shard as usize) else { return Ok(None) };

        // Invalidate cached denials: an earlier actor in this term may have issued some that this one cannot track.
        inbox.invalidate();
        let args = BucketArgs {
            shard,
            group,
            leadership,
            inbox: Arc::clone(inbox),
            limits: limits.clone(),
            settings: settings.clone(),
            lease: Arc::clone(lease),
            census: Arc::clone(&hosting.census),
            peers: Arc::clone(&hosting.peers),
            view: Arc::clone(view),
            environment: hosting.environment.clone(),
        };

        let slot = &self.args.slots[shard as usize];
        let actor = BucketActor::spawn(args, Arc::clone(slot), self.supervisor.clone()).await?;
        inbox.serve(Some(BucketActor::wake(&actor, slot)));
        Ok(Some(LeaderActor::Shard(actor)))
    }

    /// Asserts the invariants that hold between messages.
    fn assert_consistent(&self) {
        debug_assert!(
            self.next.keys().all(|shard| self.actors.contains_key(shard)),
            "a pending leadership has no preceding actor: {:?}",
            self.next
        );
        debug_assert!(
            self.actors.iter().all(|(shard, leading)| self.next.get(shard) != Some(&leading.leadership)),
            "a leadership waits for itself to end"
        );
    }

    fn group(&self, shard: ShardId) -> Option<KeptGroup> {
        self.args.open.load().get(&shard).cloned()
    }

    /// Stops the actors of superseded leaderships. A replica with an unwritable disk misses later terms, and would
    /// otherwise keep serving alongside its successor.
    pub(crate) fn end_superseded(&self) {
        let superseded = self.actors.iter().filter(|(shard, leading)| self.is_superseded(**shard, leading.leadership));
        superseded.for_each(|(_, leading)| leading.actor.stop("superseded by another leader"));
    }

    /// Returns whether another node has led the shard since this leadership began.
    fn is_superseded(&self, shard: ShardId, leadership: LeaderId) -> bool {
        self.args.routes.is_superseded(shard, (term_of(leadership), self.args.hosting.me))
    }

    /// Starts an actor for each leadership without one, such as after a failed transfer or an early exit.
    pub(crate) async fn adopt(&mut self, now: Instant) -> Result<(), ActorProcessingErr> {
        let resume_after = self.args.hosting.peers.timeouts().extend(RESUME_AFTER, 3);
        self.handed_over.retain(|_, (_, at)| *at + resume_after > now);
        if self.is_stopping {
            return Ok(());
        }

        // A Raft leadership outlives a failed actor.
        let open = self.args.open.load_full();
        let running = open.iter().filter(|(_, group)| group.is_running());
        for (shard, leadership) in running.filter_map(|(shard, group)| Some((*shard, group.leadership()?))) {
            let is_leaving = self.handed_over.get(&shard).is_some_and(|(handed_over, _)| *handed_over == leadership);
            let is_over = is_leaving || self.is_superseded(shard, leadership);
            if !is_over && !self.actors.contains_key(&shard) {
                tracing::debug!(shard, "resuming leadership that has no actor");
                self.start(shard, leadership).await?;
            }
        }

        Ok(())
    }

    /// Handles an actor's exit or failure. Returns `false` if it was not a leader actor.
    pub(crate) async fn ended(&mut self, actor: ActorId, failed: bool) -> Result<bool, ActorProcessingErr> {
        let ended = self.actors.iter().find(|(_, leading)| leading.actor.cell().get_id() == actor);
        let ended = ended.filter(|_| !failed || !Planted::FailedActorStays.is_made());
        let Some(shard) = ended.map(|(shard, _)| *shard) else { return Ok(false) };
        let Some(Leading { leadership, leaves, .. }) = self.actors.remove(&shard) else { return Ok(false) };
        let inbox = self.args.inboxes.get(shard as usize).cloned();
        inbox.iter().for_each(|inbox| inbox.serve(None));
        if failed {
            // Its callers must not depend on the restart, which may fail too.
            inbox.iter().for_each(|inbox| inbox.refuse());
            self.args.hosting.environment.events.on(Event::ActorRestarted { shard });
        }

        if leaves {
            self.handed_over.insert(shard, (leadership, Instant::now()));
        }

        // Restart a failed actor from committed state, if this node still holds the same leadership.
        let held = self.group(shard).and_then(|group| group.leadership());
        let same = held.filter(|held| failed && *held == leadership);
        match self.next.remove(&shard).or(same) {
            Some(leadership) if !self.is_stopping => self.start(shard, leadership).await?,
            // Reject requests that arrived after the actor drained its inbox.
            _ => inbox.iter().for_each(|inbox| inbox.refuse()),
        }

        Ok(true)
    }

    /// Returns the leaderships to announce to peers, excluding those being handed over.
    pub(crate) fn announced(&self) -> (Vec<LeadershipInfo>, Vec<Invalidations>) {
        self.assert_consistent();
        let (clock, view) = (&*self.args.hosting.environment.clock, self.args.view.load());
        let info = |(shard, leading): (&ShardId, &Leading)| {
            let group = self.group(*shard).filter(|_| !leading.leaves)?;
            let (term, voters, all) = (term_of(leading.leadership), group.voters(), group.members());

            // Omit learners that await promotion, or an interrupted move would look complete and never be retried.
            let is_joining = |node: &NodeId| !voters.contains(node) && view.placement.replicas(*shard).contains(node);
            let lists_all = tollgate_raft::Planted::LearnerNeverPromoted.is_made();
            let members = all.iter().copied().filter(|node| lists_all || !is_joining(node)).collect();
            let recovering = group.shard().is_some_and(|group| {
                let (now, lead_ns) = (known_time(group, clock), self.args.settings.leader.horizon_lead_ns);
                now.is_some_and(|now| group.state().read(|state| state.is_recovering(now, lead_ns)))
            });
            Some(LeadershipInfo {
                shard: *shard,
                term,
                members,
                settled: group.is_settled() && voters == all,
                recovering,
            })
        };

        let leads: Vec<LeadershipInfo> = self.actors.iter().filter_map(info).collect();

        // Invalidation counts let peers detect lost messages.
        let sent = |led: &LeadershipInfo| {
            let inbox = self.args.inboxes.get(led.shard as usize)?;
            Some(Invalidations { shard: led.shard, term: led.term, sent: inbox.invalidations() })
        };

        let invalidations = leads.iter().filter_map(sent).collect();
        (leads, invalidations)
    }

    /// The shards that could be handed over.
    pub(crate) fn led(&self) -> Vec<LedShard> {
        let staying = self.actors.iter().filter(|(_, leading)| !leading.leaves);
        let groups = staying.filter_map(|(shard, _)| Some((*shard, self.group(*shard)?)));
        groups
            .map(|(shard, group)| LedShard { shard, voters: group.voters(), successors: group.successors() })
            .collect()
    }

    /// Returns whether the requests that waited for this leadership may still be in flight between regions. Another
    /// handover would make them miss their deadline.
    pub(crate) fn is_recent(&self, shard: ShardId) -> bool {
        let minimum = self.args.hosting.peers.timeouts().extend(Duration::ZERO, 2 * DEADLINE_ROUND_TRIPS);
        self.actors.get(&shard).is_some_and(|leading| leading.since.elapsed() < minimum)
    }

    /// Starts the handovers. Each receiver resolves when its handover completes.
    pub(crate) fn hand_over(&mut self, handovers: Vec<(ShardId, NodeId)>) -> Vec<oneshot::Receiver<()>> {
        let hand_over = |(shard, to): (ShardId, NodeId)| {
            let leading = self.actors.get_mut(&shard)?;
            debug_assert!(!leading.leaves, "shard {shard} is handed over twice");
            debug_assert_ne!(to, self.args.hosting.me, "shard {shard} is handed over to the node that leads it");
            leading.leaves = true;
            Some(leading.actor.ask(LeaderRequest::HandOver(Some(to))))
        };
        handovers.into_iter().filter_map(hand_over).collect()
    }

    /// Ends all leaderships, with or without a successor, and accepts no new ones.
    pub(crate) fn stop(&mut self) -> Vec<oneshot::Receiver<()>> {
        self.is_stopping = true;
        self.ask_all(LeaderRequest::HandOver(None))
    }

    /// Sends every actor a request. A reply channel closes if its actor exits.
    pub(crate) fn ask_all(&self, request: LeaderRequest) -> Vec<oneshot::Receiver<()>> {
        self.actors.values().map(|leading| leading.actor.ask(request)).collect()
    }

    /// True once the node is stopping.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }
}
