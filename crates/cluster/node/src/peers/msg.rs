//! Messages of the peer actor.

#[derive(Debug)]
pub(crate) enum PeerMsg {
    /// From the outbox: messages are ready to send.
    Flush,
    /// From a timer of this actor.
    Tick,
}
