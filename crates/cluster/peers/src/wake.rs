//! The callback that wakes a queue's consumer.

/// Wakes an actor. A producer calls it after adding to an empty queue, so it must not block.
pub type Wake = Box<dyn Fn() + Send + Sync>;
