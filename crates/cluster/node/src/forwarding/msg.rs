//! Messages of the peer actor.

#[derive(Debug)]
pub(crate) enum PeerMsg {
    /// From the actor's sending task, which has panicked.
    SenderFailed,
}
