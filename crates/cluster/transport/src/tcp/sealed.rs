//! Encrypts a byte stream with a Noise session, in chunks of `u16 length | ciphertext`, little-endian.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use snow::StatelessTransportState;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// The size of the authentication tag added to each chunk.
pub(super) const TAG_BYTES: usize = 16;

/// The maximum plaintext size of a chunk.
const MAX_CHUNK_BYTES: usize = u16::MAX as usize - TAG_BYTES;

const LENGTH_BYTES: usize = 2;

/// The read half of an encrypted connection.
pub(super) struct SealedReader {
    stream: OwnedReadHalf,
    session: Arc<StatelessTransportState>,
    /// Received ciphertext that is not decrypted yet.
    sealed: BytesMut,
    /// The nonce of the next chunk. A missing, repeated or reordered chunk makes decryption fail.
    number: u64,
}

impl SealedReader {
    pub(super) fn new(stream: OwnedReadHalf, session: Arc<StatelessTransportState>) -> Self {
        Self { stream, session, sealed: BytesMut::new(), number: 0 }
    }

    /// Appends decrypted bytes to `buffer`. Returns their count, or 0 at the end of the stream.
    pub(super) async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        loop {
            if let Some(opened) = self.open(buffer)? {
                return Ok(opened);
            }
            self.sealed.reserve(MAX_CHUNK_BYTES);
            if self.stream.read_buf(&mut self.sealed).await? == 0 {
                return Ok(0);
            }
        }
    }

    /// Decrypts all complete chunks into `buffer`. Returns `None` if there are none.
    fn open(&mut self, buffer: &mut BytesMut) -> io::Result<Option<usize>> {
        let before = buffer.len();
        while let Some(length) = self.sealed.first_chunk().map(|length| usize::from(u16::from_le_bytes(*length)))
            && let Some(chunk) = self.sealed.get(LENGTH_BYTES..LENGTH_BYTES + length)
        {
            let start = buffer.len();
            buffer.resize(start + length, 0);
            let opened = self.session.read_message(self.number, chunk, &mut buffer[start..]);
            buffer.truncate(start + opened.map_err(|_| forged())?);
            self.sealed.advance(LENGTH_BYTES + length);
            self.number += 1;
        }
        Ok((buffer.len() > before).then(|| buffer.len() - before))
    }
}

fn forged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "failed to decrypt peer data: corrupted in transit or forged")
}

/// The write half of an encrypted connection.
pub(super) struct SealedWriter {
    stream: OwnedWriteHalf,
    session: Arc<StatelessTransportState>,
    /// The nonce of the next chunk.
    number: u64,
}

impl SealedWriter {
    pub(super) fn new(stream: OwnedWriteHalf, session: Arc<StatelessTransportState>) -> Self {
        Self { stream, session, number: 0 }
    }

    pub(super) async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let chunks = bytes.len().div_ceil(MAX_CHUNK_BYTES);
        let mut sealed = BytesMut::with_capacity(bytes.len() + chunks * (LENGTH_BYTES + TAG_BYTES));
        for chunk in bytes.chunks(MAX_CHUNK_BYTES) {
            let length = chunk.len() + TAG_BYTES;
            sealed.put_u16_le(length as u16);
            let start = sealed.len();
            sealed.resize(start + length, 0);
            let written = self.session.write_message(self.number, chunk, &mut sealed[start..]);
            written.map_err(io::Error::other)?;
            self.number += 1;
        }
        self.stream.write_all(&sealed).await
    }
}
