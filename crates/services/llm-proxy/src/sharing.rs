//! Cluster-wide call deduplication and response caching.
//!
//! Each cache key is owned by one live node (rendezvous hashing; Thaler and Ravishankar, 1998). The owner chooses the
//! node that calls the provider, and caches the response. If the owner fails, only its cached responses are lost.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{join, join_all};
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout_at};
use tollgate_api::LlmProgram;
use tollgate_limiter::Key;
use tollgate_llm::{Usage, WireForm};
use tollgate_node::{Entropy, Node, NodeId, PeerCalls, PeerMessage, PeerPart, PeerService, decode};

use crate::client_response::{ClientResponse, ResponseBody};
use crate::live_stream::{LiveStream, Read};
use crate::live_streams::LiveStreams;
use crate::options::ProxyOptions;
use crate::pending_reservations::{PendingReservations, RESULT_WAIT};
use crate::program_table::{ProgramFilter, ProgramTable};
use crate::response_cache::{Followed, JoinOptions, Joined, Progress, RENEWAL, ROUND, ResponseCache};
use crate::retry_delays::RetryDelays;
use crate::shared_response::{MAX_SHARED_BYTES, Origin, SharedResponse};
use crate::trace::Trace;

/// Timeout and maximum attempts for sending a progress message to a cache key's owner.
const NOTE_DEADLINE: Duration = Duration::from_secs(5);
const NOTE_ATTEMPTS: u32 = 3;

/// Timeout for reading a peer's program reports.
const PROGRAMS_DEADLINE: Duration = Duration::from_secs(2);

/// Timeout for reading a peer's budget reservations. It delays a denial.
const HELD_DEADLINE: Duration = Duration::from_millis(200).saturating_add(RESULT_WAIT);

/// Initial and maximum backoff before rejoining after a lost stream. Beyond the maximum, the call runs unshared.
const PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(4);

#[derive(Debug, Deserialize, Serialize)]
enum PeerRequest {
    Join(u128, JoinOptions),
    Note(u128, u64, Progress),
    /// Renews these calls, by cache key and number. An empty list announces a node start.
    Renew(Vec<(u128, u64)>),
    /// Reads the stream of this call after this offset.
    Read(u64, u64),
    /// Pauses calls to a provider's model for this duration.
    Pause(String, Duration),
    /// Reads the reports of these programs.
    Programs(ProgramFilter),
    /// Reads the units that calls in flight hold in a budget's bucket.
    Held(Key),
}

#[derive(Debug, Deserialize, Serialize)]
enum Reply {
    Joined(Joined),
    Read(Read),
    Noted,
    Programs(Vec<LlmProgram>),
    Held(u64),
}

/// This node's part in cluster-wide deduplication and caching.
pub(crate) struct Sharing {
    node: Arc<Node>,
    calls: Arc<PeerCalls<PeerRequest, Reply>>,
    cache: Arc<ResponseCache>,
    /// The owner node of each shared call that this node makes, by cache key and call number.
    leading: Mutex<BTreeMap<(u128, u64), NodeId>>,
    /// Number of start announcements received from each peer.
    starts: Mutex<BTreeMap<NodeId, u64>>,
    live: Arc<LiveStreams>,
    retry_delays: Arc<RetryDelays>,
    /// The reports that this node received, which peers can read.
    pub(crate) programs: Arc<Mutex<ProgramTable>>,
    /// This node's reservations in budgets that have no result yet.
    pub(crate) reservations: Arc<PendingReservations>,
}

/// The right to call the provider for all identical calls. If dropped without a response, a waiter takes over.
pub(crate) struct Lead {
    sharing: Arc<Sharing>,
    identity: u128,
    owner: NodeId,
    /// See [`JoinOptions::call`].
    call: u64,
    /// The call number that the owner assigned. `None` once the outcome is reported.
    number: Option<u64>,
}

