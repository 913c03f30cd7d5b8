//! Opens, moves and closes this node's replicas as shard placement changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ractor::{ActorId, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tollgate_limiter::ShardId;
use tollgate_metadata::view::View;
use tollgate_peers::environment::Event;
use tollgate_peers::groups::{KeptGroup, OpenGroups};
use tollgate_peers::peers::routes::Routes;
use tollgate_peers::peers::wire::MoveFailure;
use tollgate_raft::{Founding, GroupStartError, NodeId};

use crate::node::hosting::GroupHost;
use crate::node::msg::SupervisorMsg;
use crate::node::replica::{ReplicaActor, ReplicaArgs, ReplicaMsg};

/// Delay before retrying a group that failed to open.
const REOPEN_AFTER: Duration = Duration::from_secs(5);

/// The hosted replicas, each with its group and actor.
pub(crate) struct Replicas {
    hosting: GroupHost,
    supervisor: ActorRef<SupervisorMsg>,
    /// The open groups, shared with readers. This type is the only writer.
    open: OpenGroups,
    actors: BTreeMap<ActorId, (ShardId, ActorRef<ReplicaMsg>)>,
    /// Groups that are opening or closing. A group must finish closing before it reopens.
    opening: BTreeSet<ShardId>,
    closing: BTreeSet<ShardId>,
}

impl Replicas {
    pub(crate) fn new(hosting: GroupHost, open: OpenGroups, supervisor: ActorRef<SupervisorMsg>) -> Self {
        let (actors, opening, closing) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        Self { hosting, supervisor, open, actors, opening, closing }
    }

    /// Starts an actor for each group that was opened while the node started.
    pub(crate) async fn start(&mut self) -> Result<(), ActorProcessingErr> {
        let shards: Vec<ShardId> = self.open.load().keys().copied().collect();
        for shard in shards {
            self.start_actor(shard).await?;
        }
        Ok(())
    }

    async fn start_actor(&mut self, shard: ShardId) -> Result<(), ActorProcessingErr> {
        let Some(group) = self.open.load().get(&shard).cloned() else { return Ok(()) };
        let (supervisor, environment) = (self.supervisor.clone(), self.hosting.environment.clone());
        let actor = ReplicaActor::spawn(ReplicaArgs { shard, group, supervisor, environment }).await?;
        self.actors.insert(actor.get_id(), (shard, actor));
        Ok(())
    }

    /// Opens newly assigned shards. Their Raft membership changes later.
    pub(crate) fn open_new(&mut self, view: &View) {
        let open = self.open.load();
        for shard in 0..view.placement.shards() {
            let is_ours = view.placement.replicas(shard).contains(&self.hosting.me);
            let is_away = !open.contains_key(&shard) && !self.closing.contains(&shard);
            if is_ours && is_away && self.opening.insert(shard) {
                let (hosting, supervisor, shards) = (self.hosting.clone(), self.supervisor.clone(), view.shards);
                tokio::spawn(async move {
                    let opened = hosting.open_group(shard, shards, Founding::Joined).await;
                    if let Err(error) = &opened {
                        tracing::error!(shard, %error, "failed to open shard; retrying in {REOPEN_AFTER:?}");
                        tokio::time::sleep(REOPEN_AFTER).await;
                    }
                    drop(supervisor.cast(SupervisorMsg::Opened(shard, opened)));
                });
            }
        }
    }

