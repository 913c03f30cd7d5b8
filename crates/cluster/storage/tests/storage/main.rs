//! Integration tests of the on-disk storage: conformance, durability and disk faults.

mod compaction;
mod contract;
mod crash;
mod damage;
mod data_directory;
mod failed_disk;
mod faults;
mod full_disk;
mod records;
mod snapshots;
mod support;
