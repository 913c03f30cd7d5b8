//! The production engine: raft-engine for the logs, sled for the snapshots, redb for records.
//!
//! ```text
//! <data>/lock       held for as long as the storage is open; names the process
//! <data>/format     the format name and layout version
//! <data>/synced     the number of log records that were synced
//! <data>/raft-log/  raft-engine: entries and metadata of all groups       thread tollgate-log writes, tollgate-read reads
//! <data>/state/     sled: snapshots of all groups                         thread tollgate-snap
//! <data>/records/   redb: a file for each state that is too large for memory, and a thread tollgate-records
//! ```

mod backlog;
mod changed_byte;
mod compaction;
mod data_directory;
mod directory_watch;
mod disk_records;
mod disk_storage;
mod durable;
mod log_encoding;
mod log_engine;
mod log_files;
mod log_reader;
mod log_record;
mod log_scan;
mod log_writer;
mod open_error;
mod open_warning;
mod options;
mod pacer;
mod record_table;
mod replacement;
mod reserve;
mod retrying_file;
mod settling;
mod shared;
mod snapshot_store;
mod snapshot_thread;
mod stopwatch;
mod sync_mark;
mod worker;

pub use data_directory::FORMAT_VERSION;
pub use disk_storage::DiskStorage;
pub use open_error::OpenError;
pub use open_warning::OpenWarning;
pub use options::DiskOptions;
pub use replacement::Replacement;
