//! Tracks the protocol revision of each peer, across restarts.
//!
//! A peer's own report takes precedence. A peer that has not reported since this node started may have been rolled back
//! or replaced in the meantime, so its stored revision counts only together with the records of a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use tollgate_raft::NodeId;

use super::generations::Generations;
use crate::messaging::wire::{Feature, REVISION};

/// The revision that each peer last reported to one node; 0 for release `29a42c8`.
pub(super) type Record = BTreeMap<NodeId, u32>;

/// A [`Record`] on disk.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct StoredRecord {
    /// The generations that were saved with the record.
    pub(super) generations: Generations,
    pub(super) record: Record,
}

impl StoredRecord {
    /// Discards the record if an older release has run since, which advances the generations without updating it.
    pub(super) fn validate(self, current: &Generations) -> Record {
        if self.generations == *current { self.record } else { Record::new() }
    }
}

/// This node's knowledge of its peers' revisions. Each map has at most one entry per node number.
#[derive(Default)]
pub(super) struct Revisions {
    me: NodeId,
    members: BTreeSet<NodeId>,
    /// Reports to this process.
    reported: Record,
    /// Reports to earlier processes, from the peers that are not in `reported`.
    stored: Record,
    /// The records of other members.
    witnessed: BTreeMap<NodeId, Record>,
    /// True if a wait for the current members' reports has timed out.
    pub(super) is_overdue: bool,
}

impl Revisions {
    pub(super) fn new(me: NodeId, stored: Record) -> Self {
        Self { me, stored, ..Self::default() }
    }

    /// Sets the members and forgets those that left, because an older release may reuse their numbers.
    pub(super) fn set_members(&mut self, members: &BTreeSet<NodeId>) {
        // Absence alone proves nothing, because the membership is incomplete while the log is replayed.
        for left in self.members.difference(members) {
            self.stored.remove(left);
            self.witnessed.remove(left);
            for record in self.witnessed.values_mut() {
                record.remove(left);
            }
        }
        self.reported.retain(|node, _| members.contains(node));
        self.is_overdue &= self.members == *members;
        self.members.clone_from(members);
    }

    pub(super) fn note_report(&mut self, peer: NodeId, revision: u32) {
        self.stored.remove(&peer);
        self.reported.insert(peer, revision);
    }

    pub(super) fn note_record(&mut self, witness: NodeId, mut record: Record) {
        if self.members.contains(&witness) {
            record.retain(|node, _| self.members.contains(node));
            self.witnessed.insert(witness, record);
        }
    }

    pub(super) fn reported(&self, peer: NodeId) -> Option<u32> {
        self.reported.get(&peer).copied()
    }

    /// Returns the record to store and share. It excludes other nodes' records, so stale values cannot circulate.
    pub(super) fn record(&self) -> Record {
        self.stored.iter().chain(&self.reported).map(|(node, revision)| (*node, *revision)).collect()
    }

    /// Returns the peers whose records to request; none once every member has reported.
    pub(super) fn witnesses(&self) -> Vec<NodeId> {
        let is_needed = self.peers().any(|peer| self.reported(peer).is_none());
        let capable = self.reported.iter().filter(|(_, revision)| is_needed && Feature::Revisions.is_in(**revision));
        capable.map(|(node, _)| *node).collect()
    }

    /// Returns the highest revision that all nodes are known to support.
    pub(super) fn common(&self) -> u32 {
        let own = if self.members.contains(&self.me) { REVISION } else { 0 };
        self.peers().map(|peer| self.range(peer).map_or(0, |range| *range.start())).fold(own, u32::min)
    }

    pub(super) fn lacks(&self, peer: NodeId, feature: Feature) -> bool {
        self.range(peer).is_some_and(|range| !feature.is_in(*range.end()))
    }

    pub(super) fn any_lacks(&self, feature: Feature) -> bool {
        self.peers().any(|peer| self.lacks(peer, feature))
    }

    /// Returns whether `feature` may be used, or `None` while missing reports are worth waiting for. Once they are
    /// overdue, the available records decide even without a majority.
    pub(super) fn presumed_support(&self, feature: Feature) -> Option<bool> {
        if feature.is_in(self.common()) {
            return Some(true);
        }
        let supports = |peer| {
            let recorded =
                self.witnessed.values().chain([&self.stored]).filter_map(|record| record.get(&peer).copied());
            self.reported(peer).or(recorded.min()).is_some_and(|revision| feature.is_in(revision))
        };
        (self.is_overdue || self.any_lacks(feature))
            .then(|| self.members.contains(&self.me) && self.peers().all(supports))
    }

