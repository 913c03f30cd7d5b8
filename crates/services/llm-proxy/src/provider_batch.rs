//! Runs calls through a provider's batch API. The caller stores the state between the steps, which can run on any node.
//!
//! [`LlmProxy::prepare_for_batch`](crate::LlmProxy::prepare_for_batch) reserves a call at the batch price. A
//! [`BatchClient`] submits many and prices their results, and [`LlmProxy::charge_batch`](crate::LlmProxy::charge_batch)
//! settles them.

mod charging;
mod client;
mod preparing;
mod receipt;
mod results;

pub use client::{BatchClient, BatchError, BatchErrorCause};
pub use preparing::{BatchAdmission, BatchRequest};
pub(crate) use preparing::{prepare, with_batch_api};
pub use results::{BatchOutcome, ResultLine, ResultLines};
