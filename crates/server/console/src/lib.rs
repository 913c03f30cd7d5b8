//! The web console's files, embedded in the binary. `tollgate-http` serves them.
//!
//! The console itself is in the folder `assets`: ES modules that run without a build step and use the public HTTP API.

#![warn(missing_docs)]

use std::io::Write;
use std::sync::OnceLock;

use flate2::Compression;
use flate2::write::GzEncoder;

include!(concat!(env!("OUT_DIR"), "/assets.rs"));

/// A file of the console. Its hash and compressed form are computed on first use.
pub struct Asset {
    path: &'static str,
    bytes: &'static [u8],
    entity_tag: OnceLock<String>,
    gzipped: OnceLock<Vec<u8>>,
}

impl Asset {
    const fn new(path: &'static str, bytes: &'static [u8]) -> Self {
        Self { path, bytes, entity_tag: OnceLock::new(), gzipped: OnceLock::new() }
    }

    /// Looks up a file by its path below `assets`, such as `lib/api.js`.
    pub fn find(path: &str) -> Option<&'static Self> {
        ASSETS.binary_search_by_key(&path, |asset| asset.path).ok().map(|index| &ASSETS[index])
    }

    /// Returns the `Content-Type`.
    pub fn media_type(&self) -> &'static str {
        match self.path.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }

    /// Returns a hash of the content, in quotes. It is the same on every node that has the same file.
    pub fn entity_tag(&self) -> &str {
        self.entity_tag.get_or_init(|| format!("\"{}\"", &blake3::hash(self.bytes).to_hex()[..16]))
    }

    /// Returns the content.
    pub fn bytes(&self) -> &[u8] {
        self.bytes
    }

    /// Returns the content, compressed with gzip.
    pub fn gzipped(&self) -> &[u8] {
        self.gzipped.get_or_init(|| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
            encoder.write_all(self.bytes).and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail")
        })
    }
}