    /// Returns the other members, and the joining nodes that have reported.
    fn peers(&self) -> impl Iterator<Item = NodeId> {
        let joining = self.reported.keys().filter(|node| !self.members.contains(node));
        self.members.iter().chain(joining).copied().filter(|node| *node != self.me)
    }

    /// Returns the revisions that a peer may have, or `None` if they are unknown.
    fn range(&self, peer: NodeId) -> Option<RangeInclusive<u32>> {
        if let Some(revision) = self.reported(peer) {
            return Some(revision..=revision);
        }
        let has_majority = 2 * (self.witnessed.len() + 1) > self.members.len();
        let revisions = self.witnessed.values().chain([&self.stored]).filter_map(|record| record.get(&peer).copied());
        has_majority.then_some(revisions.clone().min()?..=revisions.max()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messaging::wire::Generation;

    fn of_third(revision: Option<u32>) -> Record {
        revision.map(|revision| (3, revision)).into_iter().collect()
    }

    /// Node 1 after a restart, with node 2 up and node 3 down.
    fn restarted(stored: Option<u32>) -> Revisions {
        let mut revisions = Revisions::new(1, of_third(stored));
        revisions.set_members(&BTreeSet::new());
        revisions.set_members(&[1, 2, 3].into());
        revisions.note_report(2, REVISION);
        revisions
    }

    #[test]
    fn stored_revisions_decide_once_reports_are_overdue() {
        for (stored, expected) in [(Some(8), true), (Some(7), false), (None, false)] {
            let mut revisions = restarted(stored);
            assert_eq!(revisions.presumed_support(Feature::Counters), None);
            revisions.is_overdue = true;
            revisions.set_members(&[1, 2, 3].into());
            assert_eq!(revisions.presumed_support(Feature::Counters), Some(expected));
            revisions.set_members(&[1, 2, 3, 4].into());
            assert_eq!(revisions.presumed_support(Feature::Counters), None);
        }
    }

    #[test]
    fn a_majority_determines_the_revision_of_a_node_that_is_down() {
        for (claim, stored, witnessed, expected) in [
            ("both know it", Some(5), Some(5), (5, false)),
            ("this node joined later", None, Some(5), (5, false)),
            ("the witness joined later", Some(5), None, (5, false)),
            ("the witness saw a rollback", Some(5), Some(2), (2, false)),
            ("this node saw a rollback", Some(2), Some(5), (2, false)),
            ("it was never upgraded", Some(2), Some(2), (2, true)),
            ("it never reported", None, None, (0, false)),
        ] {
            let mut revisions = restarted(stored);
            assert_eq!((revisions.common(), revisions.witnesses()), (0, vec![2]), "{claim}");
            revisions.note_record(2, of_third(witnessed));
            assert_eq!((revisions.common(), revisions.any_lacks(Feature::LlmExtensions)), expected, "{claim}");
            assert_eq!(revisions.record().get(&3).copied(), stored, "{claim}");
        }
    }

    #[test]
    fn a_report_overrides_all_records() {
        for (recorded, reported) in [(5, 0), (0, 5)] {
            let mut revisions = restarted(Some(recorded));
            revisions.note_record(2, of_third(Some(recorded)));
            revisions.note_report(3, reported);
            assert_eq!((revisions.common(), revisions.record()[&3]), (reported, reported));
            assert!(revisions.witnesses().is_empty());
        }
    }

    #[test]
    fn a_joining_node_inherits_no_revision() {
        let mut revisions = restarted(Some(5));
        revisions.note_record(2, of_third(Some(5)));
        revisions.set_members(&[1, 2].into());
        assert_eq!(revisions.common(), REVISION);
        revisions.note_report(4, 2);
        assert_eq!(revisions.common(), 2);
        revisions.set_members(&[1, 2, 3].into());
        assert_eq!(revisions.common(), 0);
    }

    #[test]
    fn an_older_peer_is_not_asked_for_its_record() {
        let mut revisions = restarted(Some(5));
        revisions.note_report(2, 5);
        assert!(revisions.witnesses().is_empty());
    }

    #[test]
    fn running_an_older_release_invalidates_the_stored_record() {
        let stored = || StoredRecord { generations: Generations::default(), record: of_third(Some(5)) };
        let mut generations = Generations::default();
        assert_eq!(stored().validate(&generations), of_third(Some(5)));
        generations.note(2, Generation { instance: 7, number: 1 });
        assert_eq!(stored().validate(&generations), Record::new());
    }
}
