//! Detects lost invalidations of cached denials.
//!
//! A lost invalidation would leave a denial cached until it expires, possibly for hours. A shard's leader therefore
//! numbers its invalidations and includes the count in its status. A node that finds a gap clears the shard's cached
//! denials.

use std::collections::BTreeMap;

use tollgate_limiter::ShardId;
use tollgate_raft::NodeId;

use crate::messaging::wire::Invalidations;

/// The invalidations received from each shard's latest leader.
#[derive(Debug, Default)]
pub struct ReceivedInvalidations {
    by_shard: BTreeMap<ShardId, Received>,
}

#[derive(Clone, Copy, Debug)]
struct Received {
    leader: NodeId,
    /// The leader's term, or 0 until its first status.
    term: u64,
    /// The highest sequence number received.
    latest: u64,
}

impl ReceivedInvalidations {
    /// Records an invalidation. Returns whether an earlier one may have been lost.
    pub fn is_gap_before(&mut self, leader: NodeId, shard: ShardId, number: u64) -> bool {
        let unknown = Received { leader, term: 0, latest: 0 };
        let received = self.by_shard.entry(shard).or_insert(unknown);
        if received.leader != leader {
            // The sender's next status will show whether it leads the shard.
            return true;
        }
        let is_gap = number > received.latest + 1;
        received.latest = received.latest.max(number);
        is_gap
    }

    /// Records a leader's invalidation count. Returns whether any were missed or the leadership has changed.
    pub fn is_behind(&mut self, leader: NodeId, sent: Invalidations) -> bool {
        let announced = Received { leader, term: sent.term, latest: sent.sent };
        let received = self.by_shard.entry(sent.shard).or_insert(Received { term: 0, ..announced });
        if received.term > sent.term {
            // The sender is deposed and does not know it yet.
            return false;
        }
        let is_other = (received.leader, received.term) != (leader, sent.term);
        let is_behind = is_other || received.latest < sent.sent;
        if is_behind {
            *received = announced;
        }
        is_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_invalidation_is_detected_by_the_next_one_or_by_the_status() {
        let mut received = ReceivedInvalidations::default();
        let sent = |term, sent| Invalidations { shard: 3, term, sent };
        assert!(received.is_behind(1, sent(7, 0)), "nothing is known of a leader that is new");
        assert!(!received.is_behind(1, sent(7, 0)));
        assert!(!received.is_gap_before(1, 3, 1));
        assert!(!received.is_behind(1, sent(7, 1)), "it was received");
        assert!(received.is_gap_before(1, 3, 3), "the second was lost");
        assert!(!received.is_gap_before(1, 3, 4));
        assert!(received.is_behind(1, sent(7, 5)), "the fifth was lost");
        assert!(!received.is_behind(1, sent(7, 5)), "it is forgotten once");
        assert!(!received.is_behind(1, sent(7, 4)), "a status that comes late");
        assert!(!received.is_gap_before(1, 3, 5), "an invalidation that comes late");
        assert!(received.is_behind(2, sent(8, 0)), "another leader");
        assert!(!received.is_behind(1, sent(7, 9)), "it is deposed");
        assert!(received.is_gap_before(1, 3, 9), "from a node that is not known to lead");
        assert!(received.is_behind(2, sent(9, 0)), "the same node leads again");
    }
}
