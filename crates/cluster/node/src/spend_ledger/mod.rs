//! A node's access to the ledger of spend and usage, which the first job group replicates.

pub(crate) mod client;
pub(crate) mod usage_writer;
pub(crate) mod writer;
