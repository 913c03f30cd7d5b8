//! Dispatches incoming Raft requests to the replicas on this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use openraft::alias::SnapshotOf;
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use serde::Serialize;

use crate::calls::{Call, RaftCall, RaftRefusal, RaftRequest, SnapshotPart};
use crate::codec::encode;
use crate::heartbeats::HeartbeatAnswer;
use crate::plausible::{is_append_plausible, is_plausible};
use crate::receiving::{self, Turns};
use crate::replica::Replica;
use crate::types::{AppendEntries, LogId, NodeId, SnapshotData, TypeConfig};
use crate::wire::AppendResponse;

/// The replicas hosted by this node, indexed by group number.
#[derive(Default)]
pub struct HostedGroups {
    replicas: Mutex<BTreeMap<u32, Arc<Replica>>>,
    turns: Turns,
}

impl HostedGroups {
    /// Sets the size of the largest snapshot that this node receives into memory. There is no limit by default.
    pub fn limit_snapshots(&self, max_bytes: u64) {
        self.turns.set_max_bytes(max_bytes);
    }

    /// Handles a request from the node `from` and returns the encoded response.
    pub fn answer(&self, from: NodeId, call: RaftCall) -> BoxFuture<'static, Vec<u8>> {
        match call.0 {
            Call::Group(group, request) => match self.replica(group) {
                Some(replica) => {
                    let turns = self.turns.clone();
                    async move { answer(&replica, from, request, &turns).await }.boxed()
                }
                None => std::future::ready(encode(&Err::<(), _>(RaftRefusal::NotHosted))).boxed(),
            },
            // One message carries the heartbeats of all groups that share a leader. Handle them concurrently.
            Call::Heartbeats(heartbeats) => {
                let answers: Vec<_> = heartbeats
                    .into_iter()
                    .map(|(group, request)| {
                        let replica = self.replica(group);
                        async move {
                            let replica = replica.ok_or(RaftRefusal::NotHosted)?;
                            check(&replica, from, is_append_plausible(from, replica.term(), &request))?;
                            append(&replica, request).await
                        }
                    })
                    .collect();

                async move { encode(&join_all(answers).await) }.boxed()
            }
        }
    }

    /// Registers a replica to receive requests from other nodes.
    pub(crate) fn add(&self, replica: Arc<Replica>) {
        let id = replica.id();
        let other = self.replicas.lock().insert(id.0, replica);
        debug_assert!(other.is_none(), "group {id} is hosted twice");
    }

    /// Unregisters a group. Later requests for it are rejected as not hosted.
    pub fn remove(&self, group: u32) {
        self.replicas.lock().remove(&group);
    }

    /// The replica of a group, if this node hosts one.
    pub fn replica(&self, group: u32) -> Option<Arc<Replica>> {
        self.replicas.lock().get(&group).cloned()
    }
}

/// Handles an append request or heartbeat, and records the commit position if the sender is the current leader.
async fn append(group: &Replica, request: AppendEntries) -> HeartbeatAnswer {
    // Retried requests would otherwise accumulate in Raft while it waits for disk space.
    if group.takes_nothing() {
        return Err(RaftRefusal::DiskFull);
    }

    if let Some(fence) = group.unset_fence() {
        fence.set(&request).await.map_err(stopped)?;
    }

    // A heartbeat must not wait for a snapshot installation, which would delay the other groups in its batch.
    let ((incoming, _), is_heartbeat) = (group.receiving(), request.entries.is_empty());
    let _no_installation = if is_heartbeat { None } else { Some(incoming.read().await) };
    let committed = request.leader_commit;
    let appended = group.raft().append_entries(request).await;
    let answer = AppendResponse::of(&appended.map_err(stopped)?);
    if answer.higher_vote().is_none() {
        group.note_commit(committed);
        group.check_fence().await;
    }

    // Openraft acknowledges a heartbeat without the disk, so the leader would keep a quorum that commits nothing.
    if is_heartbeat && answer == AppendResponse::Success && group.is_stalled() {
        return Err(RaftRefusal::DiskFull);
    }
    Ok(answer)
}

