//! Detects a data directory that was restored from a copy.
//!
//! Such a node has lost votes and log entries that its peers rely on. Each node therefore persists a counter per peer
//! and sends it to that peer, which stores it. If a peer reports a higher value than the node has, the data is an old
//! copy.
//!
//! A counter advances only after the peer acknowledges it. A copy therefore cannot catch up by restarting or by running
//! in a partition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_limiter::Planted;
use tollgate_raft::NodeId;

use crate::messaging::wire::Generation;

/// The stored counters of a node and its peers. Entries of removed nodes are retained, at 48 bytes each.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Generations {
    own: BTreeMap<NodeId, u64>,
    received: BTreeMap<NodeId, Generation>,
    /// A peer that has seen a later generation of this node's data.
    pub(super) outdated_by: Option<NodeId>,
}

impl Generations {
    /// The counter of this node for a peer.
    pub(super) fn own(&self, peer: NodeId) -> u64 {
        self.own.get(&peer).copied().unwrap_or(0)
    }

    /// Returns the latest generation that a peer has reported.
    pub(super) fn received(&self, peer: NodeId) -> Option<Generation> {
        self.received.get(&peer).copied()
    }

    /// Records a peer's generation. Messages may arrive out of order.
    pub(super) fn note(&mut self, peer: NodeId, reported: Generation) {
        let known = self.received.entry(peer).or_insert(reported);
        if known.instance != reported.instance || known.number < reported.number {
            *known = reported;
        }
    }

    /// Advances the counter if the peer has `remembered` the `durable` generation. Marks the data as outdated if the
    /// peer remembers a later one.
    pub(super) fn compare(&mut self, peer: NodeId, durable: Generation, remembered: Generation) {
        if remembered == durable {
            self.own.insert(peer, durable.number + 1);
        } else if remembered.instance == durable.instance
            && remembered.number > durable.number
            && !Planted::CopiedDataDirectory.is_made()
        {
            self.outdated_by.get_or_insert(peer);
        }
        debug_assert!(self.own(peer) >= durable.number, "the counter for node {peer} went back");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generation(instance: u128, number: u64) -> Generation {
        Generation { instance, number }
    }

    #[test]
    fn a_counter_advances_when_acknowledged_and_is_outdated_by_a_higher_one() {
        for (claim, remembered, expected) in [
            ("the peer has not received it yet", generation(7, 4), (5, None)),
            ("the peer has received it", generation(7, 5), (6, None)),
            ("the peer has received a later one", generation(7, 6), (5, Some(2))),
            ("of the node that had this number before", generation(8, 99), (5, None)),
        ] {
            let mut generations = Generations { own: [(2, 5)].into(), ..Generations::default() };
            for _repeated in 0..2 {
                generations.compare(2, generation(7, 5), remembered);
                assert_eq!((generations.own(2), generations.outdated_by), expected, "{claim}");
            }
        }
    }

    #[test]
    fn the_generation_of_a_peer_goes_back_only_with_other_data() {
        let mut generations = Generations::default();
        for (reported, expected) in [((7, 5), (7, 5)), ((7, 6), (7, 6)), ((7, 2), (7, 6)), ((8, 0), (8, 0))] {
            generations.note(2, generation(reported.0, reported.1));
            assert_eq!(generations.received(2), Some(generation(expected.0, expected.1)));
        }
    }
}
