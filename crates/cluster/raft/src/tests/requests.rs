//! The requests that a replica sends, and how it treats their responses.

use std::future::{pending, ready};
use std::sync::Arc;

use openraft::BasicNode;
use openraft::alias::SnapshotOf;
use openraft::errors::ReplicationClosed;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendError, VoteRequest};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::harness::{GROUP, Script, entries, log_id, ms, vote};
use crate::calls::{Call, RaftRequest};
use crate::check_quorum::CheckQuorum;
use crate::heartbeats::Heartbeats;
use crate::leadership;
use crate::network::{Network, Remote};
use crate::type_config::{SnapshotData, SnapshotMeta, TypeConfig, Vote};
use crate::wire::AppendResponse::Success;

async fn connect(script: Script) -> (Remote, Arc<Mutex<Script>>, Arc<CheckQuorum>) {
    let (peers, check_quorum) = (Arc::new(Mutex::new(script)), Arc::default());
    let heartbeats = Arc::new(Heartbeats::new(peers.clone()));
    let mut network = Network {
        group: GROUP,
        calls: peers.clone(),
        heartbeats,
        check_quorum: Arc::clone(&check_quorum),
        snapshot_part_bytes: 2,
        follower_lag: ms(0),
    };
    (network.new_client(3, &BasicNode::default()).await, peers, check_quorum)
}

fn option() -> RPCOption {
    RPCOption::new(ms(400))
}

fn snapshot() -> SnapshotOf<TypeConfig, SnapshotData> {
    SnapshotOf::<TypeConfig, SnapshotData> {
        meta: SnapshotMeta::default(),
        snapshot: SnapshotData::Encoded("abcde".into()),
    }
}

#[tokio::test(start_paused = true)]
async fn an_oversized_append_is_halved_and_reports_only_the_entries_sent() {
    for (most, expected) in
        [(8, Some(Ok(Some(log_id(7))))), (7, Some(Ok(Some(log_id(3))))), (1, Some(Ok(Some(log_id(0))))), (0, None)]
    {
        let (mut remote, ..) = connect(Script { max_entries: Some(most), ..Script::default() }).await;
        assert_eq!(remote.append_entries(entries(0..8), option()).await.ok(), expected, "{most} entries fit");
    }
}

#[tokio::test(start_paused = true)]
async fn a_higher_vote_is_reported_but_silence_and_an_implausible_vote_are_errors() {
    for (term, is_silent, is_reported) in [(1_000, false, true), (1_000, true, false), (u64::MAX, false, false)] {
        let higher_vote = Some(Vote::new_committed(term, 3));
        let (mut remote, ..) =
            connect(Script { higher_vote, silent: is_silent.then_some(3).into_iter().collect(), ..Script::default() })
                .await;
        let (expected, candidacy) = (higher_vote.filter(|_| is_reported), || VoteRequest::new(vote(), None));

        for count in [0, 1] {
            assert_eq!(
                remote.append_entries(entries(0..count), option()).await.ok(),
                expected.map(|vote| Err(AppendError::HigherVote(vote)))
            );
        }
        assert_eq!(remote.vote(candidacy(), option()).await.ok().map(|response| response.vote), expected);
        assert_eq!(remote.pre_vote(candidacy(), option()).await.ok().map(|response| response.vote), expected);
        assert_eq!(
            remote.full_snapshot(vote(), snapshot(), pending(), option()).await.ok().map(|response| response.vote),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_sends_nothing_without_a_quorum_or_before_it_is_confirmed_since_a_replacement() {
    // Milliseconds since the election: the target's replacement, the last confirmation, and the present.
    for (replaced, confirmed, now, sends) in
        [(None, 0, 100, true), (None, 0, 1_000, false), (Some(50), 49, 100, false), (Some(50), 50, 100, true)]
    {
        let elected = Instant::now();
        let (mut remote, peers, check_quorum) =
            connect(Script { replaced_at: replaced.map(|at| elected + ms(at)), ..Script::default() }).await;
        check_quorum.update(Some(leadership(5, 2)), None, elected);
        check_quorum.update(Some(leadership(5, 2)), Some(elected + ms(confirmed)), elected + ms(now));

        assert_eq!(
            remote.append_entries(entries(0..1), option()).await.is_ok(),
            sends,
            "{replaced:?}, {confirmed}, {now}"
        );
        assert_eq!(peers.lock().calls.len(), usize::from(sends));
    }
}

#[tokio::test(start_paused = true)]
async fn a_vote_gets_the_longest_timeout_and_retries_back_off() {
    let (mut remote, peers, _) = connect(Script::default()).await;
    remote.vote(VoteRequest::new(vote(), None), option()).await.expect("the peer responds");

    assert_eq!(peers.lock().calls[0].1, option().hard_ttl());
    assert_eq!(
        remote.backoff().expect("retries back off").take(6).collect::<Vec<_>>(),
        [20, 40, 80, 160, 200, 200].map(ms)
    );
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_sent_in_parts_until_a_higher_vote_or_a_cancellation() {
    let all = [(0, &b"ab"[..], false), (2, &b"cd"[..], false), (4, &b"e"[..], true)];
    for (higher_vote, count) in [(None, 3), (Some(Vote::new_committed(6, 3)), 1)] {
        let (mut remote, peers, _) = connect(Script { higher_vote, ..Script::default() }).await;
        assert!(remote.full_snapshot(vote(), snapshot(), pending(), option()).await.is_ok());
        assert!(
            remote.full_snapshot(vote(), snapshot(), ready(ReplicationClosed::new("closed")), option()).await.is_err()
        );

        let peers = peers.lock();
        let parts = peers.requests().filter_map(|request| {
            if let RaftRequest::Snapshot(part) = request {
                Some((part.offset, &part.data[..], part.is_last))
            } else {
                None
            }
        });
        assert_eq!(parts.collect::<Vec<_>>(), all[..count]);
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_share_one_request_per_peer() {
    let peers = Arc::new(Mutex::new(Script { silent: [3].into(), ..Script::default() }));
    let heartbeats = Arc::new(Heartbeats::new(peers.clone()));
    let send = async |to, group| heartbeats.send(to, group, entries(0..0), ms(100)).await.ok();
    assert_eq!(tokio::join!(send(2, 1), send(2, 2), send(3, 1)), (Some(Success), Some(Success), None));

    let mut sizes: Vec<_> = peers
        .lock()
        .calls
        .iter()
        .map(|(call, _)| if let Call::Heartbeats(batch) = call { batch.len() } else { 0 })
        .collect();
    sizes.sort_unstable();
    assert_eq!(sizes, [1, 2]);
}
