//! Describes this node's leaderships to its peers.

use tollgate_metadata::GroupNumber;
use tollgate_peers::groups::known_time;
use tollgate_peers::messaging::wire::{Invalidations, LeadershipInfo, ShardClaim};
use tollgate_raft::{NodeId, Planted, term_of};

use super::{Leaderships, LedGroup, Phase};

/// The leaderships in a node's status.
#[derive(Default)]
pub(crate) struct Announcement {
    pub(crate) leads: Vec<LeadershipInfo>,
    pub(crate) claims: Vec<ShardClaim>,
    /// These counts let peers detect lost messages.
    pub(crate) invalidations: Vec<Invalidations>,
}

impl Leaderships {
    /// Returns the leaderships to announce to peers, excluding those being handed over.
    pub(crate) fn announced(&self) -> Announcement {
        let mut all = Announcement::default();
        for (group, led) in self.groups.iter().filter(|(_, led)| led.phase == Phase::Serving) {
            let claim = |shard, moves, is_moving| ShardClaim { shard, group: *group, moves, is_moving };
            let served = self.actors_of(*group).filter(|(shard, ..)| !led.moves.contains_key(shard));
            let served = served.map(|(shard, assignment, _)| claim(shard, assignment.moves, false));
            let moving = led.moves.iter().map(|(shard, running)| claim(*shard, running.moves, true));
            let claims: Vec<ShardClaim> = served.chain(moving).collect();

            // An empty group is announced too, because shards may move there.
            if claims.is_empty() && !(led.group.shard().is_some() && !self.is_stopping && led.is_held()) {
                continue;
            }

            let invalidations = |claim: &ShardClaim| {
                let sent = self.args.inboxes.get(claim.shard as usize)?.invalidations();
                let term = u64::from(claim.moves) << 32 | term_of(led.leadership);
                Some(Invalidations { shard: claim.shard, term, sent })
            };
            all.invalidations.extend(claims.iter().filter_map(invalidations));
            all.leads.push(self.describe(*group, led));
            all.claims.extend(claims);
        }
        all
    }

    fn describe(&self, number: GroupNumber, led: &LedGroup) -> LeadershipInfo {
        let (voters, all, view) = (led.group.voters(), led.group.members(), self.args.view.load());

        // Omit learners that await promotion, or an interrupted move would look complete and never be retried.
        let is_joining = |node: &NodeId| !voters.contains(node) && view.placement.replicas(number).contains(node);
        let lists_all = Planted::LearnerNeverPromoted.is_made();
        let members = all.iter().copied().filter(|node| lists_all || !is_joining(node)).collect();

        let (clock, lead_ns) = (&*self.args.hosting.environment.clock, self.args.settings.leader.horizon_lead_ns);
        let shards = led.group.shard().map(|group| group.state().shards()).unwrap_or_default();
        let recovering = shards.iter().any(|hosted| {
            let now = known_time(&hosted.state, clock);
            now.is_some_and(|now| hosted.state.read(|state| state.is_recovering(now, lead_ns)))
        });
        let settled = led.group.is_settled() && voters == all;
        LeadershipInfo { group: number, term: term_of(led.leadership), members, settled, recovering }
    }
}
