//! Separates a replica from earlier holders of its node number.
//!
//! A replacement node may reuse a number, and the log that it replays names that number in old memberships. Those entries
//! mean its predecessor. If the replacement acted on them, it could elect itself in a former group of one, or give a stale
//! candidate the vote that its predecessor would have withheld.
//!
//! So a replica that joins without data owns its Raft id only from a log position on: the fence. Everything that was
//! committed before it joined, including the predecessor's removal, is in every log that reaches the fence. The replica
//! campaigns only once its own log does, and votes only for candidates whose logs do.

use std::io;
use std::sync::{Arc, OnceLock};

use openraft::vote::RaftLeaderId;
use tollgate_storage::{GroupId, LogBatch, MetadataKey, Storage};

use crate::codec::{decode, encode};
use crate::planted::Planted;
use crate::type_config::{AppendEntries, LogId};

/// The fence of one replica. It is stored as an `Option<LogId>`, which is `None` until a leader has made contact.
pub(crate) struct Fence {
    group: GroupId,
    storage: Arc<dyn Storage>,
    position: OnceLock<LogId>,
    saving: tokio::sync::Mutex<()>,
}

impl Fence {
    /// Loads the fence, or creates one if the replica `joins` and has no data. Returns `None` for a founder of the group.
    pub(crate) async fn open(group: GroupId, storage: Arc<dyn Storage>, joins: bool) -> io::Result<Option<Self>> {
        let stored = storage.metadata(group, MetadataKey::Fence);
        let is_empty = storage.metadata(group, MetadataKey::Vote).is_none() && storage.log_bounds(group).is_none();
        if stored.is_none() && !(joins && is_empty) {
            return Ok(None);
        }

        let position: Option<LogId> = stored.map(|bytes| decode(&bytes)).transpose()?.flatten();
        let position = position.map_or_else(OnceLock::new, OnceLock::from);
        let fence = Self { group, storage, position, saving: tokio::sync::Mutex::default() };
        if !fence.is_set() {
            fence.save(None).await?;
        }
        Ok(Some(fence))
    }

    pub(crate) fn is_set(&self) -> bool {
        self.position.get().is_some()
    }

    /// Sets the position from a leader's first request, before Raft processes that request.
    pub(crate) async fn set(&self, request: &AppendEntries) -> io::Result<()> {
        let _saving = self.saving.lock().await;
        if !self.is_set() {
            // A new leader may not know the commit position yet. Any entry of its own follows all earlier commits.
            let own_entry = LogId::new(request.vote.leader_id.to_committed(), 0);
            let position = request.leader_commit.map_or(own_entry, |committed| committed.max(own_entry));
            self.save(Some(position)).await?;
            self.position.get_or_init(|| position);
        }
        Ok(())
    }

    /// Returns whether a log that ends at `last` reaches the fence.
    pub(crate) fn is_reached_by(&self, last: Option<LogId>) -> bool {
        self.position.get().is_some_and(|position| last >= Some(*position)) || Planted::NodeIdReused.is_made()
    }

    /// Needs no sync: writes become durable in order, so no vote or entry survives a crash without the fence.
    async fn save(&self, position: Option<LogId>) -> io::Result<()> {
        let mut batch = LogBatch::new();
        batch.put_metadata(self.group, MetadataKey::Fence, encode(&position));
        self.storage.wait_for_capacity().await.map_err(io::Error::other)?;
        self.storage.write(batch).await.map_err(io::Error::other)
    }
}
