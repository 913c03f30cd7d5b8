//! Selects the latest replica of each state among the survivors, and builds the successor from those.
//!
//! The selection is Raft's rule for elections: the replica whose log ends in the highest term, and then at the highest
//! index. If a majority of a group has survived, that one has every committed entry.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tollgate_limiter::{Planted, ShardId};
use tollgate_metadata::state::ClusterState;
use tollgate_node::{FallbackJournal, IgnoredLimits, Layout, NodeIdentity};
use tollgate_peers::groups::ShardState;
use tollgate_storage::RecordStorage;

use crate::survivor::{Rank, Replica, Survivor};
use crate::{NewCluster, Origin, RecoveryError, Report, Standing, Stores};

/// The states that a recovery would keep. The shards are in memory, as they are in a node.
pub struct Recovery {
    survivors: Vec<Survivor>,
    metadata: ClusterState,
    shards: BTreeMap<ShardId, ShardState>,
    /// The records of each job group that has survived.
    jobs: Vec<Option<Arc<dyn RecordStorage>>>,
    report: Report,
}

/// The search for the latest replica of one state.
struct Election<S> {
    /// The rank of each survivor's latest replica.
    ranks: BTreeMap<usize, Rank>,
    winner: Option<(usize, Replica<S>)>,
}

impl<S> Default for Election<S> {
    fn default() -> Self {
        Self { ranks: BTreeMap::new(), winner: None }
    }
}

impl<S> Election<S> {
    fn offer(&mut self, survivor: usize, replica: Replica<S>) {
        let rank = self.ranks.entry(survivor).or_insert(replica.rank);
        *rank = replica.rank.max(*rank);
        let is_ahead = |winner: &Replica<S>| replica.rank > winner.rank && !Planted::StaleSurvivorWins.is_made();
        if self.winner.as_ref().is_none_or(|(_, winner)| is_ahead(winner)) {
            self.winner = Some((survivor, replica));
        }
    }

    /// Returns the winner, and credits the survivors.
    fn finish(self, standings: &mut [Standing]) -> Option<(Origin, S)> {
        let (survivor, Replica { rank, changed_ms, state }) = self.winner?;
        for (other, other_rank) in self.ranks {
            standings[other].replicas += 1;
            standings[other].latest += usize::from(other_rank >= rank);
        }
        Some((Origin { survivor, changed_ms, log_end: (rank.1.term, rank.1.index) }, state))
    }
}

impl Recovery {
    /// Reads the survivors, and changes nothing. A replica that cannot be read is reported and left out.
    ///
    /// # Errors
    /// Fails unless the survivors belong to one cluster, and one of them has its metadata.
    pub async fn plan(survivors: Vec<Stores>) -> Result<Self, RecoveryError> {
        let open = |(number, stores)| Survivor::new(stores).ok_or(RecoveryError::NoCluster(number));
        let survivors = survivors.into_iter().enumerate().map(open).collect::<Result<Vec<_>, _>>()?;
        if let Some(other) = survivors.iter().position(|other| other.identity.cluster != survivors[0].identity.cluster)
        {
            let predecessor = survivors[0].metadata().await?.and_then(|first| first.state.history().predecessor);
            let is_repeated = predecessor.is_some() && predecessor == survivors[other].identity.cluster;
            return Err(if is_repeated {
                RecoveryError::AlreadyRecovered(other)
            } else {
                RecoveryError::OtherCluster(other)
            });
        }
        let standing =
            |survivor: &Survivor| Standing { node: survivor.identity.node, replicas: 0, latest: 0, damage: Vec::new() };
        let mut standings: Vec<_> = survivors.iter().map(standing).collect();

        let (origin, metadata) = elect_metadata(&survivors, &mut standings).await?;
        let identity = metadata.identity().expect("a replica of the metadata has an identity");
        let layout = Layout::new(identity, metadata.sharing());
        let mut shards: Vec<Election<ShardState>> = (0..identity.shards).map(|_| Election::default()).collect();
        let mut jobs: Vec<Election<_>> = (0..identity.job_groups).map(|_| Election::default()).collect();
        for (number, (survivor, standing)) in survivors.iter().zip(&mut standings).enumerate() {
            for (group, first) in (0..).map_while(|group| Some((group, layout.first_shards(group)?))) {
                let found = or_damaged(survivor.shards(group, &first).await, &format!("group {group}"), standing);
                found.into_iter().for_each(|(shard, replica)| shards[shard as usize].offer(number, replica));
            }
            for (index, election) in (0..).zip(&mut jobs) {
                let found =
                    or_damaged(survivor.jobs(identity.shards + index).await, &format!("job group {index}"), standing);
                found.into_iter().for_each(|replica| election.offer(number, replica));
            }
        }

        let (shard_origins, shards): (Vec<_>, Vec<_>) =
            shards.into_iter().map(|election| election.finish(&mut standings).unzip()).unzip();
        let (job_groups, jobs) = jobs.into_iter().map(|election| election.finish(&mut standings).unzip()).unzip();
        let shards: BTreeMap<_, _> = (0..).zip(shards).filter_map(|(shard, state)| Some((shard, state?))).collect();
        let buckets = shards.values().map(|shard| shard.granted_buckets()).sum();
        let report = Report { survivors: standings, metadata: origin, shards: shard_origins, job_groups, buckets };
        Ok(Self { survivors, metadata, shards, jobs, report })
    }

