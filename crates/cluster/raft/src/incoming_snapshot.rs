//! Assembles an incoming snapshot from its parts.
//!
//! # Invariants
//!
//! - A snapshot consists of consecutive parts with the same vote and metadata. A part at offset 0 starts a new one, and
//!   any other part that does not continue it is rejected.
//! - A node assembles at most [`MAX_CONCURRENT_SNAPSHOTS`] snapshots of several parts in memory. Only one of them is
//!   large, and none exceeds the maximum size.
//! - A transfer is never preempted by another group's.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, RwLockWriteGuard, Semaphore};
use tokio::time::{Instant, timeout_at};
use tollgate_storage::IncomingRecords;

use crate::calls::{RaftRejection, SNAPSHOT_PART_TIMEOUT, SnapshotPart};
use crate::codec::decode;
use crate::state_machine::StateBackend;
use crate::type_config::{SnapshotData, SnapshotMeta, Vote};

/// The maximum number of snapshots assembled in memory concurrently. Others wait, so a transfer is never preempted.
const MAX_CONCURRENT_SNAPSHOTS: usize = 4;

/// The maximum wait for a permit. After it, the first part is rejected and the leader retries. The wait starts when the
/// part arrives, so that retries do not queue behind each other.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A snapshot is large once it exceeds the maximum size divided by this. Only one large snapshot is received at a time.
const LARGE_DIVISOR: u64 = 16;

/// Bounds the number and size of the snapshots that a node receives into memory. Clones share state.
#[derive(Clone)]
pub(crate) struct SnapshotPermits {
    any: Arc<Semaphore>,
    large: Arc<Semaphore>,
    max_bytes: Arc<AtomicU64>,
}

impl Default for SnapshotPermits {
    fn default() -> Self {
        Self {
            any: Arc::new(Semaphore::new(MAX_CONCURRENT_SNAPSHOTS)),
            large: Arc::new(Semaphore::new(1)),
            max_bytes: Arc::new(AtomicU64::new(u64::MAX)),
        }
    }
}

impl SnapshotPermits {
    pub(crate) fn set_max_bytes(&self, bytes: u64) {
        self.max_bytes.store(bytes, Ordering::Relaxed);
    }
}

async fn acquire(permits: &Arc<Semaphore>, arrived: Instant) -> Result<OwnedSemaphorePermit, RaftRejection> {
    let permit = timeout_at(arrived + PERMIT_TIMEOUT, Arc::clone(permits).acquire_owned()).await;
    permit.ok().and_then(Result::ok).ok_or(RaftRejection::PartMissing)
}

/// A group's incoming snapshot. The write lock is held until installation completes, so that another transfer cannot
/// replace it. Appends hold the read lock, so that the log cannot grow between checking it and installing the snapshot.
pub(crate) type SnapshotSlot = tokio::sync::RwLock<Option<IncomingSnapshot>>;

/// A partially received snapshot.
pub(crate) struct IncomingSnapshot {
    vote: Vote,
    meta: SnapshotMeta,
    /// The number of bytes received.
    received: u64,
    /// The encoded state so far. Unused for an on-disk state, whose parts the storage stages.
    state: Vec<u8>,
    permit: Option<OwnedSemaphorePermit>,
    large_permit: Option<OwnedSemaphorePermit>,
    last_part: Instant,
}

impl IncomingSnapshot {
    /// Checks that the received bytes may be held in memory. The holder of the large permit never waits, so it finishes.
    async fn reserve(&mut self, permits: &SnapshotPermits, arrived: Instant) -> Result<(), RaftRejection> {
        let max_bytes = permits.max_bytes.load(Ordering::Relaxed);
        if self.received > max_bytes {
            tracing::error!(max_bytes, "rejected snapshot that is too large to install; give this node more memory");
            return Err(RaftRejection::PartMissing);
        }
        if self.received > max_bytes / LARGE_DIVISOR && self.large_permit.is_none() {
            self.large_permit = Some(acquire(&permits.large, arrived).await?);
        }
        Ok(())
    }
}

