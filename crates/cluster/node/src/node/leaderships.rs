//! Runs the actors and shard moves of the groups that this node leads.
//!
//! Each open shard of such a group has a bucket actor, each sealed shard has a move, and each job group has a job
//! actor. After any change, [`Leaderships::sync`] starts what is missing and stops what is outdated.
//!
//! # Invariants
//!
//! - A shard has at most one actor on a node. Its next actor waits until the previous one has exited.
//! - An actor serves one [`Assignment`]: a group, a leadership of it, and the shard's count of moves.
//! - No actor starts for a shard that is known to have moved on, in a group that is being handed over, or during
//!   shutdown.
//! - A group is transferred only after all its actors have handed over or exited.

mod announcement;
mod shard_moves;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ractor::{ActorId, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tollgate_bucket_actor::{Beat, BucketMsg};
use tollgate_limiter::{Planted, ShardId};
use tollgate_metadata::GroupNumber;
use tollgate_metadata::handovers::Leadership;
use tollgate_peers::environment::Event;
use tollgate_peers::groups::{OpenGroup, ShardProposer};
use tollgate_peers::timeouts::DEADLINE_ROUND_TRIPS;
use tollgate_raft::{LeaderId, NodeId, Proposer, Stage, term_of};

pub(crate) use self::announcement::Announcement;
use crate::node::leader_actor::{LeaderActor, LeaderRequest, LeadershipArgs};
use crate::node::shard_move::ShardMove;
use crate::node::supervisor_msg::SupervisorMsg;

/// Delay before this node resumes a leadership that its successor failed to take over.
const RESUME_AFTER: Duration = Duration::from_millis(500);

/// The groups that this node leads, and their actors.
pub(crate) struct Leaderships {
    args: LeadershipArgs,
    supervisor: ActorRef<SupervisorMsg>,
    groups: BTreeMap<GroupNumber, LedGroup>,
    /// By shard, or by the number of a job group.
    actors: BTreeMap<ShardId, (Assignment, LeaderActor)>,
    /// Assignments whose actors have exited. They restart at a tick, so that an actor that keeps exiting cannot spin.
    exited: BTreeMap<ShardId, Assignment>,
    /// Set during shutdown, when no new leadership starts.
    is_stopping: bool,
}

/// What an actor serves.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Assignment {
    group: GroupNumber,
    leadership: LeaderId,
    /// How often the shard had moved when it came to the group.
    moves: u32,
}

/// A group that this node leads.
struct LedGroup {
    group: OpenGroup,
    leadership: LeaderId,
    since: Instant,
    phase: Phase,
    /// For a group of shards: their beat and proposer, and the task that reports their arrivals and departures.
    shards: Option<(Arc<Beat>, AbortHandle)>,
    /// The shards that are leaving the group.
    moves: BTreeMap<ShardId, ShardMove>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Serving,
    /// The actors are handing over.
    Leaving,
    /// The last actor exited at this time, and another node should take over.
    Left(Instant),
}

impl LedGroup {
    fn new(group: OpenGroup, leadership: LeaderId, supervisor: &ActorRef<SupervisorMsg>) -> Self {
        let shards = group.shard().map(|group| {
            let (mut moves, supervisor) = (group.state().moves(), supervisor.clone());
            let watch = tokio::spawn(async move {
                while moves.changed().await.is_ok() && supervisor.cast(SupervisorMsg::ShardsChanged).is_ok() {}
            });
            (Beat::new(Proposer::new(Arc::clone(group), leadership)), watch.abort_handle())
        });
        Self { group, leadership, since: Instant::now(), phase: Phase::Serving, shards, moves: BTreeMap::new() }
    }

    fn beat(&self) -> Option<&Arc<Beat>> {
        self.shards.as_ref().map(|(beat, _)| beat)
    }

    fn proposer(&self) -> Option<&Arc<ShardProposer>> {
        self.beat().map(|beat| beat.proposer())
    }

    /// Returns whether the replica still has this leadership.
    fn is_held(&self) -> bool {
        self.group.is_running() && self.group.leadership() == Some(self.leadership)
    }

    /// Returns the shards that should have an actor, with their moves. A job group stands for itself.
    fn served(&self, number: GroupNumber) -> Vec<(ShardId, u32)> {
        let Some(group) = self.group.shard() else { return vec![(number, 0)] };
        let shards = group.state().shards().into_iter();
        let open = shards.filter(|hosted| hosted.residence.stage == Stage::Open);
        open.map(|hosted| (hosted.shard, hosted.residence.moves))
            .filter(|(shard, _)| !self.moves.contains_key(shard))
            .collect()
    }
}

impl Drop for LedGroup {
    fn drop(&mut self) {
        self.shards.iter().for_each(|(_, watch)| watch.abort());
    }
}

impl Leaderships {
    pub(crate) fn new(args: LeadershipArgs, supervisor: ActorRef<SupervisorMsg>) -> Self {
        let (groups, actors, exited) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { args, supervisor, groups, actors, exited, is_stopping: false }
    }