    /// Handles the result of opening a group.
    pub(crate) async fn opened(
        &mut self,
        shard: ShardId,
        opened: Result<KeptGroup, GroupStartError>,
        view: &View,
    ) -> Result<(), ActorProcessingErr> {
        let was_opening = self.opening.remove(&shard);
        debug_assert!(was_opening, "shard {shard} was opened unexpectedly");
        match opened {
            Ok(group) => {
                self.change(|open| drop(open.insert(shard, group)));
                self.start_actor(shard).await
            }
            // Retry. Meanwhile the node serves its other shards, and the other replicas serve this one.
            Err(_) => {
                self.open_new(view);
                Ok(())
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<ShardId, KeptGroup>)) {
        let mut open = (**self.open.load()).clone();
        change(&mut open);
        self.open.store(Arc::new(open));
    }

    /// Closes shards that have moved away, once all their replicas know the new membership.
    pub(crate) fn close_moved(&mut self, view: &View, routes: &Routes) {
        let me = self.hosting.me;

        // Only the shard's leader knows when the membership change is complete.
        let has_moved = |shard: &ShardId| {
            let is_ours = view.placement.replicas(*shard).contains(&me);
            let told = routes.led(*shard);
            !is_ours && told.is_some_and(|(led, leader)| leader != me && led.settled && !led.members.contains(&me))
        };

        let moved: Vec<_> = self.open.load().iter().filter(|(shard, _)| has_moved(shard)).map(clone_pair).collect();
        for (shard, group) in moved {
            tracing::info!(shard, "shard moved to other nodes");
            for (_, actor) in self.actors.values().filter(|(of, _)| *of == shard) {
                actor.stop(Some("shard moved to other nodes".to_owned()));
            }

            self.change(|open| drop(open.remove(&shard)));
            let is_new = self.closing.insert(shard);
            debug_assert!(
                is_new && !self.opening.contains(&shard),
                "shard {shard} is closed while it is opened or closed"
            );
            let (hosting, supervisor) = (self.hosting.clone(), self.supervisor.clone());
            tokio::spawn(async move {
                hosting.close_group(shard, &group).await;
                drop(group);
                drop(supervisor.cast(SupervisorMsg::Closed(shard)));
            });
        }
    }

    /// Records that a group has closed. It may have been assigned to this node again in the meantime.
    pub(crate) fn closed(&mut self, shard: ShardId) {
        debug_assert!(!self.open.load().contains_key(&shard), "shard {shard} was opened while it was closed");
        let was_closing = self.closing.remove(&shard);
        debug_assert!(was_closing, "shard {shard} was closed unexpectedly");
    }

    /// Handles an actor's exit or failure. Returns `false` if it was not a replica actor.
    pub(crate) async fn ended(
        &mut self,
        actor: ActorId,
        failed: bool,
        is_stopping: bool,
    ) -> Result<bool, ActorProcessingErr> {
        let Some((shard, _)) = self.actors.remove(&actor) else { return Ok(false) };
        if failed {
            self.hosting.environment.events.on(Event::ActorRestarted { shard });
        }

        // The group holds the state, so a new actor resumes where the old one stopped.
        if !is_stopping {
            self.start_actor(shard).await?;
        }

        Ok(true)
    }

    /// Completes the moves of locally led shards that were interrupted in joint consensus. If a move only adds voters,
    /// it already looks complete to the metadata leader.
    pub(crate) fn resume_moves(&self, view: &View) {
        for (shard, group) in self.open.load().iter() {
            if group.is_joint() && group.leadership().is_some() && !group.is_changing_members() {
                self.move_shard(*shard, group.voters(), view, oneshot::channel().0);
            }
        }
    }

    /// Changes the members of a locally led shard.
    pub(crate) fn move_shard(
        &self,
        shard: ShardId,
        replicas: BTreeSet<NodeId>,
        view: &View,
        reply: oneshot::Sender<Result<(), MoveFailure>>,
    ) {
        let me = self.hosting.me;
        let Some(group) = self.open.load().get(&shard).cloned() else {
            drop(reply.send(Err(MoveFailure::NotKept)));
            return;
        };

        // A node that missed a membership change may request a stale placement.
        let kept = view.placement.replicas(shard).iter().copied();
        let requested: BTreeSet<_> =
            replicas.iter().copied().chain(view.deferred_replica(shard, me, &replicas)).collect();
        if requested != kept.chain([me]).collect() {
            drop(reply.send(Err(MoveFailure::OtherPlacement)));
            return;
        }

        tokio::spawn(async move {
            let moved = group.change_members(&replicas, &BTreeSet::new()).await;
            if let Err(error) = &moved {
                tracing::warn!(shard, %error, "failed to move shard");
            }

            drop(reply.send(moved.map_err(|_| MoveFailure::NotChanged)));
        });
    }
}

fn clone_pair((shard, group): (&ShardId, &KeptGroup)) -> (ShardId, KeptGroup) {
    (*shard, group.clone())
}
