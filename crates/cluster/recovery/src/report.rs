//! What the survivors of a cluster have.

use tollgate_metadata::NodeId;

/// Where each state of the successor comes from.
#[derive(Clone, Debug)]
pub struct Report {
    /// The survivors, in the order in which they were given.
    pub survivors: Vec<Standing>,
    /// The source of the limits, tokens and providers.
    pub metadata: Origin,
    /// The source of each shard; `None` if it starts empty.
    pub shards: Vec<Option<Origin>>,
    /// The source of each job group; `None` if it starts empty.
    pub job_groups: Vec<Option<Origin>>,
    /// The number of buckets that hold usage, including plain counters.
    pub buckets: usize,
}

/// The replica from which a state is taken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Origin {
    /// The survivor's number.
    pub survivor: usize,
    /// The time of the replica's last change, in Unix milliseconds. `None` if it has had none.
    pub changed_ms: Option<i64>,
    /// The term and index of its last log entry. They tell which of two replicas of a group is ahead.
    pub log_end: (u64, u64),
}

/// How much one survivor has.
#[derive(Clone, Debug)]
pub struct Standing {
    /// Its node.
    pub node: NodeId,
    /// The number of states of which it has a replica.
    pub replicas: usize,
    /// The number of those that no other survivor is ahead of.
    pub latest: usize,
    /// The replicas that it cannot read, each with the reason.
    pub damage: Vec<String>,
}

impl Report {
    /// Returns the number of the survivor with the most up-to-date replicas. The first one wins a tie.
    pub fn best(&self) -> usize {
        let ranked = self.survivors.iter().enumerate().rev().max_by_key(|(_, found)| (found.latest, found.replicas));
        ranked.map_or(0, |(number, _)| number)
    }

    /// Returns whether every shard and job group has survived, and no replica is damaged.
    pub fn is_complete(&self) -> bool {
        self.shards.iter().chain(&self.job_groups).all(Option::is_some)
            && self.survivors.iter().all(|survivor| survivor.damage.is_empty())
    }
}
