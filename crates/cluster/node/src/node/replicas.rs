//! Opens, moves and closes this node's replicas as group placement changes.
//!
//! # Invariants
//!
//! - Only [`Replicas`] changes the set of open groups after startup.
//! - A group finishes closing before it opens again.
//! - A replica closes only if the placement excludes this node, and the group's leader announces a settled membership
//!   without it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ractor::{ActorId, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tollgate_metadata::GroupNumber;
use tollgate_metadata::view::View;
use tollgate_peers::environment::Event;
use tollgate_peers::groups::{OpenGroup, OpenGroups};
use tollgate_peers::messaging::routes::Routes;
use tollgate_peers::messaging::wire::{LeadershipInfo, MoveFailure};
use tollgate_raft::{Founding, GroupStartError, NodeId};

use crate::node::hosting::GroupHost;
use crate::node::layout::Layout;
use crate::node::replica_actor::{ReplicaActor, ReplicaArgs, ReplicaMsg};
use crate::node::supervisor_msg::SupervisorMsg;

/// Delay before retrying a group that failed to open.
const REOPEN_AFTER: Duration = Duration::from_secs(5);

/// The hosted replicas, each with its group and actor.
pub(crate) struct Replicas {
    hosting: GroupHost,
    layout: Layout,
    supervisor: ActorRef<SupervisorMsg>,
    /// The open groups, shared with readers. This type is the only writer.
    open: OpenGroups,
    actors: BTreeMap<ActorId, (GroupNumber, ActorRef<ReplicaMsg>)>,
    /// Groups that are opening or closing. A group must finish closing before it reopens.
    opening: BTreeSet<GroupNumber>,
    closing: BTreeSet<GroupNumber>,
}

impl Replicas {
    pub(crate) fn new(
        hosting: GroupHost,
        layout: Layout,
        open: OpenGroups,
        supervisor: ActorRef<SupervisorMsg>,
    ) -> Self {
        let (actors, opening, closing) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        Self { hosting, layout, supervisor, open, actors, opening, closing }
    }

    /// Starts an actor for each group that was opened while the node started.
    pub(crate) async fn start(&mut self) -> Result<(), ActorProcessingErr> {
        let numbers: Vec<GroupNumber> = self.open.load().keys().copied().collect();
        for number in numbers {
            self.start_actor(number).await?;
        }
        Ok(())
    }

    async fn start_actor(&mut self, number: GroupNumber) -> Result<(), ActorProcessingErr> {
        let Some(group) = self.open.load().get(&number).cloned() else { return Ok(()) };
        let (supervisor, environment) = (self.supervisor.clone(), self.hosting.environment.clone());
        let actor = ReplicaActor::spawn(ReplicaArgs { number, group, supervisor, environment }).await?;
        self.actors.insert(actor.get_id(), (number, actor));
        Ok(())
    }

    /// Opens newly assigned groups. Their Raft membership changes later.
    pub(crate) fn open_new(&mut self, view: &View) {
        let open = self.open.load();
        for number in 0..view.placement.groups() {
            let is_ours = view.placement.replicas(number).contains(&self.hosting.me);
            let is_closed = !open.contains_key(&number) && !self.closing.contains(&number);
            if is_ours && is_closed && self.opening.insert(number) {
                let (hosting, supervisor, layout) =
                    (self.hosting.clone(), self.supervisor.clone(), self.layout.clone());
                tokio::spawn(async move {
                    let opened = hosting.open_group(number, &layout, Founding::Joined).await;
                    if let Err(error) = &opened {
                        tracing::error!(group = number, %error, "failed to open group; retrying in {REOPEN_AFTER:?}");
                        tokio::time::sleep(REOPEN_AFTER).await;
                    }
                    drop(supervisor.cast(SupervisorMsg::Opened(number, opened)));
                });
            }
        }
    }