async fn answer(replica: &Replica, from: NodeId, request: RaftRequest, turns: &Turns) -> Vec<u8> {
    if replica.takes_nothing() {
        return encode(&Err::<(), _>(RaftRefusal::DiskFull));
    }
    if let Err(refusal) = check(replica, from, is_plausible(from, replica.term(), &request)) {
        return encode(&Err::<(), _>(refusal));
    }
    let is_fenced = match &request {
        RaftRequest::Append(_) => false,
        RaftRequest::Vote(request) | RaftRequest::PreVote(request) => !replica.may_elect(request.last_log_id),
        RaftRequest::TransferLeader(request) => !replica.may_elect(request.last_log_id().copied()),
        // The leader's next heartbeat sets the fence.
        RaftRequest::Snapshot(_) => replica.unset_fence().is_some(),
    };
    if is_fenced {
        return encode(&Err::<(), _>(RaftRefusal::NotHosted));
    }

    let raft = replica.raft();
    match request {
        RaftRequest::Append(request) => encode(&append(replica, request).await),
        RaftRequest::Vote(request) => encoded(raft.vote(request.into_request(replica.vote())).await),
        RaftRequest::PreVote(request) => encoded(raft.pre_vote(request.into_request(replica.vote())).await),
        RaftRequest::TransferLeader(request) => encoded(raft.handle_transfer_leader(request).await),
        RaftRequest::Snapshot(part) => encode(&receive(replica, part, turns).await),
    }
}

/// Rejects a request that no valid replica could send and that could harm the group.
fn check(replica: &Replica, from: NodeId, is_plausible: bool) -> Result<(), RaftRefusal> {
    if is_plausible {
        return Ok(());
    }
    tracing::error!(from, group = %replica.id(), "rejected invalid Raft request");
    Err(RaftRefusal::Implausible)
}

fn encoded<T: Serialize, E: std::fmt::Display>(answer: Result<T, E>) -> Vec<u8> {
    encode(&answer.map_err(stopped))
}

fn stopped(error: impl std::fmt::Display) -> RaftRefusal {
    tracing::debug!(%error, "received request for stopped Raft group");
    RaftRefusal::Stopped
}

/// Receives a snapshot part, and installs the snapshot after the last one.
async fn receive(
    group: &Replica,
    part: SnapshotPart,
    turns: &Turns,
) -> Result<SnapshotResponse<TypeConfig>, RaftRefusal> {
    let vote = part.vote;
    let (incoming, state) = group.receiving();
    let Some((meta, snapshot, _locked)) = receiving::take(incoming, part, state, turns).await? else {
        return Ok(SnapshotResponse::new(vote));
    };

    // The log may extend past the snapshot if append responses were delayed. The snapshot then only advances the commit
    // index (Ongaro and Ousterhout, 2014, figure 13, step 6). Installing it would move openraft's I/O progress
    // backwards and fail an assertion.
    let answer = if let Some(last) = meta.last_log_id
        && is_within_uncommitted_log(group, last).await?
    {
        let commit = AppendEntries { vote, prev_log_id: Some(last), entries: Vec::new(), leader_commit: Some(last) };
        match append(group, commit).await? {
            AppendResponse::Success => SnapshotResponse::new(vote),
            AppendResponse::HigherVote(higher) => SnapshotResponse::new(higher),
            AppendResponse::Conflict | AppendResponse::PartialSuccess(_) => {
                return Err(RaftRefusal::PartMissing);
            }
        }
    } else {
        let snapshot = SnapshotOf::<TypeConfig, SnapshotData> { meta, snapshot };
        group.raft().install_full_snapshot(vote, snapshot).await.map_err(stopped)?
    };

    // If the log already covers the snapshot, openraft skips the installation without syncing the log. Sync it here,
    // because the leader assumes durability.
    group.synced().await.map_err(stopped)?;
    group.check_fence().await;
    Ok(answer)
}

