//! Opens a plain or gzip log from a file or standard input.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use indicatif::ProgressBar;

use super::error::ReplayError;
use super::progress;

/// The first bytes of a gzip stream (RFC 1952 §2.3.1).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The number of bytes that identify a file format.
const SIGNATURE_BYTES: u64 = 16;

/// Read buffer size. It exceeds the default because logs are large.
const BUFFER_BYTES: usize = 128 << 10;

/// An open log.
pub(super) struct LogSource {
    pub(super) reader: Box<dyn BufRead>,
    /// True for gzip, where a read error can mean truncated or corrupt data.
    pub(super) is_gzip: bool,
    /// Tracks the bytes read.
    pub(super) progress: ProgressBar,
}

impl LogSource {
    /// Opens a log; `-` is standard input.
    ///
    /// # Errors
    /// Fails if the log cannot be opened or read.
    pub(super) fn open(path: &Path) -> Result<Self, ReplayError> {
        let unreadable = |source| ReplayError::unreadable(path, source);
        if path.as_os_str() == "-" {
            return Self::new(io::stdin(), progress::bar(None)).map_err(unreadable);
        }
        let file = File::open(path).map_err(unreadable)?;
        let bytes = file.metadata().map_err(unreadable)?.len();
        Self::new(file, progress::bar(Some(bytes))).map_err(unreadable)
    }

    /// Wraps `reader`, decompresses it if it is gzip, and converts its encoding and line endings.
    pub(super) fn new(reader: impl Read + 'static, progress: ProgressBar) -> io::Result<Self> {
        let mut reader = progress.wrap_read(reader);
        let mut start = Vec::new();
        reader.by_ref().take(SIGNATURE_BYTES).read_to_end(&mut start)?;
        let is_gzip = start.starts_with(&GZIP_MAGIC);
        if !is_gzip {
            tollgate_text::reject_binary(&start)?;
        }

        let whole = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(start).chain(reader));
        let reader: Box<dyn BufRead> = if is_gzip {
            Box::new(tollgate_text::lenient_reader(MultiGzDecoder::new(whole)))
        } else {
            Box::new(tollgate_text::lenient_reader(whole))
        };
        Ok(Self { reader, is_gzip, progress })
    }
}
