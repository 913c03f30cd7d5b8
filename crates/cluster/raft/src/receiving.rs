//! Assembles an incoming snapshot from its parts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, RwLockWriteGuard, Semaphore};
use tokio::time::{Instant, timeout_at};
use tollgate_storage::IncomingRecords;

use crate::calls::{RaftRefusal, SNAPSHOT_PART_DEADLINE, SnapshotPart};
use crate::codec::decode;
use crate::state_machine::State;
use crate::types::{SnapshotData, SnapshotMeta, Vote};

/// The maximum number of snapshots assembled in memory concurrently. Others wait, so a transfer is never preempted.
const AT_ONCE: usize = 4;

/// The maximum wait for a turn. After it, the first part is rejected and the leader retries. The wait starts when the
/// part arrives, so that retries do not queue behind each other.
const TURN_DEADLINE: Duration = Duration::from_secs(2);

/// Limits how many of a node's groups receive a snapshot into memory concurrently. Clones share state.
#[derive(Clone)]
pub(crate) struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(AT_ONCE)))
    }
}

impl Turns {
    async fn wait(&self, arrived: Instant) -> Result<OwnedSemaphorePermit, RaftRefusal> {
        let turn = timeout_at(arrived + TURN_DEADLINE, Arc::clone(&self.0).acquire_owned()).await;
        turn.ok().and_then(Result::ok).ok_or(RaftRefusal::PartMissing)
    }
}

/// A group's incoming snapshot. The write lock is held until installation completes, so that another transfer cannot
/// replace it. Appends hold the read lock, so that the log cannot grow between checking it and installing the snapshot.
pub(crate) type Receiving = tokio::sync::RwLock<Option<Incoming>>;

/// A partially received snapshot.
pub(crate) struct Incoming {
    vote: Vote,
    meta: SnapshotMeta,
    /// The number of bytes received.
    received: u64,
    /// The encoded state so far. Unused for an on-disk state, whose parts the storage stages.
    state: Vec<u8>,
    turn: Option<OwnedSemaphorePermit>,
    last_part: Instant,
}

/// Frees a partial snapshot whose transfer has timed out.
pub(crate) fn drop_abandoned(receiving: &Receiving) {
    if let Ok(mut incoming) = receiving.try_write() {
        incoming.take_if(|incoming| incoming.last_part.elapsed() > SNAPSHOT_PART_DEADLINE);
    }
}

/// The lock on a group's [`Receiving`].
type Locked<'a> = RwLockWriteGuard<'a, Option<Incoming>>;

/// Accepts the next part. After the last part, returns the snapshot and a lock to hold until it is installed. An
/// out-of-order part is rejected, and the leader restarts the transfer.
pub(crate) async fn take<'a>(
    receiving: &'a Receiving,
    part: SnapshotPart,
    state: &State,
    turns: &Turns,
) -> Result<Option<(SnapshotMeta, SnapshotData, Locked<'a>)>, RaftRefusal> {
    let arrived = Instant::now();
    let mut incoming = receiving.write().await;
    let SnapshotPart { vote, meta, offset, data, is_last } = part;
    if offset == 0 {
        // A retry of the same snapshot keeps its permit. Otherwise, release the old permit before acquiring one.
        let mut turn =
            incoming.take().filter(|before| before.vote == vote && before.meta == meta).and_then(|before| before.turn);
        if turn.is_none() && !is_last && matches!(state, State::InMemory(_)) {
            turn = Some(turns.wait(arrived).await?);
        }
        *incoming = Some(Incoming {
            vote,
            meta: meta.clone(),
            received: 0,
            state: Vec::new(),
            turn,
            last_part: Instant::now(),
        });
    }
    let continues = |present: &Incoming| present.vote == vote && present.meta == meta && present.received == offset;
    let Some(present) = incoming.as_mut().filter(|present| continues(present)) else {
        return Err(RaftRefusal::PartMissing);
    };

    present.received += data.len() as u64;
    present.last_part = Instant::now();
    match state {
        State::InMemory(_) => present.state.extend(data),
        State::InRecords(stored) => {
            let records = decode::<Vec<(Bytes, Bytes)>>(&data).map_err(refused)?;
            stored.receive(IncomingRecords { is_first: offset == 0, records }).await.map_err(refused)?;
        }
    }

    let whole = incoming.take_if(|_| is_last);
    Ok(whole.map(|whole| {
        let snapshot = match state {
            State::InMemory(_) => SnapshotData::Encoded(Bytes::from(whole.state)),
            State::InRecords(_) => SnapshotData::Received,
        };
        (whole.meta, snapshot, incoming)
    }))
}

