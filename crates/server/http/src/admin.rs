//! Routes for operators: health, membership, tokens, alerts and backups.

pub(crate) mod alerts;
pub(crate) mod analytics;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod doctor;
pub(crate) mod full_backup;
pub(crate) mod observe;
pub(crate) mod redis;
pub(crate) mod replication;
pub(crate) mod restore;
pub(crate) mod silences;
pub(crate) mod tokens;
