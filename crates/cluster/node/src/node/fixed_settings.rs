//! The settings that cannot change once a cluster is created.

use tollgate_metadata::state::Identity;

use crate::StartError;

/// The values that a node's configuration states. An omitted setting accepts the cluster's value.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct FixedSettings {
    /// `cluster.shards`.
    pub shards: Option<u32>,
    /// `jobs.groups`.
    pub job_groups: Option<u32>,
}

impl FixedSettings {
    /// Returns a cluster's values, in the order of the fields, followed by the replication factor that it began with.
    pub(crate) fn of(identity: &Identity) -> [u32; 3] {
        [identity.shards, identity.job_groups, identity.replication]
    }

    /// Checks the stated values against a cluster's.
    pub(crate) fn check(self, created: [u32; 3]) -> Result<(), StartError> {
        let stated = [("cluster.shards", self.shards), ("jobs.groups", self.job_groups)];
        for ((key, configured), created) in stated.into_iter().zip(created) {
            if let Some(configured) = configured.filter(|configured| *configured != created) {
                return Err(StartError::OtherSetting { key, configured, created });
            }
        }
        Ok(())
    }
}