/// Frees a partial snapshot whose transfer has timed out.
pub(crate) fn drop_abandoned(slot: &SnapshotSlot) {
    if let Ok(mut incoming) = slot.try_write() {
        incoming.take_if(|incoming| incoming.last_part.elapsed() > SNAPSHOT_PART_TIMEOUT);
    }
}

/// The lock on a group's [`SnapshotSlot`], and the permits of its snapshot.
type InstallGuard<'a> = (RwLockWriteGuard<'a, Option<IncomingSnapshot>>, [Option<OwnedSemaphorePermit>; 2]);

/// Accepts the next part. After the last part, returns the snapshot and a lock to hold until it is installed. An
/// out-of-order part is rejected, and the leader restarts the transfer.
pub(crate) async fn accept_part<'a>(
    slot: &'a SnapshotSlot,
    part: SnapshotPart,
    state: &StateBackend,
    permits: &SnapshotPermits,
) -> Result<Option<(SnapshotMeta, SnapshotData, InstallGuard<'a>)>, RaftRejection> {
    let arrived = Instant::now();
    let mut incoming = slot.write().await;
    let SnapshotPart { vote, meta, offset, data, is_last } = part;
    if offset == 0 {
        // A retry of the same snapshot keeps its permit. Otherwise, release the old permit before acquiring one.
        let mut permit = incoming
            .take()
            .filter(|previous| previous.vote == vote && previous.meta == meta)
            .and_then(|previous| previous.permit);
        if permit.is_none() && !is_last && matches!(state, StateBackend::InMemory(_)) {
            permit = Some(acquire(&permits.any, arrived).await?);
        }
        *incoming = Some(IncomingSnapshot {
            vote,
            meta: meta.clone(),
            received: 0,
            state: Vec::new(),
            permit,
            large_permit: None,
            last_part: Instant::now(),
        });
    }
    let continues =
        |partial: &IncomingSnapshot| partial.vote == vote && partial.meta == meta && partial.received == offset;
    let mut partial = incoming.take_if(|partial| continues(partial)).ok_or(RaftRejection::PartMissing)?;

    // An error drops the partial snapshot.
    partial.received += data.len() as u64;
    match state {
        StateBackend::InMemory(_) => {
            partial.reserve(permits, arrived).await?;
            partial.state.extend(data);
        }
        StateBackend::InRecords(stored) => {
            let records = decode::<Vec<(Bytes, Bytes)>>(&data).map_err(reject_part)?;
            stored.receive(IncomingRecords { is_first: offset == 0, records }).await.map_err(reject_part)?;
        }
    }
    if !is_last {
        *incoming = Some(IncomingSnapshot { last_part: Instant::now(), ..partial });
        return Ok(None);
    }

    let snapshot = match state {
        StateBackend::InMemory(_) => SnapshotData::Encoded(Bytes::from(partial.state)),
        StateBackend::InRecords(_) => SnapshotData::Received,
    };
    Ok(Some((partial.meta, snapshot, (incoming, [partial.permit, partial.large_permit]))))
}

