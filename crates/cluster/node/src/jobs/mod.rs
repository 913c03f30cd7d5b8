//! Groups of jobs: their leaders, and the way to them.

pub(crate) mod actor;
pub(crate) mod client;
pub(crate) mod leader;
pub(crate) mod msg;
