//! Migrates data from encoding 3 at startup. See [`tollgate_raft::encoding_3`] for the groups themselves.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tollgate_metadata::state::{Command, Identity};
use tollgate_peers::groups::MetaGroup;
use tollgate_raft::encoding_3;
use tollgate_storage::{GroupId, Storage};

use crate::metadata::propose::propose;
use crate::node::identity::{IdentityError, NodeIdentity};

/// The delay between two checks of the metadata group.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Timeout of a proposal, and the interval between log messages while the migration is blocked.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether the data is in encoding 3 and belongs to a cluster of several nodes.
///
/// # Errors
/// Fails if the data cannot be read.
pub async fn is_unmigrated_cluster(storage: &dyn Storage) -> io::Result<bool> {
    Ok(NodeIdentity::is_in_encoding_3(storage) && encoding_3::stored_members(storage, GroupId(0)).await?.len() > 1)
}

/// Stores the identity in the current encoding, if it is in encoding 3. This must precede all other writes: the old version reads
/// the identity first, and so rejects the directory from here on.
pub(crate) async fn begin(identity: &NodeIdentity, storage: &dyn Storage) -> Result<(), IdentityError> {
    if NodeIdentity::is_in_encoding_3(storage) {
        tracing::info!("migrating data from encoding 3; the version that wrote it cannot open it any more");
        identity.save(storage).await?;
    }
    Ok(())
}

/// Waits until the metadata group has converted its state, and returns the cluster's final identity.
///
/// Until then the founders of the job groups are not settled. The wait also keeps a node from deciding requests by its local share
/// while a majority still runs the old version.
pub(crate) async fn finish(meta: &MetaGroup, identity: Identity) -> Identity {
    let mut logged = Instant::now();
    while meta.state().is_in_encoding_3() {
        // Any command converts the state, and this one changes nothing else. It fails unless this node leads.
        drop(timeout(LOG_INTERVAL, propose(meta, Command::Found(identity.clone()))).await);

        if logged.elapsed() >= LOG_INTERVAL {
            logged = Instant::now();
            tracing::warn!("waiting for a majority of the nodes to run this version, to migrate from encoding 3");
        }
        sleep(POLL_INTERVAL).await;
    }
    meta.state().read(|state| state.identity().cloned()).unwrap_or(identity)
}
