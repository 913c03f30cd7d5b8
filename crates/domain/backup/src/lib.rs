//! The file format of full backups. It can be written and checked as a stream, without any key.
//!
//! ```text
//! file    "tollgate-full-backup\n", the manifest's frame, a frame for each page, the end's frame
//! frame   kind (1 byte), length (u32), payload, checksum (16 bytes)
//! page    section (u32), flags (1 byte), encrypted content
//! ```
//!
//! Integers are little-endian. A checksum is the start of the BLAKE3 hash of the file up to it, without the earlier
//! checksums, so frames cannot be lost or reordered. The pages of a section are consecutive. If its source fails, the
//! section starts again, and its earlier pages do not count.
//!
//! The manifest's frame can also hold an encrypted outline of a node's configuration.

#![warn(missing_docs)]

mod decoder;
mod encoder;
mod ownership;
#[cfg(test)]
mod tests;

pub use decoder::{Decoder, FormatError, read_start};
pub use encoder::Encoder;
pub use ownership::Owner;
use serde::{Deserialize, Serialize};

/// The version of the format.
pub const FORMAT: u32 = 1;

/// The first bytes of a file.
pub const MAGIC: &[u8] = b"tollgate-full-backup\n";

/// The number of bytes at the start of a file that hold its manifest, apart from the outline.
pub const START_BYTES: u64 = 16 << 10;

/// The name of a backup in a directory, as a `strftime` format in UTC.
pub const NAME_FORMAT: &str = "tollgate-%Y%m%dT%H%M%SZ.backup";

/// The most entries of [`Manifest::earlier_ms`].
pub const MAX_EARLIER: usize = 100;

/// The kinds of frames. A failure replaces the end, and holds its reason as text.
const MANIFEST: u8 = 1;
const PAGE: u8 = 2;
const END: u8 = 3;
const FAILURE: u8 = 4;

/// The flags of a page.
const FIRST: u8 = 1;
const LAST: u8 = 2;

/// The field of the manifest's frame that holds the outline, in base64.
const OUTLINE: &str = "outline";

const CHECKSUM_BYTES: usize = 16;

/// Describes a backup. It is stored as JSON.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Manifest {
    /// The version of the format.
    pub format: u32,
    /// The Tollgate version of the node that took the backup.
    pub version: String,
    /// The backup's random ID, in hexadecimal.
    pub id: String,
    /// The cluster's ID, in hexadecimal. A cluster that is wiped and founded again can have the same one.
    pub cluster: String,
    /// An ID that no other founding, recovery or restore shares, in hexadecimal. A stored backup may have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<String>,
    /// The ID of the cluster from which this one was recovered or restored, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<String>,
    /// The `taken_ms` of the latest backups that the cluster has recorded, including those of its predecessors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_ms: Vec<i64>,
    /// When the cluster made its first audited change, in Unix milliseconds. None of its backups is older. `None` if
    /// the audit log does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_change_ms: Option<i64>,
    /// When the backup began, in Unix milliseconds. It has everything that was acknowledged by then.
    pub taken_ms: i64,
    /// The number of shards.
    pub shards: u32,
    /// The number of job groups.
    pub job_groups: u32,
}

/// A replicated state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Section {
    /// The job group with this index.
    Jobs(u32),
    /// A shard.
    Shard(u32),
    /// The metadata group.
    Metadata,
}

impl Manifest {
    /// Reads the manifest from the [start](read_start) of a file, whose pages may be damaged.
    ///
    /// # Errors
    /// Fails unless the bytes start with an intact manifest.
    pub fn of_start(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut decoder = Decoder::default();
        decoder.push(bytes);
        let page = decoder.next_page();
        decoder.manifest().cloned().map_or_else(|| page.and_then(|_| decoder.finish()), Ok)
    }

    /// Returns the number of sections.
    pub fn sections(&self) -> u32 {
        self.job_groups.saturating_add(self.shards).saturating_add(1)
    }

    /// Returns the section with this number. Jobs and spend come first, so the later usage of budgets covers them.
    pub fn section(&self, number: u32) -> Section {
        match number.checked_sub(self.job_groups) {
            None => Section::Jobs(number),
            Some(shard) if shard < self.shards => Section::Shard(shard),
            Some(_) => Section::Metadata,
        }
    }

    /// Returns the name under which the outline of the configuration is encrypted.
    pub fn outline_name(&self) -> String {
        format!("full backup/{}/outline", self.id)
    }

    /// Returns the name under which a page is encrypted. It authenticates the manifest and the page's place.
    pub fn page_name(&self, place: Place) -> String {
        let (Self { id, cluster, taken_ms, shards, job_groups, .. }, flags) = (self, place.flags());
        format!(
            "full backup/{id}/{cluster}/{taken_ms}/{shards}/{job_groups}/{}/{}/{flags}",
            place.number, place.section
        )
    }
}

impl std::fmt::Display for Section {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Jobs(group) => write!(f, "job group {group}"),
            Self::Shard(shard) => write!(f, "shard {shard}"),
            Self::Metadata => f.write_str("the metadata"),
        }
    }
}

/// Where a page belongs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Place {
    /// The number of earlier pages in the file.
    pub number: u64,
    /// The number of its section.
    pub section: u32,
    /// Whether it starts its section, or starts it again.
    pub is_first: bool,
    /// Whether it completes its section.
    pub is_last: bool,
}

impl Place {
    fn flags(self) -> u8 {
        (u8::from(self.is_first) * FIRST) | (u8::from(self.is_last) * LAST)
    }
}
