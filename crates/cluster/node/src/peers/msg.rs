//! Messages of the peer actor.

#[derive(Debug)]
pub(crate) enum PeerMsg {
    /// From the outbox: something waits there.
    Flush,
    /// From a timer of this actor.
    Tick,
}