/// Returns whether the log contains `entry` and later entries, and `entry` is not known to be committed. The result
/// reflects all earlier Raft requests.
async fn is_within_uncommitted_log(group: &Replica, entry: LogId) -> Result<bool, RaftRefusal> {
    let is_within = group.raft().with_raft_state(move |state| {
        let log = &state.log_ids;
        state.local_committed() < Some(&entry) && log.get(entry.index) == Some(entry) && log.last() > Some(&entry)
    });
    is_within.await.map_err(stopped)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::Membership;
    use openraft::entry::RaftEntry;
    use openraft::raft::VoteResponse;
    use tollgate_storage::{GroupId, MemoryStorage};

    use super::*;
    use crate::codec::decode;
    use crate::machine::Nothing;
    use crate::test_storage::Unheard;
    use crate::types::{Entry, SnapshotMeta, StoredMembership, Vote, leadership};
    use crate::wire::Candidacy;
    use crate::{CallFailure, Calls, Founding, Host, HostOptions};

    struct Nobody;

    impl Calls for Nobody {
        fn call(&self, _: NodeId, _: RaftCall, _: Duration) -> BoxFuture<'_, Result<Vec<u8>, CallFailure>> {
            std::future::pending().boxed()
        }
    }

    fn host() -> Host {
        Host::new(HostOptions {
            node: 2,
            storage: Arc::new(MemoryStorage::new()),
            calls: Arc::new(Nobody),
            hosted: Arc::default(),
            events: Arc::new(Unheard),
            snapshot_log_bytes: 1 << 20,
        })
    }

    fn vote() -> Vote {
        Vote::new_committed(1, 1)
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(leadership(1, 1), index)
    }

    /// Appends the entries from the first up to `last`.
    async fn append_until(group: &Replica, last: u64) {
        let entries = (0..=last).map(|index| Entry::new_blank(log_id(index))).collect();
        let request = AppendEntries { vote: vote(), prev_log_id: None, entries, leader_commit: None };
        assert_eq!(append(group, request).await, Ok(AppendResponse::Success));
    }

    #[tokio::test]
    async fn a_snapshot_brings_a_replica_to_its_end_and_leaves_it_the_entries_behind() {
        // The last entry that came before the snapshot, the last of an append that comes with it, and the end of the log.
        for (before, late, kept) in [(1, 1, 3), (3, 3, 3), (5, 5, 5), (1, 5, 5), (3, 5, 5)] {
            let host = host();
            let group = host.open::<Nothing>(GroupId(1), Founding::Joined, Arc::new(|| ())).await.expect("it opens");
            append_until(&group, before).await;

            let meta = SnapshotMeta { last_log_id: Some(log_id(3)), ..SnapshotMeta::default() };
            let data = encode(&(Nothing, meta.last_log_id, StoredMembership::default()));
            let (part, turns) = (SnapshotPart { vote: vote(), meta, offset: 0, data, is_last: true }, Turns::default());
            let (received, ()) = futures::future::join(receive(&group, part, &turns), append_until(&group, late)).await;
            assert_eq!(received, Ok(SnapshotResponse::new(vote())), "after entries {before} and {late}");
            let ends =
                group.raft().with_raft_state(|state| (state.local_committed().copied(), state.log_ids.last().copied()));
            assert_eq!(ends.await, Ok((Some(log_id(3)), Some(log_id(kept)))), "after entries {before} and {late}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replacement_ignores_the_memberships_of_its_predecessor_even_after_a_restart() {
        let host = host();
        let open =
            async || host.open::<Nothing>(GroupId(1), Founding::Joined, Arc::new(|| ())).await.expect("it opens");
        let grants_vote = async |group: &Replica, last| {
            let request = RaftRequest::Vote(Candidacy {
                vote: Vote::new(9, 3),
                last_log_id: Some(log_id(last)),
                is_transfer: false,
            });
            let response: Result<VoteResponse<TypeConfig>, RaftRefusal> =
                decode(&answer(group, 3, request, &Turns::default()).await).expect("it decodes");
            response.is_ok_and(|response| response.vote_granted)
        };
        let mut group = open().await;
        assert!(!grants_vote(&group, 500).await, "no leader has added it yet");

        // The first of 500 entries says that this node's number is the only voter.
        let entries = vec![Entry::new_membership(log_id(0), Membership::new_with_defaults(vec![[2].into()], []))];
        let request = AppendEntries { vote: vote(), prev_log_id: None, entries, leader_commit: Some(log_id(500)) };
        assert_eq!(append(&group, request).await, Ok(AppendResponse::Success));
        for _start in 0..2 {
            tokio::time::sleep(Duration::from_secs(10)).await;
            assert_eq!((group.leadership(), group.term()), (None, 1));
            assert!(!grants_vote(&group, 499).await);
            host.close(&group).await;
            group = open().await;
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(grants_vote(&group, 500).await);
    }
}