    /// Begins a leadership that this node has gained.
    pub(crate) async fn lead(&mut self, number: GroupNumber, leadership: LeaderId) -> Result<(), ActorProcessingErr> {
        self.add(number, leadership);
        self.sync().await
    }

    fn add(&mut self, number: GroupNumber, leadership: LeaderId) {
        let is_new = !self.is_stopping && self.groups.get(&number).is_none_or(|led| led.leadership != leadership);
        if is_new && let Some(group) = self.args.open.load().get(&number) {
            self.groups.insert(number, LedGroup::new(group.clone(), leadership, &self.supervisor));
        }
    }

    /// Ends a leadership that this node has lost.
    pub(crate) async fn follow(&mut self, number: GroupNumber) -> Result<(), ActorProcessingErr> {
        self.groups.remove(&number);
        self.sync().await
    }

    /// Stops the actors that are outdated, and starts the actors and moves that are missing.
    pub(crate) async fn sync(&mut self) -> Result<(), ActorProcessingErr> {
        self.follow_moves();
        let wanted = self.wanted();
        for (shard, (assignment, actor)) in &self.actors {
            if self.led(assignment).is_none() {
                actor.stop("the leadership has ended");
            } else if assignment.moves
                < wanted.get(shard).map_or(self.args.routes.route(*shard).moves, |next| next.moves)
            {
                actor.stop("the shard has moved to another group");
            }
        }

        for (shard, assignment) in wanted {
            if !self.actors.contains_key(&shard) && self.exited.get(&shard) != Some(&assignment) {
                self.start(shard, assignment).await?;
            }
        }
        Ok(())
    }

    /// Returns the assignments that should have an actor. A group that lags may still list a shard that has left.
    fn wanted(&self) -> BTreeMap<ShardId, Assignment> {
        let mut wanted: BTreeMap<ShardId, Assignment> = BTreeMap::new();
        for (group, led) in self.groups.iter().filter(|(_, led)| led.phase == Phase::Serving && !self.is_stopping) {
            for (shard, moves) in led.served(*group) {
                if moves >= wanted.get(&shard).map_or(self.args.routes.route(shard).moves, |other| other.moves) {
                    wanted.insert(shard, Assignment { group: *group, leadership: led.leadership, moves });
                }
            }
        }
        wanted
    }

    /// Returns the group of an assignment, unless its leadership has ended.
    fn led(&self, assignment: &Assignment) -> Option<&LedGroup> {
        self.groups.get(&assignment.group).filter(|led| led.leadership == assignment.leadership)
    }

    fn actors_of(&self, group: GroupNumber) -> impl Iterator<Item = (ShardId, &Assignment, &LeaderActor)> {
        let actors = self
            .actors
            .iter()
            .filter(move |(_, (assignment, _))| assignment.group == group && self.led(assignment).is_some());
        actors.map(|(shard, (assignment, actor))| (*shard, assignment, actor))
    }

    async fn start(&mut self, shard: ShardId, assignment: Assignment) -> Result<(), ActorProcessingErr> {
        let (led, supervisor) = (&self.groups[&assignment.group], self.supervisor.get_cell());
        let actor = if let Some(group) = led.group.jobs() {
            LeaderActor::start_jobs(&self.args, (shard, Arc::clone(group)), assignment.leadership, supervisor).await?
        } else if let Some(beat) = led.beat()
            && let Some(hosted) = beat.proposer().group().state().shard(shard)
            && hosted.residence.moves == assignment.moves
        {
            LeaderActor::start_shard(&self.args, hosted, Arc::clone(beat), supervisor).await?
        } else {
            return Ok(());
        };
        self.actors.insert(shard, (assignment, actor));
        Ok(())
    }

    /// Ends superseded leaderships, and resumes those without actors, such as after a failed transfer or an early exit.
    pub(crate) async fn tick(&mut self, now: Instant) -> Result<(), ActorProcessingErr> {
        // A replica with an unwritable disk misses later terms, and would otherwise keep serving beside its successor.
        let (routes, me) = (Arc::clone(&self.args.routes), self.args.hosting.me);
        let is_superseded = |number, leadership| routes.is_superseded(number, (term_of(leadership), me));
        let resume_after = self.args.hosting.peers.timeouts().extend(RESUME_AFTER, 3);
        let has_ended = |(number, led): &(&GroupNumber, &LedGroup)| {
            let has_failed_to_leave = matches!(led.phase, Phase::Left(at) if at + resume_after <= now);
            let is_idle = self.actors_of(**number).next().is_none();
            is_superseded(**number, led.leadership) || has_failed_to_leave || is_idle && !led.is_held()
        };
        let ended: Vec<GroupNumber> = self.groups.iter().filter(has_ended).map(|(number, _)| *number).collect();
        ended.iter().for_each(|number| drop(self.groups.remove(number)));

        for (number, group) in self.args.open.load_full().iter().filter(|(_, group)| group.is_running()) {
            if let Some(leadership) = group.leadership().filter(|leadership| !is_superseded(*number, *leadership)) {
                self.add(*number, leadership);
            }
        }

        let groups = &self.groups;
        self.exited.retain(|_, assignment| groups.get(&assignment.group).is_some_and(|led| !led.is_held()));
        self.start_move();
        self.sync().await
    }

