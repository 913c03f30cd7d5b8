//! Checks a full backup as its bytes arrive, and returns its pages.

use std::io::{self, Read};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::{
    CHECKSUM_BYTES, END, FAILURE, FIRST, FORMAT, LAST, MAGIC, MANIFEST, Manifest, OUTLINE, PAGE, Place, START_BYTES,
};

/// Bounds the memory that a damaged length can claim. A page has about 1 MiB.
const MAX_PAYLOAD_BYTES: usize = 32 << 20;

/// A frame's kind and length.
const HEADER_BYTES: usize = 5;

/// Why bytes are not a complete full backup.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum FormatError {
    /// They do not start like one.
    #[error("not a full backup; `tollgate backup --full` creates one")]
    Foreign,
    /// A later release wrote them.
    #[error("the backup has format {0}, and this release reads format {FORMAT}; use a newer release")]
    FutureFormat(u64),
    /// The frame at this offset is wrong.
    #[error("the backup is damaged after byte {0}")]
    Damaged(u64),
    /// They end at this offset, before the end of the backup.
    #[error("the backup is truncated after {0} bytes")]
    Truncated(u64),
    /// The node could not complete the backup.
    #[error("the backup is incomplete: {0}")]
    Failed(String),
}

/// The state of the check.
#[derive(Default)]
pub struct Decoder {
    hasher: blake3::Hasher,
    /// The bytes from `offset` on.
    unread: Vec<u8>,
    offset: u64,
    manifest: Option<Manifest>,
    outline: Option<Vec<u8>>,
    last_page: Option<Place>,
    has_ended: bool,
}

impl Decoder {
    /// Adds the next bytes. Call [`Decoder::next_page`] until it returns `None` before adding more.
    pub fn push(&mut self, bytes: &[u8]) {
        self.unread.extend_from_slice(bytes);
    }

    /// Returns the manifest, once it has arrived.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// Returns the encrypted outline of the configuration, if the manifest has arrived with one.
    pub fn outline(&self) -> Option<&[u8]> {
        self.outline.as_deref()
    }

    /// Returns the next page and its encrypted content, or `None` if that takes more bytes.
    ///
    /// # Errors
    /// Fails if the bytes so far cannot be the start of a complete backup.
    pub fn next_page(&mut self) -> Result<Option<(Place, Vec<u8>)>, FormatError> {
        if self.offset == 0 && !self.skip_magic()? {
            return Ok(None);
        }
        loop {
            let damaged = FormatError::Damaged(self.offset);
            let Some((kind, payload)) = self.next_frame()? else { return Ok(None) };
            match (kind, &self.manifest) {
                (MANIFEST, None) => {
                    let (manifest, outline) = read_manifest(&payload, damaged)?;
                    (self.manifest, self.outline) = (Some(manifest), outline);
                }
                (PAGE, Some(_)) => return self.read_page(&payload).map(Some).ok_or(damaged),
                (END, Some(manifest)) if self.complete_sections() == manifest.sections() => self.has_ended = true,
                (FAILURE, _) => return Err(FormatError::Failed(String::from_utf8_lossy(&payload).into_owned())),
                _ => return Err(damaged),
            }
        }
    }

    /// Returns the manifest of a backup whose bytes have all been added and read.
    ///
    /// # Errors
    /// Fails unless the backup is complete.
    pub fn finish(self) -> Result<Manifest, FormatError> {
        self.manifest.filter(|_| self.has_ended).ok_or(FormatError::Truncated(self.offset + self.unread.len() as u64))
    }

    /// Returns the number of sections whose last page has been read.
    pub fn complete_sections(&self) -> u32 {
        self.last_page.map_or(0, |page| page.section + u32::from(page.is_last))
    }

    /// Returns `false` if that takes more bytes.
    fn skip_magic(&mut self) -> Result<bool, FormatError> {
        if !self.unread.starts_with(MAGIC) {
            return if MAGIC.starts_with(&self.unread) { Ok(false) } else { Err(FormatError::Foreign) };
        }
        self.hasher.update(MAGIC);
        self.advance(MAGIC.len());
        Ok(true)
    }

    fn next_frame(&mut self) -> Result<Option<(u8, Vec<u8>)>, FormatError> {
        let damaged = FormatError::Damaged(self.offset);
        if self.has_ended && !self.unread.is_empty() {
            return Err(damaged);
        }
        let Some(&[kind, length @ ..]) = self.unread.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_PAYLOAD_BYTES {
            return Err(damaged);
        }

        let Some(frame) = self.unread.get(..HEADER_BYTES + length + CHECKSUM_BYTES) else { return Ok(None) };
        let (content, checksum) = frame.split_at(HEADER_BYTES + length);
        if !self.hasher.update(content).finalize().as_bytes().starts_with(checksum) {
            return Err(damaged);
        }
        let (payload, read) = (content[HEADER_BYTES..].to_vec(), frame.len());
        self.advance(read);
        Ok(Some((kind, payload)))
    }

    fn advance(&mut self, bytes: usize) {
        self.unread.drain(..bytes);
        self.offset += bytes as u64;
    }

    /// Returns `None` unless the page can follow the last one.
    fn read_page(&mut self, payload: &[u8]) -> Option<(Place, Vec<u8>)> {
        let (&[section @ .., flags], content) = payload.split_first_chunk::<5>()?;
        let place = Place {
            number: self.last_page.map_or(0, |page| page.number + 1),
            section: u32::from_le_bytes(section),
            is_first: flags & FIRST != 0,
            is_last: flags & LAST != 0,
        };
        let is_next = place.section == self.complete_sections() && place.section < self.manifest.as_ref()?.sections();
        let has_start = place.is_first || self.last_page.is_some_and(|page| !page.is_last);
        self.last_page = Some(place);
        (is_next && has_start).then(|| (place, content.to_vec()))
    }
}

/// Reads the first [`START_BYTES`] of a file into the empty `start`, and then the rest of a longer manifest.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn read_start(mut file: impl Read, start: &mut Vec<u8>) -> io::Result<()> {
    file.by_ref().take(START_BYTES).read_to_end(start)?;
    if let Some(&[MANIFEST, length @ ..]) = start.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk::<HEADER_BYTES>) {
        let payload_bytes = MAX_PAYLOAD_BYTES.min(u32::from_le_bytes(length) as usize);
        let missing = (MAGIC.len() + HEADER_BYTES + payload_bytes + CHECKSUM_BYTES).saturating_sub(start.len());
        file.take(missing as u64).read_to_end(start)?;
    }
    Ok(())
}

/// Returns the manifest and the outline. Checks the format first, because a later one may have other fields.
fn read_manifest(payload: &[u8], damaged: FormatError) -> Result<(Manifest, Option<Vec<u8>>), FormatError> {
    let json: serde_json::Value = serde_json::from_slice(payload).unwrap_or_default();
    match json["format"].as_u64() {
        Some(format) if format > FORMAT.into() => Err(FormatError::FutureFormat(format)),
        _ => {
            let outline = json[OUTLINE].as_str().map(|text| STANDARD.decode(text)).transpose().ok();
            serde_json::from_value(json).ok().zip(outline).ok_or(damaged)
        }
    }
}
