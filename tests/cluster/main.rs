//! Clusters of real processes: crashes, pauses, restarts, partitions and slow links, under load. What clients were answered is
//! then checked by [`checker`]: never more than `burst + rate × time`.

mod checker;
mod cluster;
#[path = "../harness/commands.rs"]
mod commands;
#[path = "../harness/example_provider.rs"]
mod example_provider;
#[path = "../harness/mod.rs"]
mod harness;
mod history;
mod load;
mod machine;
mod member;
mod namespaces;
mod peaks;
mod probes;
mod proxy;
#[path = "../harness/redis_server.rs"]
#[expect(dead_code, reason = "other tests make clusters and faults of them")]
mod redis_server;
#[path = "../../crates/cluster/storage/tests/storage/small_disk.rs"]
#[expect(dead_code, reason = "other tests make disks read-only")]
mod small_disk;
mod wait;

/// Clusters that run at once: each is three processes under load, and the machine may have two cores.
const CLUSTERS_AT_ONCE: usize = 2;

mod agreement;
mod batches;
mod changes;
mod chaos;
mod clocks;
mod crashes;
mod disks;
mod forming;
mod lanes;
mod links;
mod logs;
mod membership;
mod no_quorum;
mod overload;
mod partitions;
mod pauses;
mod redis;
mod reservations;
mod resets;
mod restores;
mod rolling;
mod service_manager;
mod stateful_set;
mod upgrades;
