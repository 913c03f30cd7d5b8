//! Tests clusters of real processes under load, with crashes, pauses, restarts, partitions and slow links. [`checker`]
//! then verifies that no bucket admitted more than `burst + rate × time`.

mod checker;
mod history;
mod load;
mod machine;
mod peaks;
mod probes;
mod proxy;

mod agreement;
mod backups;
mod batches;
mod changes;
mod chaos;
mod clocks;
mod conditional_edits;
mod crashes;
mod disks;
mod distant_regions;
mod doctor;
mod forming;
mod lanes;
mod links;
mod logs;
mod membership;
mod no_quorum;
mod overload;
mod overview;
mod partitions;
mod pauses;
mod recording;
mod redis;
mod regional_limits;
mod removals;
mod reservations;
mod resets;
mod restores;
mod rolling;
mod second_cluster;
mod service_manager;
mod starting;
mod stateful_set;
mod upgrades;
mod zones;
