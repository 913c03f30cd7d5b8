//! Splits a streamed JSON Lines upload into lines.

use crate::respond::ProblemResponse;
use bytes::BytesMut;
use tollgate_api::Problem;
use tollgate_job_service::{Upload, UploadLine};

use super::problems::refused;

/// Maximum line length, enough for a 1 MiB message with JSON escapes.
pub(super) const MAX_LINE_BYTES: usize = 8 << 20;

/// Splits an upload into lines, buffering at most one.
#[derive(Default)]
pub(super) struct Lines {
    rest: BytesMut,
    number: u64,
    hasher: blake3::Hasher,
}

impl Lines {
    /// Consumes a chunk and adds each completed line to `upload`.
    pub(super) async fn push(&mut self, upload: &mut Upload, part: &[u8]) -> Result<(), ProblemResponse> {
        self.hasher.update(part);
        let mut begins = part;
        while let Some(end) = memchr::memchr(b'\n', begins) {
            let (line, others) = begins.split_at(end + 1);
            self.rest.extend_from_slice(line);
            begins = others;
            self.number += 1;
            let text = self.rest.split();
            upload.push_line(UploadLine { number: self.number, text: &text }).await.map_err(refused)?;
        }
        self.rest.extend_from_slice(begins);
        if self.rest.len() > MAX_LINE_BYTES {
            let detail = format!("line {} is longer than {} MiB", self.number + 1, MAX_LINE_BYTES >> 20);
            return Err(Problem::new(413, "Content Too Large", detail).into());
        }
        Ok(())
    }

    /// Adds the last line, which may lack a newline. Returns the hash of the whole upload.
    pub(super) async fn finish(self, upload: &mut Upload) -> Result<[u8; 32], ProblemResponse> {
        let last = UploadLine { number: self.number + 1, text: &self.rest };
        upload.push_line(last).await.map_err(refused)?;
        Ok(*self.hasher.finalize().as_bytes())
    }
}