/// A call's role in deduplication.
pub(crate) enum Part {
    /// It reuses the response to an identical call.
    Responded(SharedResponse, Origin),
    /// It follows an identical call's stream from this provider.
    Follows(Arc<LiveStream>, String),
    /// It calls the provider and shares the response.
    Leads(Lead),
    /// It calls the provider without sharing.
    Alone,
}

impl Sharing {
    /// Starts sharing responses with other nodes. Call once per node.
    pub(crate) fn start(node: Arc<Node>, entropy: &dyn Entropy, options: &ProxyOptions) -> Arc<Self> {
        let calls = Arc::new(PeerCalls::new(PeerPart::Llm, entropy.bits() as u64));
        let sharing = Arc::new(Self {
            node,
            calls,
            cache: Arc::new(ResponseCache::new(options.cache, options.deduplication)),
            leading: Mutex::default(),
            starts: Mutex::default(),
            live: Arc::default(),
            retry_delays: Arc::default(),
            programs: Arc::default(),
            reservations: Arc::default(),
        });

        // The node owns the peer handler, so a strong reference would form a cycle.
        sharing.node.serve_peers(PeerPart::Llm, Arc::new(PeerSharing(Arc::downgrade(&sharing))));

        // A restart can be faster than failure detection. Announce it before the first call, so that peers drop only
        // old calls.
        let started = PeerMessage::<PeerRequest, Reply>::Request(0, Box::new(PeerRequest::Renew(Vec::new())));
        for other in sharing.node.cluster_status().nodes.iter().filter(|other| other.id != sharing.node.number()) {
            sharing.node.notify_peer(PeerPart::Llm, other.id, &started);
        }

        let weak = Arc::downgrade(&sharing);
        tokio::spawn(async move {
            while let Some(sharing) = weak.upgrade() {
                sharing.renew().await;
                drop(sharing);
                sleep(RENEWAL).await;
            }
        });
        sharing
    }

    /// Returns the remaining pause of a model.
    pub(crate) fn paused(&self, model: &str) -> Option<Duration> {
        self.retry_delays.left(model)
    }

    /// Pauses calls to a model: on this node before it returns, and on the others in the background.
    pub(crate) fn pause(self: &Arc<Self>, model: String, pause: Duration) {
        self.retry_delays.begin(model.clone(), pause);
        let sharing = Arc::clone(self);
        tokio::spawn(async move {
            let Self { node, calls, .. } = &*sharing;
            let others = node.alive_nodes().into_iter().filter(|other| *other != node.number());
            let notify =
                |other| calls.call(node, other, PeerRequest::Pause(model.clone(), pause), NOTE_DEADLINE, || true);
            join_all(others.map(notify)).await;
        });
    }

    /// Returns the program reports that a node holds, or `None` if it does not respond.
    pub(crate) async fn programs_at(&self, node: NodeId, filter: &ProgramFilter) -> Option<Vec<LlmProgram>> {
        if node == self.node.number() {
            return Some(self.programs.lock().list(filter, Instant::now()));
        }
        let request = PeerRequest::Programs(filter.clone());
        match self.query(node, request, PROGRAMS_DEADLINE).await {
            Some(Reply::Programs(programs)) => Some(programs),
            _ => None,
        }
    }

    /// Sums the units that calls in flight hold or are reserving in a budget's bucket, on the nodes that respond.
    pub(crate) async fn held(&self, key: Key) -> u64 {
        let own = self.reservations.count(key, || self.node.budget_holds().of(key));
        let peers = self.node.alive_nodes().into_iter().filter(|node| *node != self.node.number());
        let asked: Vec<_> = peers.map(|node| self.query(node, PeerRequest::Held(key), HELD_DEADLINE)).collect();
        let units = |reply| if let Some(Reply::Held(units)) = reply { units } else { 0 };
        let (own, replies) = join(own, join_all(asked)).await;
        replies.into_iter().map(units).fold(own, u64::saturating_add)
    }

    /// Reads from a peer. Returns `None` if it restarts or does not respond in time.
    async fn query(&self, node: NodeId, request: PeerRequest, timeout: Duration) -> Option<Reply> {
        self.calls.call(&self.node, node, request, timeout, self.while_running(node)).await
    }

