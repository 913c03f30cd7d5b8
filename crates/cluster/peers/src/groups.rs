//! The groups of a cluster, and the time of a shard as its replica knows it.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tollgate_kv::{Store, StoreError};
use tollgate_limiter::{Applied, ArrivalWitness, ClockReading, Command, ShardClock, ShardId, ShardTime, State};
use tollgate_metadata::state::ClusterState;
use tollgate_raft::codec::{DecodeError, decode};
use tollgate_raft::{Arrival, Group, Machine, Replica, StoredGroup, StoredMachine};
use tollgate_storage::GroupId;

use crate::environment::Clock;
use crate::peers::wire::SeenTime;

/// The group of one shard.
pub type ShardGroup = Group<ShardState>;

/// The number of the group of a shard, or of jobs. Group 0 is the cluster's own.
pub fn group_of(shard: ShardId) -> GroupId {
    GroupId(shard + 1)
}

/// The state of a shard, as its group replicates it.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct ShardState(State);

impl Deref for ShardState {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

impl Machine for ShardState {
    type Command = Command;
    type Applied = Applied;
    type Reading = ClockReading;

    // Repeats the default to compile it here, with full optimization: decisions wait for these commands.
    fn decode_command(bytes: &[u8]) -> Result<Command, DecodeError> {
        decode(bytes)
    }

    fn apply(&mut self, command: &Command) -> Applied {
        self.0.apply(command)
    }

    fn encoded_bytes(&self) -> usize {
        /// A key, a ceiling and the limit's share.
        const BYTES_PER_BUCKET: usize = 32;
        self.0.granted_buckets() * BYTES_PER_BUCKET
    }
}

/// The arrival of a shard's last stamp, as its clock needs it.
pub fn seen(arrival: Option<Arrival<ClockReading>>) -> Option<ArrivalWitness> {
    arrival.map(|Arrival { at, is_from_proposer, opened }| ArrivalWitness {
        at,
        was_there: is_from_proposer,
        since: opened,
    })
}

/// The time of a shard as its replica here knows it; `None` before the first stamp. Late where nobody here saw the shard's clock run.
pub fn known_time(group: &ShardGroup, clock: &dyn Clock) -> Option<ShardTime> {
    let (stamp, arrival) = group.state().read_arrival(|state| state.stamp());
    let (stamp, reading) = (stamp?, clock.read());
    let clock = ShardClock::witnessed(stamp, seen(arrival), reading);
    Some(clock.unwrap_or_else(|| ShardClock::seen(stamp, reading.mono_ns)).now(reading.mono_ns))
}

/// Reading of a shard's clock, if it was seen running here.
pub fn seen_time(group: &ShardGroup, clock: &dyn Clock) -> SeenTime {
    let (stamp, arrival) = group.state().read_arrival(|state| state.stamp());
    let reading = clock.read();
    let clock = stamp.and_then(|stamp| ShardClock::witnessed(stamp, seen(arrival), reading));
    SeenTime { stamped: stamp.map(|stamp| stamp.at), now: clock.map(|mut clock| clock.now(reading.mono_ns)) }
}

/// Group 0, which replicates the cluster's own state.
pub type MetaGroup = Group<MetaState>;

/// The cluster's own state, as group 0 replicates it.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct MetaState(ClusterState);

impl Deref for MetaState {
    type Target = ClusterState;

    fn deref(&self) -> &ClusterState {
        &self.0
    }
}

impl Machine for MetaState {
    type Command = tollgate_metadata::state::Command;
    type Applied = tollgate_metadata::state::Applied;
    /// Group 0 keeps no time.
    type Reading = ();

    fn apply(&mut self, command: &Self::Command) -> Self::Applied {
        self.0.apply(command)
    }

    fn encoded_bytes(&self) -> usize {
        self.0.encoded_bytes()
    }
}

/// A group of jobs.
pub type JobGroup = StoredGroup<JobState>;

/// The state of a job group, which its records hold.
#[derive(Debug)]
pub struct JobState;

impl StoredMachine for JobState {
    type Command = tollgate_jobs::Command;
    type Applied = tollgate_jobs::Applied;
    type Reading = ClockReading;

    fn apply(store: &mut dyn Store, index: u64, command: &Self::Command) -> Result<Self::Applied, StoreError> {
        tollgate_jobs::apply(store, index, command)
    }
}

/// A group that is kept here, besides group 0.
#[derive(Clone, Debug)]
pub enum KeptGroup {
    /// That of a shard.
    Shard(Arc<ShardGroup>),
    /// One of jobs.
    Jobs(Arc<JobGroup>),
}

impl KeptGroup {
    /// The group of a shard, if it is one.
    pub fn shard(&self) -> Option<&Arc<ShardGroup>> {
        match self {
            Self::Shard(group) => Some(group),
            Self::Jobs(_) => None,
        }
    }

    /// The group of jobs, if it is one.
    pub fn jobs(&self) -> Option<&Arc<JobGroup>> {
        match self {
            Self::Shard(_) => None,
            Self::Jobs(group) => Some(group),
        }
    }

    /// The position in the log, and a hash of the state there, if one is wanted of a state at this position.
    pub fn fingerprint(&self, is_wanted: impl FnOnce(u64) -> bool) -> Option<(u64, u128)> {
        match self {
            Self::Shard(group) => group.state().fingerprint(is_wanted),
            Self::Jobs(group) => group.state().fingerprint(is_wanted),
        }
    }
}

impl Deref for KeptGroup {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        match self {
            Self::Shard(group) => group,
            Self::Jobs(group) => group,
        }
    }
}

/// The groups that are kept here. Those of jobs have the numbers behind the shards'.
pub type OpenGroups = Arc<ArcSwap<BTreeMap<ShardId, KeptGroup>>>;
