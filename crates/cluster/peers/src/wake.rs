//! The way to wake whoever empties a queue.

/// Tells an actor that something waits for it. Called by whoever puts the first message into an empty queue: must not block.
pub type Wake = Box<dyn Fn() + Send + Sync>;
