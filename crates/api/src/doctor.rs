//! The results of checking a cluster's setup.

use serde::{Deserialize, Serialize};

/// The response to `GET /v1/doctor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DoctorReport {
    /// The worst status of all checks.
    pub status: DoctorStatus,
    /// The checks, in a fixed order.
    pub checks: Vec<DoctorCheck>,
}

/// The result of one check across all nodes that responded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DoctorCheck {
    /// `nodes`, `clocks`, `disks`, `sync`, `network`, `versions`, `placement`, `certificates`, `access`, `receivers`,
    /// `proxies`, `redis_clients`, `counters`, `limits`, `master_key` or `backups`.
    pub name: String,
    /// The worst status of the findings, or `ok` if there are none.
    pub status: DoctorStatus,
    /// What was measured.
    pub summary: String,
    /// The problems, worst first.
    pub findings: Vec<DoctorFinding>,
}

/// A problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DoctorFinding {
    /// `warning` or `error`.
    pub status: DoctorStatus,
    /// IDs of the affected nodes. Empty if the problem concerns the cluster as a whole.
    pub nodes: Vec<u64>,
    /// What is wrong.
    pub problem: String,
    /// What to do about it.
    pub advice: String,
}

/// The severity of a result, in increasing order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum DoctorStatus {
    /// No problem was found.
    #[default]
    Ok,
    /// The cluster works, but is at risk.
    Warning,
    /// Something is broken or unsafe.
    Error,
}
