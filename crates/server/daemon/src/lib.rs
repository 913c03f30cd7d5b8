//! Runs a Tollgate node: assembles its components, and handles startup, reload and shutdown.

mod alerting;
mod audit_file;
mod banner;
mod batching;
mod check;
mod checkup;
mod config_review;
mod copied_data;
mod credentials;
mod data_directory;
mod error;
mod first_token;
mod founders;
mod https;
mod join_advice;
mod join_tokens;
mod lost_member;
mod lost_peers;
mod master_keys;
mod memory;
mod offline;
mod other_cluster;
mod pause_notice;
mod peering;
mod ports;
mod provisioning;
mod rls_rules;
mod running;
mod serve;
mod service_manager;
mod shutdown;
mod successors;
mod terminal;
mod trust;
mod unrecorded_alerts;

pub use check::{CheckArgs, check};
pub use credentials::CredentialError;
pub use error::ServeError;
pub use offline::{BackupArgs, OfflineError, RecoverArgs, is_full_backup, recover, restore, verify};
pub use peering::PeeringError;
pub use serve::{OnStart, ServeArgs, serve, serve_embedded};
pub use tollgate_system::output::{guess_output_format, report_fatal};

/// Versions of the formats that a node reads and writes.
pub const FORMATS: [(&str, u32); 6] = [
    ("backup", tollgate_api::BACKUP_FORMAT),
    ("cluster_version", tollgate_node::CLUSTER_VERSION),
    ("data_directory", tollgate_storage::FORMAT_VERSION),
    ("encoding", tollgate_node::ENCODING_VERSION as u32),
    ("full_backup", tollgate_backup::FORMAT),
    ("peer_protocol", tollgate_transport::PROTOCOL_VERSION),
];
