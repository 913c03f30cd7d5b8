//! Starts and resumes the moves of shards out of the groups that this node leads, and accepts those into them.

use std::sync::Arc;

use tokio::sync::oneshot;
use tollgate_limiter::ShardId;
use tollgate_metadata::GroupNumber;
use tollgate_metadata::view::View;
use tollgate_peers::messaging::wire::ShardImport;
use tollgate_raft::{Residence, Stage};

use super::{Leaderships, Phase};
use crate::node::leader_actor::LeaderRequest;
use crate::node::shard_move::{Departure, Mover, commit_import};

impl Leaderships {
    /// Forgets the moves that have ended, and resumes those of sealed shards.
    pub(super) fn follow_moves(&mut self) {
        let mut sealed = Vec::new();
        for (number, led) in &mut self.groups {
            led.moves.retain(|_, running| !running.has_ended());
            let Some(group) = led.group.shard().filter(|_| led.phase == Phase::Serving) else { continue };
            for hosted in group.state().shards() {
                let is_sealed = matches!(hosted.residence.stage, Stage::Sealed { .. });
                if is_sealed && !led.moves.contains_key(&hosted.shard) && led.is_held() && !self.is_stopping {
                    sealed.push((*number, hosted.shard, hosted.residence.moves));
                }
            }
        }
        sealed.into_iter().for_each(|(number, shard, moves)| self.run_move(number, shard, moves, None));
    }

    /// Starts moving one misplaced shard if no move is in progress. The shard's requests wait until the move completes.
    pub(super) fn start_move(&mut self) {
        let view = self.args.view.load_full();
        let is_busy = self.groups.values().flat_map(|led| led.moves.values()).any(|running| !running.has_ended());
        if view.shared_groups.is_empty() || is_busy || self.is_stopping {
            return;
        }

        let due = self.actors.iter().find(|(shard, (assignment, _))| {
            let to = view.group_of(**shard);
            let is_serving = self.led(assignment).is_some_and(|led| led.phase == Phase::Serving);
            to != assignment.group
                && is_serving
                && self.is_ready(to, &view)
                && self.args.slots[**shard as usize].is_leading()
        });
        if let Some((shard, (assignment, actor))) = due {
            let departure = Departure { to: view.group_of(*shard), handed_over: actor.send(LeaderRequest::HandOver) };
            self.run_move(assignment.group, *shard, assignment.moves, Some(departure));
        }
    }

    /// Returns whether a group has a live leader, a quorum and exactly its planned replicas.
    fn is_ready(&self, group: GroupNumber, view: &View) -> bool {
        let has_quorum = self.args.quorums.is_group_present(group);
        self.args.routes.led(group).filter(|_| has_quorum).is_some_and(|(led, leader)| {
            let is_alive = leader == self.args.hosting.me || self.args.hosting.peers.is_alive(leader);
            view.placement.has_replicas(group, &led.members) && is_alive && !self.args.routes.is_draining(leader)
        })
    }

    fn run_move(&mut self, number: GroupNumber, shard: ShardId, moves: u32, departure: Option<Departure>) {
        let Some(led) = self.groups.get_mut(&number) else { return };
        let Some(proposer) = led.proposer().cloned() else { return };
        let (hosting, routes) = (self.args.hosting.clone(), Arc::clone(&self.args.routes));
        let mover = Mover { shard, moves, proposer, hosting, routes, supervisor: self.supervisor.clone() };
        led.moves.insert(shard, mover.start(departure));
    }

    /// Commits a piece of an arriving shard. Drops `reply` unless this node leads the target group.
    pub(crate) fn import(&self, import: ShardImport, reply: oneshot::Sender<Option<Residence>>) {
        let proposer = self.groups.get(&import.group).and_then(|led| led.proposer());
        let is_known = (import.shard as usize) < self.args.inboxes.len();
        if let Some(proposer) = proposer.filter(|proposer| is_known && !proposer.is_backlogged()) {
            commit_import(proposer, import, reply);
        }
    }
}