    /// Returns where each state comes from.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Returns the latest metadata of the lost cluster.
    pub fn metadata(&self) -> &ClusterState {
        &self.metadata
    }

    /// Returns the identity of the first survivor, whose node the successor continues.
    pub fn node(&self) -> NodeIdentity {
        self.survivors[0].identity
    }

    /// Writes the successor. The survivors stay unchanged.
    ///
    /// # Errors
    /// Fails if a survivor cannot be read, or the new stores cannot be written.
    pub async fn write(self, cluster: &NewCluster) -> Result<(), RecoveryError> {
        let groups = (self.report.shards.len() as u32..).zip(self.jobs.iter().zip(&self.report.job_groups));
        for (group, (records, origin)) in groups {
            if let Some((records, origin)) = records.as_ref().zip(*origin) {
                self.survivors[origin.survivor].copy_jobs((group, &**records), cluster.records(group).await?).await?;
            }
        }

        // The successor is charged for what the survivors admitted without a quorum.
        let journals = self.survivors.iter().map(|survivor| Arc::clone(&survivor.stores.storage));
        FallbackJournal::merge(journals.collect(), &*cluster.stores.storage).await?;
        IgnoredLimits::load(&*self.survivors[0].stores.storage)?
            .save(&*cluster.stores.storage, self.metadata.cluster_version())
            .await?;
        Ok(cluster.create(self.metadata, self.shards).await?)
    }
}

async fn elect_metadata(
    survivors: &[Survivor],
    standings: &mut [Standing],
) -> Result<(Origin, ClusterState), RecoveryError> {
    let (mut election, mut first_founding) = (Election::default(), None);
    for (number, (survivor, standing)) in survivors.iter().zip(&mut *standings).enumerate() {
        let found = or_damaged(survivor.metadata().await, "the metadata group", standing);

        // Clusters with the same founders have the same ID.
        let founding = found.as_ref().and_then(|replica| Some(replica.state.identity()?.founding_id()));
        if founding.is_some_and(|founding| *first_founding.get_or_insert(founding) != founding) {
            return Err(RecoveryError::OtherCluster(number));
        }
        found.into_iter().for_each(|replica| election.offer(number, replica));
    }
    let elected = election.finish(standings);
    let damage = standings.iter().find_map(|standing| standing.damage.first().cloned());
    elected.ok_or_else(|| RecoveryError::NoMetadata(damage.unwrap_or_else(|| "its log is empty".to_owned())))
}

fn or_damaged<T: Default>(read: io::Result<T>, name: &str, standing: &mut Standing) -> T {
    read.inspect_err(|error| standing.damage.push(format!("{name}: {error}"))).unwrap_or_default()
}
