//! Serves copies of the states that this node leads, page by page.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tollgate_metadata::GroupNumber;
use tollgate_peers::groups::{OpenGroup, OpenGroups, ShardGroup, find_shard};
use tollgate_peers::messaging::wire::{ExportRequest, ExportedPage};
use tollgate_raft::{Replica, Stage, StateCopy};
use tollgate_storage::Storage;

/// The number of full backups that a node takes at a time.
pub(crate) const MAX_BACKUPS: usize = 2;

/// Each copy holds one encoded shard, or a view of a job group's records. Beyond this many, the oldest is dropped.
const MAX_COPIES: usize = 4;

/// A copy is dropped when no page was requested for this long, or up to twice as long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest wait for a quorum to confirm a leadership, and the polling interval.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The copies in progress.
pub(crate) struct Exports {
    open: OpenGroups,
    storage: Arc<dyn Storage>,
    shards: u32,
    copies: Mutex<VecDeque<Arc<OpenCopy>>>,
}

struct OpenCopy {
    id: u128,
    /// The number of the next page, and the rest of the state.
    rest: Mutex<(u64, StateCopy)>,
}

impl Exports {
    pub(crate) fn new(open: OpenGroups, storage: Arc<dyn Storage>, shards: u32) -> Self {
        Self { open, storage, shards, copies: Mutex::default() }
    }

    /// Returns the requested page, or `None` unless it is the next one of a copy that this node can serve.
    pub(crate) async fn page(self: Arc<Self>, request: ExportRequest) -> Option<ExportedPage> {
        if request.page == 0 {
            let state = self.copy(request.source).await?;
            self.add(OpenCopy { id: request.copy, rest: Mutex::new((0, state)) });
        }
        let copy = self.copies.lock().iter().find(|copy| copy.id == request.copy).cloned()?;
        let mut rest = copy.rest.lock();
        if rest.0 != request.page {
            return None;
        }

        rest.0 += 1;
        let page = rest.1.next_page().inspect_err(|error| tracing::error!(%error, "failed to read state for a backup"));
        drop(rest);
        if page.as_ref().map_or(true, |(_, is_last)| *is_last) {
            self.remove(copy.id);
        }
        page.ok().map(|(bytes, is_last)| ExportedPage { bytes: bytes.into(), is_last })
    }

    /// Copies a state that has every change acknowledged before the call.
    async fn copy(&self, source: GroupNumber) -> Option<StateCopy> {
        let open = self.open.load_full();
        if source >= self.shards {
            let group = open.get(&source)?.jobs()?;
            confirm(group).await?;
            return group.state().next_view().await.ok().map(StateCopy::of_records);
        }

        // A sealed shard may already be open in its next group, and is emptied once that is known.
        let groups = || open.values().filter_map(OpenGroup::shard);
        let hosted = find_shard(groups(), source).filter(|hosted| hosted.residence.stage == Stage::Open)?;
        let stays_in =
            |group: &ShardGroup| group.state().shard(source).is_some_and(|now| now.residence == hosted.residence);
        let group = groups().find(|group| stays_in(group))?;
        confirm(group).await?;
        let state = Arc::clone(&hosted.state);
        let encoded = self.storage.encode_snapshot(Box::new(move |progress| state.encode(progress))).await.ok()?;
        stays_in(group).then(|| StateCopy::of_machine(encoded))
    }

    /// A repeated request for the first page must not replace its copy.
    fn add(self: &Arc<Self>, copy: OpenCopy) {
        let mut copies = self.copies.lock();
        if copies.iter().any(|other| other.id == copy.id) {
            return;
        }
        if copies.len() >= MAX_COPIES {
            copies.pop_front();
        }
        let copy = Arc::new(copy);
        tokio::spawn(expire(Arc::downgrade(self), Arc::downgrade(&copy)));
        copies.push_back(copy);
    }

    fn remove(&self, id: u128) {
        self.copies.lock().retain(|copy| copy.id != id);
    }
}

/// Waits until a quorum has confirmed that this node still leads the group.
async fn confirm(replica: &Replica) -> Option<()> {
    let requested_at = Instant::now();
    while replica.confirmed_at().is_none_or(|at| at < requested_at) {
        replica.leadership().filter(|_| requested_at.elapsed() < CONFIRMATION_TIMEOUT)?;
        sleep(POLL_INTERVAL).await;
    }
    Some(())
}

async fn expire(exports: Weak<Exports>, copy: Weak<OpenCopy>) {
    let mut last_page = 0;
    loop {
        sleep(IDLE_TIMEOUT).await;
        let Some((exports, copy)) = exports.upgrade().zip(copy.upgrade()) else { return };
        let page = copy.rest.lock().0;
        if std::mem::replace(&mut last_page, page) == page {
            return exports.remove(copy.id);
        }
    }
}
