//! Opens the data directory, and settles whether it fits a configuration that names other nodes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use tollgate_config::Config;
use tollgate_node::StoredCluster;
use tollgate_storage::{DiskOptions, DiskStorage, OpenWarning};

use crate::config_review::LastConfig;
use crate::error::ServeError;
use crate::trust;

/// Opens the storage, and returns the cluster that it belongs to. The data of a standalone node that is to join others
/// is erased if nothing would be lost.
pub(crate) async fn open(config: &Config) -> Result<(Arc<DiskStorage>, Option<StoredCluster>), ServeError> {
    let storage = open_storage(config)?;
    let stored = StoredCluster::read(&(Arc::clone(&storage) as _)).await;
    let Some(standalone) = stored.as_ref().filter(|stored| stored.is_standalone() && config.cluster.names_peer())
    else {
        LastConfig::read(&config.data).check(config)?;
        return Ok((storage, stored));
    };
    if let Some(holdings) = standalone.holdings(&(Arc::clone(&storage) as _)).await {
        let setting = if config.cluster.join.is_some() { "--join" } else { "--nodes" };
        return Err(ServeError::Standalone { setting, directory: config.data.display().to_string(), holdings });
    }

    tracing::warn!(
        "this node ran standalone but has counted nothing, so it discards that cluster to join the configured one"
    );
    drop(storage);
    if config.cluster.join_token_file.is_some() {
        trust::discard(&config.data)?;
    }
    LastConfig::erase(&config.data);
    DiskStorage::erase(&config.data)?;
    Ok((open_storage(config)?, None))
}

fn open_storage(config: &Config) -> Result<Arc<DiskStorage>, ServeError> {
    let (storage, warnings) = DiskStorage::open(&config.data, &DiskOptions::default())?;
    if let Err(error) = fs::set_permissions(&config.data, Permissions::from_mode(0o700)) {
        tracing::warn!(%error, "failed to restrict data directory permissions; other users may be able to read it");
    }
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let lost = warnings.iter().filter_map(|warning| match warning {
        OpenWarning::SnapshotLost { group } => Some(group.0),
        OpenWarning::UnfinishedWrite { .. } | OpenWarning::SnapshotsMovedAside { .. } => None,
    });
    let groups: Vec<u32> = lost.collect();
    if groups.is_empty() {
        Ok(Arc::new(storage))
    } else {
        Err(ServeError::SnapshotLost { directory: config.data.display().to_string(), groups })
    }
}
