//! Tests in-process clusters on an in-memory network. Each node has its own controllable clocks.

mod alert_signals;
mod alerts;
mod alone;
mod buckets;
mod changes;
mod clocks;
mod cluster;
mod contention;
mod deciding;
mod definitions;
mod departures;
mod jobs;
mod keyed;
mod leases;
mod ledger;
mod logs;
mod membership;
mod moves;
mod older_peers;
mod peer_calls;
mod restarts;
mod settlements;
mod sharing;
mod starting;
mod status;
mod wires;
