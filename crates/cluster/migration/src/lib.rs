//! Everything that knows an earlier release. All other code reads and writes one format.
//!
//! | Module | Releases | Subject |
//! | --- | --- | --- |
//! | `version_20` | `29a42c8` to 0.4.0 | The layout of the metadata, and groups with one shard |
//! | `protocol_20` | 0.4.0 | The messages between nodes during a rolling upgrade |
//! | `encoding_3` | `dbef14d` | State machines with other rules, which are replayed and then converted |
//!
//! A node passes its groups and its messages through one [`Migration`]. Until the
//! [cluster version](tollgate_metadata::version) has risen, that writes what 0.4.0 reads. From then on, it marks the
//! metadata and the messages with the version, and only reads the older forms. [`offline`] does the same for a data
//! directory that is not open.
//!
//! # Invariants
//!
//! - Nothing is rewritten in place. Data is translated as it is read, and ordinary entries and snapshots replace it. A
//!   crash therefore needs no recovery of its own.
//! - A replica writes nothing that 0.4.0 cannot read before it has proposed or applied the entry that raises the
//!   version.
//! - The frozen types are encoded by position, so their order never changes. They use a live type only while its
//!   layout is unchanged, which the fixtures check. Freeze a copy here before you change such a type.

#[macro_use]
mod frozen;

mod encoding_3;
mod marker;
mod migration;
pub mod offline;
mod protocol_20;
mod translated;
mod version_20;

pub use encoding_3::{
    convert_reservation, first_members, is_unmigrated, job_founders, readable_storage, stored_identity,
};
pub use migration::Migration;
pub use protocol_20::{read_notice, read_request};
pub use version_20::{provider_json, read_limits, read_metadata, route_json, write_limits, write_metadata};
