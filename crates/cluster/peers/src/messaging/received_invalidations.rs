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

/// Whether a node has received all invalidations of a shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[must_use]
pub enum Continuity {
    /// None is known to be missing.
    Complete,
    /// One may be lost, so the shard's cached denials must be cleared.
    Gap,
}

impl ReceivedInvalidations {
    /// Records an invalidation. There is a gap if an earlier one may have been lost.
    pub fn record_invalidation(&mut self, leader: NodeId, shard: ShardId, number: u64) -> Continuity {
        let unknown = Received { leader, term: 0, latest: 0 };
        let received = self.by_shard.entry(shard).or_insert(unknown);
        if received.leader != leader {
            // The sender's next status will show whether it leads the shard.
            return Continuity::Gap;
        }
        let is_gap = number > received.latest + 1;
        received.latest = received.latest.max(number);
        if is_gap { Continuity::Gap } else { Continuity::Complete }
    }

    /// Records a leader's invalidation count. There is a gap if any were missed or the leadership has changed.
    pub fn record_count(&mut self, leader: NodeId, sent: Invalidations) -> Continuity {
        let announced = Received { leader, term: sent.term, latest: sent.sent };
        let received = self.by_shard.entry(sent.shard).or_insert(Received { term: 0, ..announced });
        if received.term > sent.term {
            // The sender is deposed and does not know it yet.
            return Continuity::Complete;
        }
        let is_other = (received.leader, received.term) != (leader, sent.term);
        if !is_other && received.latest >= sent.sent {
            return Continuity::Complete;
        }
        *received = announced;
        Continuity::Gap
    }
}

#[cfg(test)]
mod tests {
    use super::Continuity::{Complete, Gap};
    use super::*;

    #[test]
    fn a_lost_invalidation_is_detected_by_the_next_one_or_by_the_status() {
        let mut received = ReceivedInvalidations::default();
        let sent = |term, sent| Invalidations { shard: 3, term, sent };
        assert_eq!(received.record_count(1, sent(7, 0)), Gap, "nothing is known of a leader that is new");
        assert_eq!(received.record_count(1, sent(7, 0)), Complete);
        assert_eq!(received.record_invalidation(1, 3, 1), Complete);
        assert_eq!(received.record_count(1, sent(7, 1)), Complete, "it was received");
        assert_eq!(received.record_invalidation(1, 3, 3), Gap, "the second was lost");
        assert_eq!(received.record_invalidation(1, 3, 4), Complete);
        assert_eq!(received.record_count(1, sent(7, 5)), Gap, "the fifth was lost");
        assert_eq!(received.record_count(1, sent(7, 5)), Complete, "it is forgotten once");
        assert_eq!(received.record_count(1, sent(7, 4)), Complete, "a status that comes late");
        assert_eq!(received.record_invalidation(1, 3, 5), Complete, "an invalidation that comes late");
        assert_eq!(received.record_count(2, sent(8, 0)), Gap, "another leader");
        assert_eq!(received.record_count(1, sent(7, 9)), Complete, "it is deposed");
        assert_eq!(received.record_invalidation(1, 3, 9), Gap, "from a node that is not known to lead");
        assert_eq!(received.record_count(2, sent(9, 0)), Gap, "the same node leads again");
    }
}
