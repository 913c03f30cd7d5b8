//! Messages of the job actor.

use tokio::sync::oneshot;

#[derive(Debug)]
pub(crate) enum JobMsg {
    /// From a timer of this actor.
    Tick,
    /// From the supervisor: step down. Replies when done.
    HandOver(oneshot::Sender<()>),
}
