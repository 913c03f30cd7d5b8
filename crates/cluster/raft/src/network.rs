//! Implements openraft's network interface on top of node-to-node calls.
//!
//! # Invariants
//!
//! - A response with an implausible vote never reaches openraft.
//! - An append reports only the entries that were sent, even if it was halved to fit in a frame.
//! - A leader sends no entries or heartbeats while `check_quorum` has suspended it. It sends none to a replaced node
//!   until a quorum has confirmed it since the replacement.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, Stream};
use futures::{FutureExt, StreamExt};
use openraft::BasicNode;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::vote::RaftLeaderId;
use serde::de::DeserializeOwned;
use tokio::time::sleep;
use tollgate_storage::GroupId;

use crate::append_stream::append_stream;
use crate::calls::{
    Call, CallFailure, Calls, RaftCall, RaftRejection, RaftRequest, SNAPSHOT_PART_TIMEOUT, SnapshotPart,
};
use crate::check_quorum::CheckQuorum;
use crate::codec::decode;
use crate::heartbeats::Heartbeats;
use crate::plausible::is_term_plausible;
use crate::snapshot_parts::SnapshotParts;
use crate::type_config::{NodeId, SnapshotData, TypeConfig, Vote};
use crate::wire::{AppendResponse, Candidacy};

/// The backoff for an unreachable node. It is short so that a healed partition is detected quickly, and a retry costs
/// only one frame.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(200);

/// The wait for a snapshot part's response before probing the peer, and again before retrying. Doubles on each retry.
const PART_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Returns the longest vote timeout that Raft allows. A voter syncs its vote before responding, so a shorter timeout
/// could make elections fail repeatedly on a busy machine.
fn vote_timeout(option: &RPCOption) -> Duration {
    option.hard_ttl()
}

/// The network of one group.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) group: GroupId,
    pub(crate) calls: Arc<dyn Calls>,
    pub(crate) heartbeats: Arc<Heartbeats>,
    pub(crate) check_quorum: Arc<CheckQuorum>,
    pub(crate) snapshot_part_bytes: usize,
    /// See [`Machine::FOLLOWER_LAG`](crate::Machine::FOLLOWER_LAG).
    pub(crate) follower_lag: Duration,
}

/// The connection to one other replica of the group.
pub(crate) struct Remote {
    network: Network,
    target: NodeId,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Remote;

    async fn new_client(&mut self, target: NodeId, _node: &BasicNode) -> Remote {
        Remote { network: self.clone(), target }
    }
}

/// Rejects a response with an implausible vote, which Raft would otherwise trust.
fn validate_vote<A>(response: A, own_vote: &Vote, vote_of: impl FnOnce(&A) -> Option<&Vote>) -> Result<A, CallFailure> {
    let is_plausible = vote_of(&response).is_none_or(|vote| is_term_plausible(own_vote.leader_id.term(), vote));
    if is_plausible { Ok(response) } else { Err(CallFailure::Rejected(RaftRejection::Implausible)) }
}

impl Remote {
    /// Returns whether this leader may be stale enough to mistake the target for the previous holder of its number.
    ///
    /// The replacement has an empty log and would accept any leader, so the other members must confirm this one first.
    fn may_mistake_for_predecessor(&self) -> bool {
        let Network { calls, check_quorum, .. } = &self.network;
        calls.replaced_at(self.target).is_some_and(|replaced| !check_quorum.is_confirmed_since(replaced))
    }

    async fn call<A: DeserializeOwned>(&self, request: RaftRequest, deadline: Duration) -> Result<A, CallFailure> {
        let call = RaftCall(Call::Group(self.network.group.0, request));
        let response = self.network.calls.call(self.target, call, deadline).await?;
        let response: Result<A, RaftRejection> =
            decode(&response).map_err(|error| CallFailure::NoResponse(error.to_string()))?;
        Ok(response?)
    }
}

