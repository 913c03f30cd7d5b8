//! Reports a node's master keys and its last attempt at a full backup.

use tollgate_api_service::ApiService;
use tollgate_doctor::{BackupFacts, UnfinishedBackup};

pub(super) fn of(api_service: &ApiService, has_config_file: bool) -> BackupFacts {
    let (node, secrets) = (api_service.node(), api_service.secrets());
    let (catalog, attempt) = (node.catalog(), node.unfinished_backup());
    let stored = catalog.providers().values().filter_map(|provider| provider.api_key.as_ref());
    BackupFacts {
        master_keys: secrets.keys().map(|keys| keys.ids()).unwrap_or_default(),
        unreadable_keys: stored.filter(|key| secrets.open(key).is_err()).count() as u64,
        is_set_up: has_config_file || node.tokens().iter().next().is_some() || attempt.is_some(),
        unfinished: attempt
            .map(|attempt| attempt.error.map_or(UnfinishedBackup::Unconfirmed, UnfinishedBackup::Failed)),
    }
}