    fn owner(&self, identity: u128) -> NodeId {
        let nodes = self.node.alive_nodes();
        if nodes.len() == 1 { nodes.first().copied() } else { owner_among(nodes, identity) }
            .unwrap_or_else(|| self.node.number())
    }

    /// Returns a predicate that is true until the node fails or restarts, which loses its pending requests.
    fn while_running(&self, node: NodeId) -> impl Fn() -> bool {
        let starts = move || self.starts.lock().get(&node).copied();
        let before = starts();
        move || starts() == before && self.node.alive_nodes().contains(&node)
    }

    /// Handles a peer's restart: drops its calls and causes pending requests to it to be resent.
    fn has_started(&self, node: NodeId) {
        // Cancel its join requests first, or one of them could be assigned a call.
        self.calls.forget(node);
        self.cache.forget_calls_of(node);
        *self.starts.lock().entry(node).or_default() += 1;
    }

    /// Renews this node's in-flight calls with their owners, and drops expired state.
    async fn renew(&self) {
        let mut by_owner: BTreeMap<NodeId, Vec<(u128, u64)>> = BTreeMap::new();
        for (call, owner) in &*self.leading.lock() {
            by_owner.entry(*owner).or_default().push(*call);
        }
        let renewals = by_owner.into_iter().map(|(owner, calls)| async move {
            if owner == self.node.number() {
                calls.into_iter().for_each(|(identity, number)| self.cache.renew(identity, number));
            } else {
                drop(self.calls.call(&self.node, owner, PeerRequest::Renew(calls), RENEWAL, || true).await);
            }
        });
        join_all(renewals).await;
        self.cache.sweep();
        self.live.sweep();
    }

    /// Determines a call's role in deduplication, waiting for an identical call until `deadline` at most.
    pub(crate) async fn join(self: &Arc<Self>, identity: u128, join_options: JoinOptions, deadline: Instant) -> Part {
        let (mut owner, me, mut pause) = (self.owner(identity), self.node.number(), PAUSE);
        let is_alive = |node| self.node.alive_nodes().contains(&node);
        while Instant::now() < deadline {
            // Keep the same owner while it is alive, because a newly joined node has no state for the call.
            if owner != me && !is_alive(owner) {
                owner = self.owner(identity);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let joined = if owner == me {
                tokio::time::timeout(left, self.cache.join(identity, me, join_options, is_alive)).await.ok()
            } else {
                self.join_at(owner, identity, join_options, left).await
            };
            match joined {
                Some(Joined::Responded(response, origin)) => return Part::Responded(response, origin),
                Some(Joined::Lead(number)) => {
                    self.leading.lock().insert((identity, number), owner);
                    let (sharing, call) = (Arc::clone(self), join_options.call);
                    return Part::Leads(Lead { sharing, identity, owner, call, number: Some(number) });
                }
                Some(Joined::Follow(followed)) => {
                    if let Some(stream) = self.follow(&followed)
                        && let Ok(Read::Events(_)) = timeout_at(deadline, stream.read(0)).await
                    {
                        return Part::Follows(stream, followed.provider);
                    }

                    // Back off, because the owner may not know yet that the stream has ended.
                    if pause > MAX_PAUSE {
                        break;
                    }
                    sleep(pause).await;
                    pause *= 2;
                }
                Some(Joined::Wait) => {}
                // Fall back to deduplicating within this node.
                None if owner != me => owner = me,
                Some(Joined::Apart) | None => break,
            }
        }
        Part::Alone
    }

    /// Sends a join request to a remote owner. Returns `None` if the owner is alive but does not respond.
    async fn join_at(
        &self,
        owner: NodeId,
        identity: u128,
        join_options: JoinOptions,
        left: Duration,
    ) -> Option<Joined> {
        let (request, is_running) = (PeerRequest::Join(identity, join_options), self.while_running(owner));
        match self.calls.call(&self.node, owner, request, left.min(2 * ROUND), &is_running).await {
            Some(Reply::Joined(joined)) => Some(joined),
            _ if !is_running() => Some(Joined::Wait),
            // The call's own deadline has passed.
            _ if left < 2 * ROUND => None,
            _ => {
                tracing::warn!(owner, "owner of LLM cache key did not respond; deduplicating on this node only");
                None
            }
        }
    }

    /// Opens a call's stream on this or another node. Returns `None` if a local stream has been dropped.
    fn follow(self: &Arc<Self>, Followed { node, call, .. }: &Followed) -> Option<Arc<LiveStream>> {
        if *node == self.node.number() {
            return self.live.find(*call);
        }
        Some(self.live.find_or_add(*call, || LiveStream::new(self.read_from(*node, *call), None)))
    }

    /// Reads a call's stream from another node.
    fn read_from(self: &Arc<Self>, node: NodeId, call: u64) -> BoxStream<'static, Read> {
        let reads = stream::unfold((Arc::clone(self), 0), move |(sharing, place)| async move {
            let read = sharing.read_at(node, PeerRequest::Read(call, place)).await;
            let place = if let Read::Events(events) = &read { place + events.len() as u64 } else { place };
            Some((read, (sharing, place)))
        });
        reads.boxed()
    }

