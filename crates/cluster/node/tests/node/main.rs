//! A whole node in this process, on real actors, real Raft and a clock that the tests turn.

mod harness;

mod contention;
mod decisions;
mod failures;
mod limits;
mod nodes;
mod permits;
mod queues;
mod restarts;
mod settlements;
mod several_limits;
