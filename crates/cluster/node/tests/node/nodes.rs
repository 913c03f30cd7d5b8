//! Several nodes in one process, each with clocks of its own that tests turn, on a network in memory.

mod alerts;
mod alone;
mod changes;
mod clocks;
mod cluster;
mod contention;
mod deciding;
mod departures;
mod jobs;
mod membership;
mod settlements;
