//! Tests in-process clusters on an in-memory network. Each node has its own controllable clocks.

mod alert_signals;
mod alerts;
mod buckets;
mod cancellations;
mod clocks;
mod cluster;
mod contention;
mod decisions;
mod definitions;
mod degraded;
mod jobs;
mod keyed;
mod leases;
mod ledger;
mod limit_changes;
mod logs;
mod membership;
mod moves;
mod older_peers;
mod peer_calls;
mod restarts;
mod settlements;
mod sharing;
mod startup;
mod status;
mod wires;