fn refused(error: impl std::fmt::Display) -> RaftRefusal {
    tracing::warn!(%error, "failed to store snapshot part");
    RaftRefusal::PartMissing
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;
    use tollgate_storage::MemoryStorage;

    use super::*;
    use crate::arrivals::Arrivals;
    use crate::machine::Nothing;
    use crate::replicated::Replicated;
    use crate::state_machine::SnapshottedState;

    /// Sends one byte of a snapshot; `Ok(true)` if that makes it whole.
    async fn send(to: &Receiving, turns: &Turns, offset: u64, is_last: bool) -> Result<bool, RaftRefusal> {
        let state =
            Replicated::<Nothing>::open(None, Arc::new(Arrivals::new(Arc::new(|| ()))), None).expect("it is empty");
        let storage = Arc::new(MemoryStorage::new());
        let state = State::InMemory(SnapshottedState { state: Arc::new(state), storage, saving: Arc::default() });
        let part =
            SnapshotPart { vote: Vote::new(1, 1), meta: SnapshotMeta::default(), offset, data: vec![0], is_last };
        Ok(take(to, part, &state, turns).await?.is_some())
    }

    #[tokio::test(start_paused = true)]
    async fn many_snapshots_that_begin_together_come_four_at_a_time_and_none_begins_twice() {
        let (turns, begun) = (Turns::default(), Instant::now());
        let transfer = async |_group| {
            let receiving = Receiving::default();
            while send(&receiving, &turns, 0, false).await.is_err() {}
            for offset in 1..=10 {
                sleep(Duration::from_secs(1)).await;
                assert_eq!(send(&receiving, &turns, offset, offset == 10).await.ok(), Some(offset == 10));
            }
            begun.elapsed().as_secs()
        };
        let mut ends = join_all((0..16).map(transfer)).await;
        ends.sort_unstable();
        assert_eq!(ends, [[10; 4], [20; 4], [30; 4], [40; 4]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_whose_leader_has_gone_gives_up_its_turn() {
        let (turns, groups, late) = (Turns::default(), <[Receiving; AT_ONCE]>::default(), Receiving::default());
        for group in groups.iter().chain(&groups) {
            assert!(send(group, &turns, 0, false).await.is_ok(), "who begins anew needs no second turn");
        }
        assert_eq!(send(&late, &turns, 0, true).await.ok(), Some(true), "a single part needs none");
        for (pause, has_turn) in [(Duration::ZERO, false), (SNAPSHOT_PART_DEADLINE, true)] {
            sleep(pause).await;
            groups.iter().for_each(drop_abandoned);
            assert_eq!(send(&late, &turns, 0, false).await.is_ok(), has_turn);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn repeats_of_a_first_part_that_gets_no_turn_are_refused_together() {
        let (turns, groups, late) = (Turns::default(), <[Receiving; AT_ONCE]>::default(), Receiving::default());
        join_all(groups.iter().map(|group| send(group, &turns, 0, false))).await;
        let sent = Instant::now();
        let answers = join_all((0..4).map(|_| send(&late, &turns, 0, false))).await;
        assert!(answers.iter().all(Result::is_err));
        assert_eq!(sent.elapsed(), TURN_DEADLINE);
    }
}
