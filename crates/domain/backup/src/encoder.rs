//! Writes a full backup, frame by frame.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::{CHECKSUM_BYTES, END, FAILURE, MAGIC, MANIFEST, Manifest, OUTLINE, PAGE, Place};

/// Returns the consecutive parts of a file.
pub struct Encoder(blake3::Hasher);

impl Encoder {
    /// Returns the encoder and the start of the file.
    pub fn start(manifest: &Manifest) -> (Self, Vec<u8>) {
        Self::start_with_outline(manifest, None)
    }

    /// Like [`Encoder::start`], with an `outline` that is encrypted under [`Manifest::outline_name`].
    pub fn start_with_outline(manifest: &Manifest, outline: Option<&[u8]>) -> (Self, Vec<u8>) {
        let mut json = serde_json::to_value(manifest).expect("a manifest is JSON");
        if let Some(outline) = outline {
            json[OUTLINE] = STANDARD.encode(outline).into();
        }

        let mut encoder = Self(blake3::Hasher::new());
        encoder.0.update(MAGIC);
        let frame = encoder.frame(MANIFEST, &[json.to_string().as_bytes()]);
        (encoder, [MAGIC, &frame].concat())
    }

    /// Encodes the next page, whose `content` is encrypted under [`Manifest::page_name`].
    pub fn page(&mut self, place: Place, content: &[u8]) -> Vec<u8> {
        self.frame(PAGE, &[&place.section.to_le_bytes(), &[place.flags()], content])
    }

    /// Ends a complete backup.
    pub fn end(mut self) -> Vec<u8> {
        self.frame(END, &[])
    }

    /// Ends a backup that could not be completed.
    pub fn fail(mut self, reason: &str) -> Vec<u8> {
        self.frame(FAILURE, &[reason.as_bytes()])
    }

    fn frame(&mut self, kind: u8, payload: &[&[u8]]) -> Vec<u8> {
        let length = u32::try_from(payload.iter().map(|part| part.len()).sum::<usize>()).expect("a page is small");
        let mut frame = [&[&[kind][..], &length.to_le_bytes()], payload].concat().concat();
        let checksum = self.0.update(&frame).finalize();
        frame.extend_from_slice(&checksum.as_bytes()[..CHECKSUM_BYTES]);
        frame
    }
}
