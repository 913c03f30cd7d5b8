//! Converts bytes to text with `encoding_rs`, and names the line at which that fails.
//!
//! A byte order mark decides the encoding, or else the caller does. Nothing is guessed and nothing is replaced.
//! `encoding_rs_io` does not suit this, because it replaces invalid input with U+FFFD.

use std::io::{self, BufRead, Read};

use encoding_rs::DecoderResult;

use crate::encoding::Encoding;
use crate::error::DecodeError;
use crate::lines::LineCounter;
use crate::signature::reject_binary;

/// The number of bytes to read at a time.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// Decodes UTF-8, or UTF-16 with a byte order mark. Removes the mark and preserves line endings.
///
/// # Errors
/// Fails if the content is in another encoding, or is not text.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    // A single allocation leaves no copies of a key in freed memory.
    let mut text = String::new();
    Decoder::new(Encoding::UTF_8).decode(bytes, true, &mut text)?;
    Ok(text)
}

struct Decoder {
    inner: encoding_rs::Decoder,
    /// Whether the content starts with a byte order mark. `None` before the first chunk.
    is_marked: Option<bool>,
    lines: LineCounter,
}

impl Decoder {
    fn new(encoding: Encoding) -> Self {
        Self { inner: encoding.0.new_decoder(), is_marked: None, lines: LineCounter::default() }
    }

    /// Decodes a chunk into the empty `text`. After an error, `text` has what precedes the error.
    fn decode(&mut self, bytes: &[u8], is_last: bool, text: &mut String) -> Result<(), DecodeError> {
        if self.is_marked.is_none() {
            reject_binary(bytes)?;
            self.is_marked = Some(encoding_rs::Encoding::for_bom(bytes).is_some());
        }

        text.reserve(self.inner.max_utf8_buffer_length_without_replacement(bytes.len()).expect("it is in memory"));
        let (result, _) = self.inner.decode_to_string_without_replacement(bytes, text, is_last);
        let nul = text.find('\0');
        text.truncate(nul.unwrap_or(text.len()));
        self.lines.add(text);

        let (encoding, line) = (Encoding(self.inner.encoding()), self.lines.current());
        match result {
            _ if nul.is_some() => Err(DecodeError::Nul { line }),
            DecoderResult::InputEmpty => Ok(()),
            DecoderResult::Malformed(..) if self.is_marked == Some(true) => {
                Err(DecodeError::Damaged { encoding, line })
            }
            DecoderResult::Malformed(..) => Err(DecodeError::Malformed { encoding, line }),
            DecoderResult::OutputFull => unreachable!("the text has room for the worst case"),
        }
    }
}

/// A reader that converts a stream to UTF-8 without a byte order mark.
///
/// At invalid input, it fails with a [`DecodeError`] of the kind [`io::ErrorKind::InvalidData`].
pub struct TextReader<R> {
    source: R,
    decoder: Decoder,
    /// The decoded chunk, of which the caller has read `consumed` bytes.
    text: String,
    consumed: usize,
    /// How the stream ends after this chunk. `None` if it continues.
    end: Option<Result<(), DecodeError>>,
}

impl<R: Read> TextReader<R> {
    /// Reads `source` in `encoding`, unless it starts with a byte order mark.
    pub fn new(source: R, encoding: Encoding) -> Self {
        Self { source, decoder: Decoder::new(encoding), text: String::new(), consumed: 0, end: None }
    }

    /// Returns the encoding in use. It is final after the first read.
    pub fn encoding(&self) -> Encoding {
        Encoding(self.decoder.inner.encoding())
    }

    fn next_chunk(&mut self) -> io::Result<()> {
        let mut bytes = Vec::new();
        let is_last = self.source.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut bytes)? < CHUNK_BYTES;
        self.text.clear();
        self.consumed = 0;
        let result = self.decoder.decode(&bytes, is_last, &mut self.text);
        self.end = (is_last || result.is_err()).then_some(result);
        Ok(())
    }
}

impl<R: Read> BufRead for TextReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() {
            match &self.end {
                None => self.next_chunk()?,
                Some(Ok(())) => break,
                Some(Err(error)) => return Err(error.clone().into()),
            }
        }
        Ok(&self.text.as_bytes()[self.consumed..])
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }
}

impl<R: Read> Read for TextReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
