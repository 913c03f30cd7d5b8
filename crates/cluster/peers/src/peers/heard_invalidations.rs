//! Counters of the denial invalidations received from each shard.
//!
//! A lost invalidation would deny until the time that was told, possibly for hours. So the leader of a shard numbers them, and tells their
//! number with its status; who finds that one is missing forgets all that it remembers of the shard.

use std::collections::BTreeMap;

use tollgate_limiter::ShardId;
use tollgate_raft::NodeId;

use crate::peers::wire::Invalidations;

/// The invalidations that were heard of, of each shard's latest leader.
#[derive(Debug, Default)]
pub struct HeardInvalidations {
    by_shard: BTreeMap<ShardId, Heard>,
}

#[derive(Clone, Copy, Debug)]
struct Heard {
    leader: NodeId,
    /// Of its leadership; 0 before it was told.
    term: u64,
    /// The number of the latest.
    latest: u64,
}

impl HeardInvalidations {
    /// Takes an invalidation of this number; whether one before it may have been lost.
    pub fn is_gap_before(&mut self, leader: NodeId, shard: ShardId, number: u64) -> bool {
        let unknown = Heard { leader, term: 0, latest: 0 };
        let heard = self.by_shard.entry(shard).or_insert(unknown);
        if heard.leader != leader {
            // Its status will tell whether it leads the shard.
            return true;
        }
        let is_gap = number > heard.latest + 1;
        heard.latest = heard.latest.max(number);
        is_gap
    }

    /// Takes what a leader says that it has sent; whether some of it was not heard of, or it leads the shard anew.
    pub fn is_behind(&mut self, leader: NodeId, sent: Invalidations) -> bool {
        let told = Heard { leader, term: sent.term, latest: sent.sent };
        let heard = self.by_shard.entry(sent.shard).or_insert(Heard { term: 0, ..told });
        if heard.term > sent.term {
            // It is deposed, and does not know it yet.
            return false;
        }
        let is_other = (heard.leader, heard.term) != (leader, sent.term);
        let is_behind = is_other || heard.latest < sent.sent;
        if is_behind {
            *heard = told;
        }
        is_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_invalidation_is_noticed_by_the_next_or_by_the_status() {
        let mut heard = HeardInvalidations::default();
        let sent = |term, sent| Invalidations { shard: 3, term, sent };
        assert!(heard.is_behind(1, sent(7, 0)), "nothing is known of a leader that is new");
        assert!(!heard.is_behind(1, sent(7, 0)));
        assert!(!heard.is_gap_before(1, 3, 1));
        assert!(!heard.is_behind(1, sent(7, 1)), "it was heard of");
        assert!(heard.is_gap_before(1, 3, 3), "the second was lost");
        assert!(!heard.is_gap_before(1, 3, 4));
        assert!(heard.is_behind(1, sent(7, 5)), "the fifth was lost");
        assert!(!heard.is_behind(1, sent(7, 5)), "it is forgotten once");
        assert!(!heard.is_behind(1, sent(7, 4)), "a status that comes late");
        assert!(!heard.is_gap_before(1, 3, 5), "an invalidation that comes late");
        assert!(heard.is_behind(2, sent(8, 0)), "another leader");
        assert!(!heard.is_behind(1, sent(7, 9)), "it is deposed");
        assert!(heard.is_gap_before(1, 3, 9), "of one who is not known to lead");
        assert!(heard.is_behind(2, sent(9, 0)), "the same node leads anew");
    }
}
