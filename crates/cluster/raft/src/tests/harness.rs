//! Node 1 with its storage, and peers that respond according to a script.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::entry::RaftEntry;
use openraft::raft::{SnapshotResponse, VoteResponse};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tollgate_kv::{Store, StoreError};
use tollgate_storage::GroupId;

use crate::calls::{Call, RaftRequest};
use crate::codec::{decode, encode};
use crate::heartbeats::HeartbeatResponse;
use crate::test_storage::TestStorage;
use crate::type_config::{AppendEntries, Entry, LogId, Payload, TypeConfig, Vote};
use crate::wire::AppendResponse;
use crate::{
    CallFailure, Calls, Events, Founding, Group, GroupEvent, GroupStartError, Host, HostOptions, HostedGroups, Machine,
    NodeId, RaftCall, RaftRejection, Replica, StoredMachine, leadership,
};

pub(super) const GROUP: GroupId = GroupId(7);
pub(super) const SNAPSHOT_LOG_BYTES: usize = 100_000;
/// The size of a log entry with an empty [`Text`] command.
pub(super) const ENTRY_BYTES: usize = 46;

/// Concatenates its commands in memory, or stores each as a record.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Text(pub(crate) String);

impl Machine for Text {
    type Command = String;
    type Applied = ();
    type Reading = ();

    fn apply(&mut self, command: &String) {
        self.0.push_str(command);
    }

    fn encoded_bytes(&self) -> usize {
        self.0.len()
    }
}

impl StoredMachine for Text {
    type Command = String;
    type Applied = ();
    type Reading = ();

    fn apply(store: &mut dyn Store, index: u64, command: &String) -> Result<(), StoreError> {
        store.put(&[1, index as u8], command.as_bytes())
    }
}

/// By default, peers accept every request.
#[derive(Default)]
pub(super) struct Script {
    pub(super) silent: BTreeSet<NodeId>,
    /// Larger appends do not fit in a message.
    pub(super) max_entries: Option<usize>,
    /// The vote with which peers reject requests.
    pub(super) higher_vote: Option<Vote>,
    pub(super) replaced_at: Option<Instant>,
    pub(super) spans_regions: bool,
    /// The requests so far, with their timeouts.
    pub(super) calls: Vec<(Call, Duration)>,
}

impl Script {
    fn respond(&self, call: &Call) -> Result<Vec<u8>, CallFailure> {
        let appended = || -> HeartbeatResponse {
            Ok(self.higher_vote.map_or(AppendResponse::Success, AppendResponse::HigherVote))
        };
        Ok(match call {
            Call::Heartbeats(heartbeats) => encode(&heartbeats.iter().map(|_| appended()).collect::<Vec<_>>()),
            Call::Group(_, RaftRequest::Append(request))
                if self.max_entries.is_some_and(|most| request.entries.len() > most) =>
            {
                return Err(CallFailure::TooLarge);
            }
            Call::Group(_, RaftRequest::Append(_)) => encode(&appended()),
            Call::Group(_, RaftRequest::Vote(request) | RaftRequest::PreVote(request)) => {
                accepted(VoteResponse::<TypeConfig>::new(
                    self.higher_vote.unwrap_or(request.vote),
                    None,
                    self.higher_vote.is_none(),
                ))
            }
            Call::Group(_, RaftRequest::Snapshot(part)) => {
                accepted(SnapshotResponse::<TypeConfig>::new(self.higher_vote.unwrap_or(part.vote)))
            }
            Call::Group(_, RaftRequest::TransferLeader(_)) => accepted(Ok::<(), ()>(())),
        })
    }

    /// Returns the requests to the group, without heartbeats.
    pub(super) fn requests(&self) -> impl Iterator<Item = &RaftRequest> {
        self.calls.iter().filter_map(|(call, _)| if let Call::Group(_, request) = call { Some(request) } else { None })
    }
}

fn accepted(response: impl Serialize) -> Vec<u8> {
    encode(&Ok::<_, RaftRejection>(response))
}

