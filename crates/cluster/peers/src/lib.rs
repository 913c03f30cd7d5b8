//! Cooperation of the nodes of a cluster: requests on their way to the leaders of shards and their responses, what nodes tell each
//! other, and what each knows of the others.
//!
//! A request for a shard that is led here waits in an [`Inbox`](shard::inbox::Inbox), and one for a shard that is led elsewhere in an
//! [`Outbox`](peers::outbox::Outbox). Whoever empties them is woken by a [`Wake`](wake::Wake). Time, chance, disk and observers come from
//! outside, as an [`Environment`](environment::Environment).

pub mod census;
pub mod environment;
pub mod founding;
pub mod groups;
pub mod lease;
pub mod peers;
pub mod quorum_watch;
pub mod shard;
pub mod span;
pub mod suspend;
pub mod sync;
pub mod wake;
