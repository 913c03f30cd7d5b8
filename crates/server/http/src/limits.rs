//! Routes that decide requests and manage limits.

pub(crate) mod acquire;
mod batch_body;
pub(crate) mod batches;
pub(crate) mod buckets;
pub(crate) mod deciding;
pub(crate) mod definitions;
pub(crate) mod explain;
pub(crate) mod mode;
pub(crate) mod pipeline;
mod plain;
mod scanner;
pub(crate) mod settle;
pub(crate) mod stats;
