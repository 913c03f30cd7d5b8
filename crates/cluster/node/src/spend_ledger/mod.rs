//! A node's access to the spend ledger, which the first job group replicates.

pub(crate) mod client;
pub(crate) mod writer;