    async fn read_at(&self, node: NodeId, request: PeerRequest) -> Read {
        match self.query(node, request, 2 * ROUND).await {
            Some(Reply::Read(read)) => read,
            // A message was lost. The retry returns the events, or reports that they are gone.
            _ if self.node.alive_nodes().contains(&node) => Read::Nothing,
            _ => Read::Lost,
        }
    }

    /// Drops the streams that only other nodes read.
    pub(crate) fn stop(&self) {
        self.live.clear();
    }

    /// Sends the progress of a call to the node that owns it.
    async fn tell(&self, owner: NodeId, identity: u128, number: u64, progress: Progress) {
        for _attempt in 0..NOTE_ATTEMPTS {
            let request = PeerRequest::Note(identity, number, progress.clone());
            if self.calls.call(&self.node, owner, request, NOTE_DEADLINE, || true).await.is_some() {
                return;
            }
        }
    }
}

/// Selects a cache key's owner by rendezvous hashing.
fn owner_among(nodes: impl IntoIterator<Item = NodeId>, identity: u128) -> Option<NodeId> {
    let rank =
        |node: &NodeId| blake3::Hasher::new().update(&identity.to_le_bytes()).update(&node.to_le_bytes()).finalize();
    nodes.into_iter().max_by_key(|node| *rank(node).as_bytes())
}

impl Lead {
    /// Shares the response with identical calls. `response` holds everything except the body and tokens.
    pub(crate) fn share(
        self,
        mut made: ClientResponse,
        trace: Trace,
        (mut response, form): (SharedResponse, WireForm),
    ) -> ClientResponse {
        made.body = match made.body {
            ResponseBody::Whole(body) if body.len() > MAX_SHARED_BYTES => {
                self.end(Progress::TooLarge);
                ResponseBody::Whole(body)
            }
            ResponseBody::Whole(body) => {
                let Usage { input, output, .. } = trace.usage();
                self.end(Progress::Responded(SharedResponse {
                    body: body.clone(),
                    tokens: (input, output),
                    ..response
                }));
                ResponseBody::Whole(body)
            }
            ResponseBody::Events(events) => {
                response.is_stream = true;
                let (sharing, call, provider) = (Arc::clone(&self.sharing), self.call, response.provider.clone());
                let parts = events.map(|part| part.map_or_else(Read::BrokenOff, Read::Events));
                let end = stream::once(async move {
                    let Usage { input, output, .. } = trace.usage();
                    Read::End(input, output)
                });
                let events = parts.chain(end).boxed();
                let stream = sharing.live.find_or_add(call, || {
                    // Announce under the registry's lock, so that followers block until the stream is added.
                    self.tell(Progress::Streams(provider));
                    LiveStream::new(events, Some((self, response)))
                });
                ResponseBody::Events(stream.to_body(form, |_| {}))
            }
        };
        made
    }