fn reject_part(error: impl std::fmt::Display) -> RaftRejection {
    tracing::warn!(%error, "failed to store snapshot part");
    RaftRejection::PartMissing
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;
    use tollgate_storage::MemoryStorage;

    use super::*;
    use crate::arrivals::Arrivals;
    use crate::machine::EmptyMachine;
    use crate::replicated::Replicated;
    use crate::state_machine::SnapshottedState;

    /// Sends one byte of a snapshot; `Ok(true)` if that completes it.
    async fn send(
        to: &SnapshotSlot,
        permits: &SnapshotPermits,
        offset: u64,
        is_last: bool,
    ) -> Result<bool, RaftRejection> {
        let state = Replicated::<EmptyMachine>::new(Arc::new(Arrivals::new(Arc::new(|| ()))));
        let storage = Arc::new(MemoryStorage::new());
        let state =
            StateBackend::InMemory(SnapshottedState { state: Arc::new(state), storage, saving: Arc::default() });
        let part =
            SnapshotPart { vote: Vote::new(1, 1), meta: SnapshotMeta::default(), offset, data: vec![0], is_last };
        Ok(accept_part(to, part, &state, permits).await?.is_some())
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_snapshots_arrive_four_at_a_time_and_none_is_preempted() {
        let (permits, begun) = (SnapshotPermits::default(), Instant::now());
        let transfer = async |_group| {
            let slot = SnapshotSlot::default();
            while send(&slot, &permits, 0, false).await.is_err() {}
            for offset in 1..=10 {
                sleep(Duration::from_secs(1)).await;
                assert_eq!(send(&slot, &permits, offset, offset == 10).await.ok(), Some(offset == 10));
            }
            begun.elapsed().as_secs()
        };
        let mut ends = join_all((0..16).map(transfer)).await;
        ends.sort_unstable();
        assert_eq!(ends, [[10; 4], [20; 4], [30; 4], [40; 4]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_snapshot_releases_its_permit() {
        let (permits, groups, late) = (
            SnapshotPermits::default(),
            <[SnapshotSlot; MAX_CONCURRENT_SNAPSHOTS]>::default(),
            SnapshotSlot::default(),
        );
        for group in groups.iter().chain(&groups) {
            assert!(send(group, &permits, 0, false).await.is_ok(), "a restarted transfer keeps its permit");
        }
        assert_eq!(send(&late, &permits, 0, true).await.ok(), Some(true), "a single part needs none");
        for (delay, has_permit) in [(Duration::ZERO, false), (SNAPSHOT_PART_TIMEOUT, true)] {
            sleep(delay).await;
            groups.iter().for_each(drop_abandoned);
            assert_eq!(send(&late, &permits, 0, false).await.is_ok(), has_permit);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn retries_of_a_first_part_without_a_permit_time_out_together() {
        let (permits, groups, late) = (
            SnapshotPermits::default(),
            <[SnapshotSlot; MAX_CONCURRENT_SNAPSHOTS]>::default(),
            SnapshotSlot::default(),
        );
        join_all(groups.iter().map(|group| send(group, &permits, 0, false))).await;
        let sent = Instant::now();
        let responses = join_all((0..4).map(|_| send(&late, &permits, 0, false))).await;
        assert!(responses.iter().all(Result::is_err));
        assert_eq!(sent.elapsed(), PERMIT_TIMEOUT);
    }

    /// Sends a whole snapshot, one byte per second.
    async fn send_all(to: &SnapshotSlot, permits: &SnapshotPermits, bytes: u64) -> Result<(), RaftRejection> {
        for offset in 0..bytes {
            sleep(Duration::from_secs(1)).await;
            assert_eq!(send(to, permits, offset, offset + 1 == bytes).await?, offset + 1 == bytes);
        }
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn an_oversized_snapshot_is_dropped_and_the_largest_valid_one_follows() {
        let (permits, group) = (SnapshotPermits::default(), SnapshotSlot::default());
        permits.set_max_bytes(32);
        assert_eq!(send_all(&group, &permits, 33).await, Err(RaftRejection::PartMissing));
        assert!(group.read().await.is_none());
        assert_eq!(send_all(&group, &permits, 32).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn large_snapshots_arrive_one_at_a_time_and_do_not_delay_small_ones() {
        let (permits, begun) = (SnapshotPermits::default(), Instant::now());
        permits.set_max_bytes(32);
        let transfer = async |bytes| {
            let group = SnapshotSlot::default();
            while send_all(&group, &permits, bytes).await.is_err() {}
            begun.elapsed().as_secs()
        };
        let mut ends = join_all([32, 32, 32, 2].map(transfer)).await;
        ends.sort_unstable();
        assert_eq!(ends[..2], [2, 32]);
        assert!(ends.windows(2).all(|pair| pair[1] - pair[0] >= 29), "{ends:?}");
    }
}
