//! Reads and writes frames on plaintext, Noise and TLS connections.

use std::io;

use bytes::{Bytes, BytesMut};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsStream;

use super::sealed::{SealedReader, SealedWriter};
use crate::HelloRejection;
use crate::frame::{self, FrameError};

/// The maximum frame size during the handshake. It fits a hello, with headroom for later protocol versions.
pub(super) const MAX_HELLO_BYTES: usize = 1024;

/// Bytes read at a time, unless a frame is larger.
const READ_BYTES: usize = 64 << 10;

/// Initial size of a write. It fits the usual batch of forwarded requests.
const WRITE_BYTES: usize = 8 << 10;

/// Why a connection ended.
#[derive(Debug, Error)]
pub(super) enum ConnectionError {
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("peer sent an invalid frame: {0}")]
    Frame(#[from] FrameError),
    #[error("connection closed by peer")]
    ClosedByPeer,
    #[error("connection or handshake timed out")]
    HandshakeTimeout,
    #[error("peer closed the connection during the TLS handshake: cluster.tls must be set on all nodes, or on none")]
    NoTls,
    #[error("the cluster is temporarily unable to process the join request")]
    Undecided,
    #[error("the handshake failed: {0}")]
    Handshake(#[from] snow::Error),
    #[error("connection evicted: too many pending handshakes")]
    Evicted,
    #[error("rejected by this node: {0}")]
    RejectedHere(HelloRejection),
    #[error("rejected by peer: {0}")]
    RejectedByPeer(HelloRejection),
    #[error("peer was removed or replaced, or must authenticate again")]
    SentAway,
}

/// The read half of a connection.
pub(super) enum ReadEnd {
    Plain(OwnedReadHalf),
    Sealed(SealedReader),
    Tls(ReadHalf<TlsStream<TcpStream>>),
}

impl ReadEnd {
    /// Appends received bytes to `buffer`. Returns their count, or 0 at the end of the stream.
    async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read_buf(buffer).await,
            Self::Sealed(stream) => stream.read(buffer).await,
            Self::Tls(stream) => stream.read_buf(buffer).await,
        }
    }
}

/// The write half of a connection.
pub(super) enum WriteEnd {
    Plain(OwnedWriteHalf),
    Sealed(SealedWriter),
    Tls(WriteHalf<TlsStream<TcpStream>>),
}

impl WriteEnd {
    async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.write_all(bytes).await,
            Self::Sealed(stream) => stream.write_all(bytes).await,
            Self::Tls(stream) => {
                stream.write_all(bytes).await?;
                stream.flush().await
            }
        }
    }
}

/// The read and write halves of a connection.
pub(super) struct Ends {
    pub(super) reader: FrameReader,
    pub(super) writer: WriteEnd,
}

impl Ends {
    /// Wraps an unencrypted connection.
    pub(super) fn plain(stream: TcpStream, max_frame_bytes: usize) -> Self {
        let (reader, writer) = stream.into_split();
        Self { reader: FrameReader::new(ReadEnd::Plain(reader), max_frame_bytes), writer: WriteEnd::Plain(writer) }
    }

    pub(super) fn tls(stream: TlsStream<TcpStream>, max_frame_bytes: usize) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self { reader: FrameReader::new(ReadEnd::Tls(reader), max_frame_bytes), writer: WriteEnd::Tls(writer) }
    }

    /// Drops a plaintext connection without first shutting down its write half.
    pub(super) fn abort(self) {
        if let WriteEnd::Plain(writer) = self.writer {
            writer.forget();
        }
    }

    /// Sends all frames in a single write.
    pub(super) async fn write(&mut self, frames: impl IntoIterator<Item = Bytes>) -> io::Result<()> {
        write_frames(&mut self.writer, frames).await
    }
}

/// Decodes frames from a byte stream.
pub(super) struct FrameReader {
    stream: ReadEnd,
    buffer: BytesMut,
    max_frame_bytes: usize,
}

impl FrameReader {
    pub(super) fn new(stream: ReadEnd, max_frame_bytes: usize) -> Self {
        Self { stream, buffer: BytesMut::new(), max_frame_bytes }
    }

    /// Reads the next frame. Fails if the connection closes or the frame is invalid.
    pub(super) async fn next(&mut self) -> Result<Bytes, ConnectionError> {
        loop {
            if let Some(payload) = frame::decode(&mut self.buffer, self.max_frame_bytes)? {
                return Ok(payload);
            }

            // Use a smaller buffer while only small frames are allowed.
            let read_bytes = READ_BYTES.min(2 * self.max_frame_bytes);

            // Frames share the buffer's memory, so reserving all of it for each read would allocate each time.
            if self.buffer.capacity() - self.buffer.len() < read_bytes / 4 {
                self.buffer.reserve(read_bytes);
            }
            if self.stream.read(&mut self.buffer).await? == 0 {
                return Err(ConnectionError::ClosedByPeer);
            }
        }
    }

    /// Sets the maximum size of later frames.
    pub(super) fn set_max_frame_bytes(&mut self, max_frame_bytes: usize) {
        self.max_frame_bytes = max_frame_bytes;
    }

    /// Returns the underlying read half, or `None` if it is encrypted or has buffered data.
    pub(super) fn into_plain(self) -> Option<OwnedReadHalf> {
        match self.stream {
            ReadEnd::Plain(stream) if self.buffer.is_empty() => Some(stream),
            ReadEnd::Plain(_) | ReadEnd::Sealed(_) | ReadEnd::Tls(_) => None,
        }
    }
}

/// Sends all frames in a single write.
pub(super) async fn write_frames(writer: &mut WriteEnd, frames: impl IntoIterator<Item = Bytes>) -> io::Result<()> {
    let mut buffer = BytesMut::with_capacity(WRITE_BYTES);
    frames.into_iter().for_each(|payload| frame::encode(&payload, &mut buffer));
    writer.write_all(&buffer).await
}