impl Calls for Mutex<Script> {
    fn call(&self, to: NodeId, call: RaftCall, deadline: Duration) -> BoxFuture<'_, Result<Vec<u8>, CallFailure>> {
        let mut script = self.lock();
        let response = if script.silent.contains(&to) {
            Err(CallFailure::NoResponse("silent".to_owned()))
        } else {
            script.respond(&call.0)
        };
        script.calls.push((call.0, deadline));
        sleep(ms(1)).map(|()| response).boxed()
    }

    fn spans_regions(&self) -> bool {
        self.lock().spans_regions
    }

    fn replaced_at(&self, _node: NodeId) -> Option<Instant> {
        self.lock().replaced_at
    }
}

impl Events for Mutex<Vec<GroupEvent>> {
    fn on(&self, _group: u32, event: GroupEvent) {
        self.lock().push(event);
    }
}

pub(super) struct Node {
    pub(super) host: Host,
    pub(super) hosted: Arc<HostedGroups>,
    pub(super) storage: Arc<TestStorage>,
    pub(super) peers: Arc<Mutex<Script>>,
    pub(super) events: Arc<Mutex<Vec<GroupEvent>>>,
}

impl Node {
    pub(super) fn new() -> Self {
        let (storage, peers) = (Arc::<TestStorage>::default(), Arc::<Mutex<Script>>::default());
        let (hosted, events) = (Arc::default(), Arc::<Mutex<Vec<GroupEvent>>>::default());
        let host = Host::new(HostOptions {
            node: 1,
            storage: storage.clone(),
            calls: peers.clone(),
            hosted: Arc::clone(&hosted),
            events: events.clone(),
            snapshot_log_bytes: SNAPSHOT_LOG_BYTES as u64,
        });
        Self { host, hosted, storage, peers, events }
    }

    pub(super) async fn try_open(&self, founding: Founding) -> Result<Arc<Group<Text>>, GroupStartError> {
        self.host.open(GROUP, founding, Arc::new(|| ()), Box::new(|state| state)).await
    }

    pub(super) async fn open(&self, founding: Founding) -> Arc<Group<Text>> {
        let group = self.try_open(founding).await.expect("the group opens");
        run(&group, 50).await;
        group
    }

    /// Founds a group of the nodes 1 to `voters`, which elect this node.
    pub(super) async fn found(&self, voters: NodeId) -> Arc<Group<Text>> {
        self.open(Founding::Voters { voters: (1..=voters).collect(), after: Duration::ZERO }).await
    }

    /// Handles a request from node 2.
    pub(super) async fn receive<T: DeserializeOwned>(&self, request: RaftRequest) -> Result<T, RaftRejection> {
        decode(&self.hosted.handle(2, RaftCall(Call::Group(GROUP.0, request))).await).expect("the response decodes")
    }

    pub(super) async fn append(&self, request: AppendEntries) -> HeartbeatResponse {
        self.receive(RaftRequest::Append(request)).await
    }

    pub(super) async fn heartbeat(&self, vote: Vote) -> HeartbeatResponse {
        let call = RaftCall(Call::Heartbeats(vec![(GROUP.0, AppendEntries { vote, ..entries(0..0) })]));
        decode::<Vec<HeartbeatResponse>>(&self.hosted.handle(2, call).await).expect("the response decodes").remove(0)
    }
}

pub(super) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Advances time, and drives the heartbeats as a node does.
pub(super) async fn run(replica: &Replica, span_ms: u64) {
    for _ in 0..span_ms / 10 {
        replica.beat().await;
        sleep(ms(10)).await;
    }
}

/// Commits an entry of this size.
pub(super) async fn commit(group: &Group<Text>, bytes: usize) {
    group
        .propose(group.leadership().expect("the node leads"), &"x".repeat(bytes - ENTRY_BYTES))
        .await
        .expect("a quorum responds");
}

/// The vote of node 2 as the leader of term 5.
pub(super) fn vote() -> Vote {
    Vote::new_committed(5, 2)
}

/// An entry of that leader.
pub(super) fn log_id(index: u64) -> LogId {
    LogId::new(leadership(5, 2), index)
}

pub(super) fn command(index: u64, text: &str) -> Entry {
    Entry::new_normal(log_id(index), Payload(encode(&text).into()))
}

/// That leader's request to append blank entries.
pub(super) fn entries(indexes: Range<u64>) -> AppendEntries {
    let prev_log_id = indexes.start.checked_sub(1).map(log_id);
    AppendEntries {
        vote: vote(),
        prev_log_id,
        entries: indexes.map(|index| Entry::new_blank(log_id(index))).collect(),
        leader_commit: None,
    }
}