    /// Handles the result of opening a group.
    pub(crate) async fn opened(
        &mut self,
        number: GroupNumber,
        opened: Result<OpenGroup, GroupStartError>,
        view: &View,
    ) -> Result<(), ActorProcessingErr> {
        let was_opening = self.opening.remove(&number);
        debug_assert!(was_opening, "group {number} was opened unexpectedly");
        match opened {
            Ok(group) => {
                self.change(|open| drop(open.insert(number, group)));
                self.start_actor(number).await
            }
            // Retry. Meanwhile the node serves its other groups, and the other replicas serve this one.
            Err(_) => {
                self.open_new(view);
                Ok(())
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<GroupNumber, OpenGroup>)) {
        let mut open = (**self.open.load()).clone();
        change(&mut open);
        self.open.store(Arc::new(open));
    }

    /// Closes groups that have moved away, once all their replicas know the new membership.
    pub(crate) fn close_moved(&mut self, view: &View, routes: &Routes) {
        let me = self.hosting.me;

        // Only the group's leader knows when the membership change is complete.
        let has_moved = |number: &GroupNumber| {
            let is_ours = view.placement.replicas(*number).contains(&me);
            let announced = routes.led(*number);
            !is_ours && announced.is_some_and(|(led, leader)| leader != me && led.settled && !led.members.contains(&me))
        };

        let moved: Vec<_> = self.open.load().iter().filter(|(number, _)| has_moved(number)).map(clone_pair).collect();
        for (number, group) in moved {
            tracing::info!(group = number, "group moved to other nodes");
            for (_, actor) in self.actors.values().filter(|(of, _)| *of == number) {
                actor.stop(Some("group moved to other nodes".to_owned()));
            }

            self.change(|open| drop(open.remove(&number)));
            let is_new = self.closing.insert(number);
            debug_assert!(
                is_new && !self.opening.contains(&number),
                "group {number} is closed while it is opened or closed"
            );
            let (hosting, supervisor) = (self.hosting.clone(), self.supervisor.clone());
            tokio::spawn(async move {
                hosting.close_group(number, &group).await;
                drop(group);
                drop(supervisor.cast(SupervisorMsg::Closed(number)));
            });
        }
    }

    /// Lets empty groups sleep. The leader wakes its group before shards or members move there. The followers watch the
    /// leader's status instead of its heartbeats.
    pub(crate) fn update_dormancy(&self, view: &View, routes: &Routes) {
        let GroupHost { me, peers, .. } = &self.hosting;

        // A sealed shard must arrive in its target, even if the placement has changed since.
        let may_receive = (0..view.shards).any(|shard| routes.route(shard).is_moving);
        for (number, group) in self.open.load().iter().filter_map(|(number, group)| Some((*number, group.shard()?))) {
            let may_sleep = |(led, leader): (LeadershipInfo, NodeId)| {
                if leader == *me {
                    let is_placed = led.settled && view.placement.has_replicas(number, &led.members);
                    is_placed && !may_receive && !view.has_shards(number)
                } else {
                    group.leader() == Some(leader) && peers.is_alive(leader) && !routes.is_draining(leader)
                }
            };
            group.set_dormant(group.state().is_empty() && routes.led(number).is_some_and(may_sleep));
        }
    }

    /// Records that a group has closed. It may have been assigned to this node again in the meantime.
    pub(crate) fn closed(&mut self, number: GroupNumber) {
        debug_assert!(!self.open.load().contains_key(&number), "group {number} was opened while it was closed");
        let was_closing = self.closing.remove(&number);
        debug_assert!(was_closing, "group {number} was closed unexpectedly");
    }

    /// Handles an actor's exit or failure. Returns `false` if it was not a replica actor.
    pub(crate) async fn ended(
        &mut self,
        actor: ActorId,
        failed: bool,
        is_stopping: bool,
    ) -> Result<bool, ActorProcessingErr> {
        let Some((number, _)) = self.actors.remove(&actor) else { return Ok(false) };
        if failed {
            self.hosting.environment.events.on(Event::ActorRestarted { shard: number });
        }

        // The group holds the state, so a new actor resumes where the old one stopped.
        if !is_stopping {
            self.start_actor(number).await?;
        }

        Ok(true)
    }

    /// Completes the moves of locally led groups that were interrupted in joint consensus. If a move only adds voters,
    /// it already looks complete to the metadata leader.
    pub(crate) fn resume_moves(&self, view: &View) {
        for (number, group) in self.open.load().iter() {
            if group.is_joint() && group.leadership().is_some() && !group.is_changing_members() {
                self.move_group(*number, group.voters(), view, oneshot::channel().0);
            }
        }
    }

    /// Changes the members of a locally led group.
    pub(crate) fn move_group(
        &self,
        number: GroupNumber,
        replicas: BTreeSet<NodeId>,
        view: &View,
        reply: oneshot::Sender<Result<(), MoveFailure>>,
    ) {
        let me = self.hosting.me;
        let Some(group) = self.open.load().get(&number).cloned() else {
            drop(reply.send(Err(MoveFailure::NotHosted)));
            return;
        };

        // A node that missed a membership change may request a stale placement.
        let placed = view.placement.replicas(number).iter().copied();
        let requested: BTreeSet<_> =
            replicas.iter().copied().chain(view.deferred_replica(number, me, &replicas)).collect();
        if requested != placed.chain([me]).collect() {
            drop(reply.send(Err(MoveFailure::OtherPlacement)));
            return;
        }

        tokio::spawn(async move {
            let moved = group.change_members(&replicas, &BTreeSet::new()).await;
            if let Err(error) = &moved {
                tracing::warn!(group = number, %error, "failed to move group");
            }

            drop(reply.send(moved.map_err(|_| MoveFailure::NotChanged)));
        });
    }
}

fn clone_pair((number, group): (&GroupNumber, &OpenGroup)) -> (GroupNumber, OpenGroup) {
    (*number, group.clone())
}
