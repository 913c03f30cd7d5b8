//! The translations of one node, which follow its copy of the metadata.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use tollgate_metadata::GroupNumber;
use tollgate_metadata::state::{Command, Identity};
use tollgate_metadata::version::{CLUSTER_VERSION, PREVIOUS_VERSION};
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::messaging::dialect::{Dialect, TranslateResponse};
use tollgate_raft::codec::{DecodeError, decode};
use tollgate_raft::group_state::Adapter;

use crate::encoding_3::{self, Replay};
use crate::marker::{marked, unmarked};
use crate::translated::{Translated, Translation};
use crate::version_20::{self, OwnGroup};
use crate::{frozen, protocol_20};

/// The delay between two checks of a metadata group in encoding 3.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Timeout of the proposal that converts it, and the interval between log messages while that is blocked.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Adapts a node's groups and messages to the cluster version. Clones share their state.
#[derive(Clone, Default)]
pub struct Migration {
    /// Whether the metadata had a marked entry or snapshot. The first of them raises the version.
    has_risen: Arc<AtomicBool>,
    /// Whether the metadata is in encoding 3.
    is_replaying: Arc<AtomicBool>,
}

impl Migration {
    /// Returns the adapter of the metadata group.
    pub fn metadata(&self) -> Adapter {
        let (translation, is_replaying) = (self.clone(), Arc::clone(&self.is_replaying));
        Box::new(move |state| {
            Arc::new(Replay::new(Arc::new(Translated { state, translation }), encoding_3::metadata_state, is_replaying))
        })
    }

    /// Returns the adapter of a group of shards.
    pub fn shards(&self, group: GroupNumber) -> Adapter {
        Box::new(move |state| {
            let translated = Arc::new(Translated { state, translation: OwnGroup(group) });
            Arc::new(Replay::new(translated, encoding_3::shard_state, Arc::default()))
        })
    }

    /// Returns whether the metadata is provisional, because the nodes have yet to convert it together.
    pub fn is_provisional(&self) -> bool {
        self.is_replaying.load(Ordering::Relaxed)
    }

    /// Waits until the metadata is no longer provisional, and returns the cluster's final identity.
    ///
    /// Until then the founders of the job groups are not settled. The wait also keeps a node from deciding requests by
    /// its local share while a majority still runs `dbef14d`.
    pub async fn settled_identity(&self, meta: &MetaGroup, identity: Identity) -> Identity {
        let mut logged = Instant::now();
        while self.is_provisional() {
            // Any command converts the state, and this one changes nothing else.
            if let Some(leadership) = meta.leadership() {
                let command = Command::found(identity.clone(), PREVIOUS_VERSION);
                drop(timeout(LOG_INTERVAL, meta.propose(leadership, &command)).await);
            }

            if logged.elapsed() >= LOG_INTERVAL {
                logged = Instant::now();
                tracing::warn!("waiting for a majority of the nodes to run this version, to migrate from encoding 3");
            }
            sleep(POLL_INTERVAL).await;
        }
        meta.state().read(|state| state.identity().cloned()).unwrap_or(identity)
    }

    fn has_risen(&self) -> bool {
        self.has_risen.load(Ordering::Relaxed)
    }

    fn note_format(&self, stored: &[u8]) {
        self.has_risen.fetch_or(unmarked(stored).is_some(), Ordering::Relaxed);
    }
}

impl Translation for Migration {
    fn read_command(&self, stored: &Bytes) -> Result<Option<Bytes>, DecodeError> {
        self.note_format(stored);
        match unmarked(stored) {
            Some(command) => Ok(Some(stored.slice_ref(command))),
            None => Ok(frozen::up::<version_20::Command>(stored)?.map(Bytes::from)),
        }
    }

    fn read_snapshot<'a>(&self, stored: &'a [u8]) -> Result<Cow<'a, [u8]>, DecodeError> {
        self.note_format(stored);
        version_20::read_metadata(stored)
    }

    fn write_command(&self, command: Bytes) -> Option<Bytes> {
        let is_rising = || decode::<Command>(&command).is_ok_and(|command| command.version() == Some(CLUSTER_VERSION));
        if self.has_risen() || is_rising() {
            return Some(marked(command.into()).into());
        }
        frozen::down::<version_20::Command>(&command).map(Bytes::from)
    }

    fn write_snapshot(&self, snapshot: Bytes) -> Bytes {
        version_20::write_metadata(&snapshot)
    }
}

impl Dialect for Migration {
    fn request(&self, encoded: Vec<u8>) -> Option<(Vec<u8>, TranslateResponse)> {
        if self.has_risen() {
            Some((marked(encoded), std::convert::identity))
        } else {
            protocol_20::write_request(&encoded)
        }
    }

    fn notice(&self, encoded: Vec<u8>) -> Option<Vec<u8>> {
        if self.has_risen() { Some(marked(encoded)) } else { protocol_20::write_notice(&encoded) }
    }
}