    /// Handles an actor's exit or failure. Returns `false` if it was not a leader actor.
    pub(crate) async fn ended(&mut self, actor: ActorId, failed: bool) -> Result<bool, ActorProcessingErr> {
        let ended = self.actors.iter().find(|(_, (_, running))| running.cell().get_id() == actor);
        let ended = ended.filter(|_| !failed || !Planted::FailedActorStays.is_made());
        let Some((shard, assignment)) = ended.map(|(shard, (assignment, _))| (*shard, *assignment)) else {
            return Ok(false);
        };
        self.actors.remove(&shard);
        let inbox = self.args.inboxes.get(shard as usize).cloned();
        inbox.iter().for_each(|inbox| inbox.serve(None));
        if failed {
            // Its callers must not depend on the restart, which may fail too.
            inbox.iter().for_each(|inbox| inbox.reject_all());
            self.args.hosting.environment.events.on(Event::ActorRestarted { shard });
        }

        // A failed actor restarts from committed state, if this node still holds the same leadership.
        if !failed || !self.led(&assignment).is_some_and(LedGroup::is_held) {
            self.exited.insert(shard, assignment);
        }
        self.note_left(assignment.group);
        self.sync().await?;

        // Reject requests that arrived after the actor drained its inbox.
        inbox.iter().filter(|_| !self.actors.contains_key(&shard)).for_each(|inbox| inbox.reject_all());
        Ok(true)
    }

    /// Starts the wait for a successor once a leaving group has no actors.
    fn note_left(&mut self, number: GroupNumber) {
        let is_idle = self.actors_of(number).next().is_none();
        if let Some(led) = self.groups.get_mut(&number).filter(|led| is_idle && led.phase == Phase::Leaving) {
            led.phase = Phase::Left(Instant::now());
        }
    }

    /// The groups that could be handed over.
    pub(crate) fn serving(&self) -> Vec<Leadership> {
        let serving = self.groups.iter().filter(|(_, led)| led.phase == Phase::Serving);
        let describe = |(number, LedGroup { group, .. }): (&GroupNumber, &LedGroup)| Leadership {
            group: *number,
            voters: group.voters(),
            successors: group.successors(),
        };
        serving.map(describe).collect()
    }

    /// Returns whether the requests that waited for this leadership may still be in flight between regions. Another
    /// handover would make them miss their deadline.
    pub(crate) fn is_recent(&self, number: GroupNumber) -> bool {
        let minimum = self.args.hosting.peers.timeouts().extend(Duration::ZERO, 2 * DEADLINE_ROUND_TRIPS);
        self.groups.get(&number).is_some_and(|led| led.since.elapsed() < minimum)
    }

    /// Hands over all shards of each group, and then transfers it. Each receiver resolves when its transfer has started.
    pub(crate) fn hand_over(&mut self, handovers: Vec<(GroupNumber, NodeId)>) -> Vec<oneshot::Receiver<()>> {
        handovers.into_iter().filter_map(|(number, to)| self.hand_over_group(number, to)).collect()
    }

    fn hand_over_group(&mut self, number: GroupNumber, to: NodeId) -> Option<oneshot::Receiver<()>> {
        let led = self.groups.get_mut(&number)?;
        debug_assert!(led.phase == Phase::Serving, "group {number} is handed over twice");
        debug_assert_ne!(to, self.args.hosting.me, "group {number} is handed over to the node that leads it");
        led.phase = Phase::Leaving;
        led.moves.clear();
        let (group, leadership) = (led.group.clone(), led.leadership);

        let handed_over = join_all(self.actors_of(number).map(|(_, _, actor)| actor.send(LeaderRequest::HandOver)));
        self.note_left(number);
        let (done, transferred) = oneshot::channel();
        tokio::spawn(async move {
            handed_over.await;
            if group.leadership() == Some(leadership) {
                group.transfer(to).await;
            }
            done.send(()).ok();
        });
        Some(transferred)
    }

    /// Ends all leaderships, with or without a successor, and accepts no new ones.
    pub(crate) fn stop(&mut self) -> Vec<oneshot::Receiver<()>> {
        self.is_stopping = true;
        self.groups.values_mut().for_each(|led| led.moves.clear());
        self.send_to_all(LeaderRequest::HandOver)
    }

    /// Sends every actor a request. A reply channel closes if its actor exits.
    pub(crate) fn send_to_all(&self, request: LeaderRequest) -> Vec<oneshot::Receiver<()>> {
        self.actors.values().map(|(_, actor)| actor.send(request)).collect()
    }

    /// Has a shard commit a stamp, if this node leads it.
    pub(crate) fn stamp(&self, shard: ShardId) {
        if let Some((_, LeaderActor::Shard(actor))) = self.actors.get(&shard) {
            drop(actor.cast(BucketMsg::Stamp));
        }
    }

    /// True once the node is stopping.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }
}
