//! The replicas hosted by this node, as other nodes call them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use openraft::alias::SnapshotOf;
use openraft::raft::{AppendEntriesResponse, SnapshotResponse};
use parking_lot::Mutex;
use serde::Serialize;

use crate::calls::{Call, RaftCall, RaftRefusal, RaftRequest, SnapshotPart};
use crate::codec::encode;
use crate::heartbeats::HeartbeatAnswer;
use crate::plausible::{is_append_plausible, is_plausible};
use crate::receiving::{self, Turns};
use crate::replica::Replica;
use crate::types::{AppendEntries, NodeId, SnapshotData, TypeConfig};

/// The replicas hosted by this node, by the numbers of their groups.
#[derive(Default)]
pub struct HostedGroups {
    replicas: Mutex<BTreeMap<u32, Arc<Replica>>>,
    turns: Turns,
}

impl HostedGroups {
    /// Processes a call of the node `from` and returns the encoded answer.
    pub fn answer(&self, from: NodeId, call: RaftCall) -> BoxFuture<'static, Vec<u8>> {
        match call.0 {
            Call::Group(group, request) => match self.replica(group) {
                Some(replica) => {
                    let turns = self.turns.clone();
                    async move { answer(&replica, from, request, &turns).await }.boxed()
                }
                None => std::future::ready(encode(&Err::<(), _>(RaftRefusal::NotHosted))).boxed(),
            },
            // One message carries the heartbeats of all groups that share a leader; they are answered concurrently.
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

    /// Other nodes may call the replica from here on.
    pub(crate) fn add(&self, replica: Arc<Replica>) {
        let id = replica.id();
        let other = self.replicas.lock().insert(id.0, replica);
        debug_assert!(other.is_none(), "group {id} is hosted twice");
    }

    /// Other nodes are told that the group is not hosted here.
    pub fn remove(&self, group: u32) {
        self.replicas.lock().remove(&group);
    }

    fn replica(&self, group: u32) -> Option<Arc<Replica>> {
        self.replicas.lock().get(&group).cloned()
    }
}

/// Takes what a leader says; if it is the leader, it was heard.
async fn append(group: &Replica, request: AppendEntries) -> HeartbeatAnswer {
    // Else what is asked again and again would gather in Raft, which waits for room on the disk.
    if group.takes_nothing() {
        return Err(RaftRefusal::DiskFull);
    }
    let appended = group.raft().append_entries(request).await;
    let answer = appended.map_err(stopped)?;
    if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
        group.leader_heard();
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
    let raft = replica.raft();
    match request {
        RaftRequest::Append(request) => encode(&append(replica, request).await),
        RaftRequest::Vote(request) => encoded(raft.vote(request).await),
        RaftRequest::PreVote(request) => encoded(raft.pre_vote(request).await),
        RaftRequest::TransferLeader(request) => encoded(raft.handle_transfer_leader(request).await),
        RaftRequest::Snapshot(part) => encode(&receive(replica, part, turns).await),
    }
}

/// Refuses what would harm the group, and cannot come from one of its replicas.
fn check(replica: &Replica, from: NodeId, is_plausible: bool) -> Result<(), RaftRefusal> {
    if is_plausible {
        return Ok(());
    }
    tracing::error!(from, group = %replica.id(), "refused a call that no replica sends");
    Err(RaftRefusal::Implausible)
}

fn encoded<T: Serialize, E: std::fmt::Display>(answer: Result<T, E>) -> Vec<u8> {
    encode(&answer.map_err(stopped))
}

fn stopped(error: impl std::fmt::Display) -> RaftRefusal {
    tracing::debug!(%error, "a call to a group that has stopped");
    RaftRefusal::Stopped
}

/// Takes a part of a snapshot; with the last one, installs it.
async fn receive(
    group: &Replica,
    part: SnapshotPart,
    turns: &Turns,
) -> Result<SnapshotResponse<TypeConfig>, RaftRefusal> {
    let vote = part.vote;
    let (incoming, state) = group.receiving();
    let mut incoming = incoming.lock().await;
    let Some((meta, snapshot)) = receiving::take(&mut incoming, part, state, turns).await? else {
        return Ok(SnapshotResponse::new(vote));
    };
    let snapshot = SnapshotOf::<TypeConfig, SnapshotData> { meta, snapshot };
    let installed = group.raft().install_full_snapshot(vote, snapshot).await;
    let answer = installed.map_err(stopped)?;
    // Openraft installs nothing where the log has it all, and does not wait until that log is durable. The leader would count on it.
    group.synced().await.map_err(stopped)?;
    Ok(answer)
}
