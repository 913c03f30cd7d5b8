//! The cluster version: the format in which the nodes store data and exchange messages.
//!
//! A release supports its own version and that of the previous release. The cluster uses the previous one until every
//! member has reported the newer one. The metadata leader then raises the version, which never falls. Until then, any
//! node can be rolled back. `tollgate-migration` translates between the two, so that other code knows one format.

use std::collections::BTreeMap;

use tollgate_limiter::Planted;

use crate::NodeId;
use crate::disk_fault::DiskFault;

/// The cluster version of this release.
pub const CLUSTER_VERSION: u32 = 21;

/// The cluster version of [`PREVIOUS_RELEASE`].
pub const PREVIOUS_VERSION: u32 = 20;

/// The oldest release that can run beside this one.
pub const PREVIOUS_RELEASE: &str = "0.4.0";

/// A node supports neither the cluster's version nor a later one.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "node {0} runs a release that is too old for this cluster, and must be upgraded; if that release is older than {PREVIOUS_RELEASE}, stop all nodes and then start this release on each; see docs/operations/upgrading.md"
)]
pub struct TooOld(pub NodeId);

/// What a member has just reported.
#[derive(Clone, Debug)]
pub struct MemberReport {
    /// The newest cluster version that it supports.
    pub version: u32,
    /// The fault of its disk, if it has one.
    pub disk_fault: Option<DiskFault>,
}

/// Why the cluster version has not risen.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Obstacle {
    /// The member may be in the middle of a rollback.
    #[error("node {0} does not respond; start it, or remove it from the cluster")]
    Down(NodeId),
    /// The member could not read the new format.
    #[error("node {0} does not run the new release yet; upgrade it, or remove it from the cluster")]
    NotUpgraded(NodeId),
    /// The member could not store the shards that would move to it.
    #[error("node {0} cannot write to its disk; `tollgate cluster` shows why")]
    FaultyDisk(NodeId),
    /// Every member is ready.
    #[error("the metadata leader has not raised the cluster version yet")]
    Uncommitted,
}

/// Checks whether the version may rise to [`CLUSTER_VERSION`]. A member that has not responded has no report.
///
/// # Errors
/// Returns the obstacle at the first member that has one.
pub fn check_members(reports: &BTreeMap<NodeId, Option<MemberReport>>) -> Result<(), Obstacle> {
    reports.iter().try_for_each(|(node, report)| match report {
        None if Planted::SilentMemberCountsAsUpgraded.is_made() => Ok(()),
        None => Err(Obstacle::Down(*node)),
        Some(report) if report.version < CLUSTER_VERSION => Err(Obstacle::NotUpgraded(*node)),
        Some(report) if report.disk_fault.is_some() => Err(Obstacle::FaultyDisk(*node)),
        Some(_) => Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_rises_only_if_every_member_responds_is_upgraded_and_can_write() {
        let report = |version, disk_fault| Some(MemberReport { version, disk_fault });
        for (second, expected) in [
            (report(CLUSTER_VERSION, None), Ok(())),
            (report(CLUSTER_VERSION + 1, None), Ok(())),
            (report(PREVIOUS_VERSION, None), Err(Obstacle::NotUpgraded(2))),
            (report(CLUSTER_VERSION, Some(DiskFault::Stalled)), Err(Obstacle::FaultyDisk(2))),
            (None, Err(Obstacle::Down(2))),
        ] {
            assert_eq!(check_members(&[(1, report(CLUSTER_VERSION, None)), (2, second)].into()), expected);
        }
    }
}