/// Reports every failure as unreachable, so that Raft backs off. Faster retries do not help a peer that rejects
/// requests or is overloaded.
fn unreachable(error: &CallFailure) -> Unreachable<TypeConfig> {
    Unreachable::new(error)
}

impl RaftNetworkV2<TypeConfig> for Remote {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.append(request, option.soft_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let (remote, deadline) = (&*self, option.soft_ttl());
        let send = move |request| remote.append(request, deadline);
        let Network { follower_lag, calls, .. } = &remote.network;
        let results = append_stream(requests, send, *follower_lag, || calls.spans_regions());
        std::future::ready(Ok(results.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(request.vote, RaftRequest::Vote(Candidacy::of(&request)), &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(request.vote, RaftRequest::PreVote(Candidacy::of(&request)), &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = self.send_snapshot(vote, snapshot).fuse();
        let cancel = cancel.fuse();
        futures::pin_mut!(sending, cancel);
        tokio::select! {
            // Check cancellation first: a closed replication stream must not report the snapshot as sent.
            biased;
            closed = cancel => Err(closed.into()),
            sent = sending => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response = self.call(RaftRequest::TransferLeader(request), option.soft_ttl()).await;
        response.map_err(|error| unreachable(&error).into())
    }

    fn backoff(&self) -> Option<Backoff> {
        let doubling = std::iter::successors(Some(MIN_BACKOFF), |delay| Some((*delay * 2).min(MAX_BACKOFF)));
        Some(Backoff::new(doubling))
    }
}

impl Remote {
    async fn append(
        &self,
        mut request: AppendEntriesRequest<TypeConfig>,
        deadline: Duration,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if self.network.check_quorum.is_suspended() || self.may_mistake_for_predecessor() {
            return Err(unreachable(&CallFailure::CheckQuorum).into());
        }

        let (own_vote, previous) = (request.vote, request.prev_log_id);
        let (response, last) = loop {
            let last = request.last_log_id();
            if request.entries.is_empty() {
                let Network { group, heartbeats, .. } = &self.network;
                break (heartbeats.send(self.target, group.0, request, deadline).await, last);
            }

            // Halve the batch until it fits in a frame. Raft sends the remaining entries in a later request.
            let divisible = (request.entries.len() > 1).then(|| request.clone());
            match (self.call(RaftRequest::Append(request), deadline).await, divisible) {
                (Err(CallFailure::TooLarge), Some(unsent)) => {
                    request = unsent;
                    request.entries.truncate(request.entries.len() / 2);
                }
                (response, _) => break (response, last),
            }
        };
        let result = response.and_then(|response| {
            let response = validate_vote(response, &own_vote, AppendResponse::higher_vote)?;
            response.into_result(previous, last).ok_or(RaftRejection::Implausible.into())
        });
        result.map_err(|error| unreachable(&error).into())
    }

    async fn request_vote(
        &self,
        own_vote: Vote,
        request: RaftRequest,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response = self.call(request, vote_timeout(option)).await;
        let response = response.and_then(|response: VoteResponse<TypeConfig>| {
            validate_vote(response, &own_vote, |response| Some(&response.vote))
        });
        response.map_err(|error| unreachable(&error).into())
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreadable = |error: std::io::Error| NetworkError::new(&error);
        let (meta, mut parts) = (snapshot.meta, SnapshotParts::new(snapshot.snapshot).map_err(unreadable)?);
        let mut offset = 0;
        loop {
            let (data, is_last) = parts.next(self.network.snapshot_part_bytes).map_err(unreadable)?;
            let end = offset + data.len() as u64;

            // A response with a higher vote deposes this leader.
            let part = SnapshotPart { vote, meta: meta.clone(), offset, data, is_last };
            let response = self.send_part(&part).await;
            let response = response.and_then(|response: SnapshotResponse<TypeConfig>| {
                validate_vote(response, &vote, |response| Some(&response.vote))
            });
            let response = response.map_err(|error| NetworkError::new(&error))?;
            if is_last || response.vote > vote {
                return Ok(response);
            }

            offset = end;
        }
    }

    /// Sends a snapshot part, retries if it appears lost, and returns the first response. The deadline allows for a
    /// slow link or disk, so waiting for it would delay a node that has just reconnected.
    async fn send_part(&self, part: &SnapshotPart) -> Result<SnapshotResponse<TypeConfig>, CallFailure> {
        let (mut sent, mut retry_delay) = (FuturesUnordered::new(), PART_RETRY_DELAY);
        loop {
            sent.push(self.call(RaftRequest::Snapshot(part.clone()), SNAPSHOT_PART_TIMEOUT));
            let seems_lost = async {
                // A probe queues behind the part. Until one succeeds, a retry would also be lost, or would congest a
                // slow link.
                sleep(retry_delay).await;
                while self
                    .network
                    .calls
                    .call(self.target, RaftCall(Call::Heartbeats(Vec::new())), retry_delay)
                    .await
                    .is_err()
                {
                    sleep(MIN_BACKOFF).await;
                }
                sleep(retry_delay).await;
            };
            tokio::select! {
                biased;
                Some(response) = sent.next() => return response,
                () = seems_lost => retry_delay *= 2,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::codec::encode;
    use crate::type_config::SnapshotMeta;

    /// A link to a node, with times in milliseconds from `start`.
    struct Link {
        start: Instant,
        /// Calls that are sent before it are lost.
        up_from: u64,
        /// Until then the link is busy, and calls wait.
        free_from: u64,
        /// Time that the node takes for a part.
        disk: u64,
        parts: Mutex<u32>,
    }

    impl Calls for Link {
        fn call(&self, _: NodeId, call: RaftCall, deadline: Duration) -> BoxFuture<'_, Result<Vec<u8>, CallFailure>> {
            let (now, is_part) = (self.start.elapsed().as_millis() as u64, matches!(call.0, Call::Group(..)));
            *self.parts.lock() += u32::from(is_part);
            let takes_ms = self.free_from.saturating_sub(now) + if is_part { self.disk } else { 0 };
            let takes = if now < self.up_from { Duration::MAX } else { Duration::from_millis(takes_ms) };
            let response =
                encode(&Ok::<_, RaftRejection>(SnapshotResponse::<TypeConfig>::new(Vote::new_committed(1, 1))));
            let completed = timeout(deadline, sleep(takes));
            completed
                .map(|completed| completed.map(|()| response).map_err(|late| CallFailure::NoResponse(late.to_string())))
                .boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_part_is_retried_only_after_a_later_probe_succeeds() {
        // Expected: whether a response arrives, when, and how often the part was sent.
        for (claim, up_from, free_from, disk, expected) in [
            ("no fault", 0, 0, 10, (true, 10, 1)),
            ("the node restarts", 200, 0, 10, (true, 510, 2)),
            ("a partition heals", 2_000, 0, 10, (true, 2_400, 2)),
            ("the node is gone", 9_000, 0, 10, (false, 5_000, 1)),
            ("the link is slow", 0, 4_000, 10, (true, 4_010, 1)),
            ("the disk is slow", 0, 0, 4_900, (true, 4_900, 4)),
        ] {
            let link = Arc::new(Link { start: Instant::now(), up_from, free_from, disk, parts: Mutex::default() });
            let calls: Arc<dyn Calls> = link.clone();
            let (heartbeats, check_quorum) = (Arc::new(Heartbeats::new(Arc::clone(&calls))), Arc::default());
            let (group, follower_lag) = (GroupId(1), Duration::ZERO);
            let network = Network { group, calls, heartbeats, check_quorum, snapshot_part_bytes: 1, follower_lag };
            let (vote, meta) = (Vote::new_committed(1, 1), SnapshotMeta::default());
            let part = SnapshotPart { vote, meta, offset: 0, data: Vec::new(), is_last: true };
            let response = Remote { network, target: 2 }.send_part(&part).await;
            assert_eq!((response.is_ok(), link.start.elapsed().as_millis(), *link.parts.lock()), expected, "{claim}");
        }
    }
}