    /// Reports the call's outcome to the cache key's owner.
    pub(crate) fn end(mut self, progress: Progress) {
        self.tell_end(progress);
    }

    fn tell_end(&mut self, progress: Progress) {
        self.tell(progress);
        if let Some(number) = self.number.take() {
            self.sharing.leading.lock().remove(&(self.identity, number));
        }
    }

    fn tell(&self, progress: Progress) {
        let (Some(number), identity, owner) = (self.number, self.identity, self.owner) else { return };
        if owner == self.sharing.node.number() {
            self.sharing.cache.note(identity, number, progress);
        } else if let Ok(runtime) = Handle::try_current() {
            let sharing = Arc::clone(&self.sharing);
            runtime.spawn(async move { sharing.tell(owner, identity, number, progress).await });
        }
    }
}

impl Drop for Lead {
    fn drop(&mut self) {
        self.tell_end(Progress::Failed);
    }
}

/// Handles sharing messages from peers.
struct PeerSharing(Weak<Sharing>);

impl PeerService for PeerSharing {
    fn receive(&self, from: NodeId, message: &[u8]) {
        let Some(sharing) = self.0.upgrade() else { return };
        let (number, request) = match decode(message) {
            Ok(PeerMessage::<PeerRequest, Reply>::Request(number, request)) => (number, *request),
            Ok(PeerMessage::Response(number, reply)) => return sharing.calls.deliver(from, number, *reply),
            Ok(PeerMessage::Cancel(number)) => return sharing.calls.cancel(from, number),
            Err(error) => return tracing::warn!(from, %error, "failed to decode LLM proxy peer message"),
        };
        if matches!(&request, PeerRequest::Renew(calls) if calls.is_empty()) {
            return sharing.has_started(from);
        }
        let (node, cache) = (Arc::clone(&sharing.node), Arc::clone(&sharing.cache));
        let (live, retry_delays) = (Arc::clone(&sharing.live), Arc::clone(&sharing.retry_delays));
        let (programs, reservations) = (Arc::clone(&sharing.programs), Arc::clone(&sharing.reservations));
        sharing.calls.serve(&sharing.node, (from, number), async move {
            match request {
                PeerRequest::Join(identity, join_options) => {
                    let is_alive = |other| node.alive_nodes().contains(&other);
                    Reply::Joined(cache.join(identity, from, join_options, is_alive).await)
                }
                PeerRequest::Note(identity, number, progress) => {
                    cache.note(identity, number, progress);
                    Reply::Noted
                }
                PeerRequest::Read(call, place) => Reply::Read(live.read(call, place).await),
                PeerRequest::Pause(model, pause) => {
                    retry_delays.begin(model, pause);
                    Reply::Noted
                }
                PeerRequest::Programs(filter) => Reply::Programs(programs.lock().list(&filter, Instant::now())),
                PeerRequest::Held(key) => Reply::Held(reservations.count(key, || node.budget_holds().of(key)).await),
                PeerRequest::Renew(calls) => {
                    calls.into_iter().for_each(|(identity, number)| cache.renew(identity, number));
                    Reply::Noted
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_those_that_nodes_of_other_versions_choose() {
        let owners: Vec<_> = (0..12).filter_map(|identity| owner_among(1..=3, identity)).collect();
        assert_eq!(owners, [2, 2, 3, 3, 3, 2, 2, 1, 1, 2, 1, 3]);
    }

    #[test]
    fn each_node_owns_an_equal_part_of_the_identities() {
        for nodes in [2, 3, 5] {
            let mut random = fastrand::Rng::with_seed(nodes);
            let owners: Vec<_> = (0..nodes * 2_000).map(|_| owner_among(1..=nodes, random.u128(..))).collect();
            for node in 1..=nodes {
                let owned = owners.iter().filter(|owner| **owner == Some(node)).count();
                assert!((1_850..2_150).contains(&owned), "node {node} of {nodes} owns {owned}");
            }
        }
    }
}
