//! Splits input into frames, one per command: arrays of bulk strings, or inline commands.
//!
//! Requests never nest, so this parser needs neither recursion nor the value tree of a general RESP decoder. It uses
//! only the standard library, which lets the fuzzer compile this file without the node.

use std::ops::Range;

/// Maximum size of a frame. It fits `TG.SETTLE` with the largest reservation.
const MAX_FRAME_BYTES: usize = 512 << 10;

/// Maximum size of an inline command, which is scanned again after each partial read.
const MAX_INLINE_BYTES: usize = 16 << 10;

/// Maximum words in a frame. It fits `TG.RESERVE` with all options, labels and units.
const MAX_WORDS: usize = 128;

/// One call to [`Frames::parse`] stops at either bound. They limit the memory and the duration of a batch.
const BATCH_FRAMES: usize = 256;
const BATCH_WORDS: usize = 2_048;

/// The reason why input is not a request. The next frame cannot be located, so the connection must close.
pub(crate) type Malformed = &'static str;

/// The reasons for an array that Redis would accept.
pub(crate) const TOO_MANY_WORDS: Malformed = "invalid multibulk length: a command has up to 128 words";
pub(crate) const TOO_MANY_BYTES: Malformed = "the command exceeds 512 KiB";

/// The positions of parsed frames in their input.
#[derive(Default)]
pub(crate) struct Frames {
    words: Vec<Range<usize>>,
    /// Each frame's range in `words`; never empty.
    frames: Vec<Range<usize>>,
}

/// An iterator over parsed frames.
#[derive(Clone)]
pub(crate) struct Pending<'a> {
    input: &'a [u8],
    words: &'a [Range<usize>],
    frames: std::slice::Iter<'a, Range<usize>>,
}

/// The words of a frame: the command's name, then its arguments.
#[derive(Clone)]
pub(crate) struct Words<'a> {
    input: &'a [u8],
    ranges: std::slice::Iter<'a, Range<usize>>,
}

/// The reason why parsing stopped within a frame.
enum Stop {
    Incomplete,
    Malformed(Malformed),
}

impl Frames {
    /// Parses the next batch of complete frames, and returns its length in bytes. Inline commands are unescaped in
    /// place. An error refers to the input after that batch.
    pub(crate) fn parse(&mut self, input: &mut [u8]) -> (usize, Option<Malformed>) {
        self.parse_up_to(input, BATCH_FRAMES, BATCH_WORDS)
    }

    /// Like [`Frames::parse`], with other bounds on the batch.
    pub(crate) fn parse_up_to(&mut self, input: &mut [u8], frames: usize, words: usize) -> (usize, Option<Malformed>) {
        self.words.clear();
        self.frames.clear();

        let mut at = 0;
        while at < input.len() && self.frames.len() < frames && self.words.len() < words {
            let first = self.words.len();
            let parsed = if input[at] == b'*' { self.parse_array(input, at) } else { self.parse_inline(input, at) };
            match parsed {
                Ok(end) => at = end,
                Err(Stop::Incomplete) => break,
                Err(Stop::Malformed(reason)) => return (at, Some(reason)),
            }
            // Redis does not reply to an empty line or array.
            if self.words.len() > first {
                self.frames.push(first..self.words.len());
            }
        }
        (at, None)
    }

    /// Iterates over the frames. `input` is the argument of the last call to [`Frames::parse`].
    pub(crate) fn iter<'a>(&'a self, input: &'a [u8]) -> Pending<'a> {
        Pending { input, words: &self.words, frames: self.frames.iter() }
    }

    fn parse_array(&mut self, input: &[u8], start: usize) -> Result<usize, Stop> {
        let (count, mut at) = length(input, start + 1, MAX_WORDS, "invalid multibulk length", TOO_MANY_WORDS)?;
        for _ in 0..count {
            expect(input, at, b'$', "expected '$': a command is an array of bulk strings")?;
            let (bytes, first) = length(input, at + 1, MAX_FRAME_BYTES, "invalid bulk length", TOO_MANY_BYTES)?;
            if first + bytes + 2 - start > MAX_FRAME_BYTES {
                return Err(Stop::Malformed(TOO_MANY_BYTES));
            }
            at = line_end(input, first + bytes, "expected CRLF after a bulk string")?;
            self.words.push(first..first + bytes);
        }
        Ok(at)
    }

    fn parse_inline(&mut self, input: &mut [u8], start: usize) -> Result<usize, Stop> {
        let end = match input[start..].iter().take(MAX_INLINE_BYTES).position(|byte| *byte == b'\n') {
            Some(length) => start + length,
            None if input.len() - start < MAX_INLINE_BYTES => return Err(Stop::Incomplete),
            None => return Err(Stop::Malformed("too big inline request")),
        };

        // A web page can make a browser send an HTTP request to this port, with commands in its body.
        if matches!(input[start..end].trim_ascii_end(), [.., b' ', b'H', b'T', b'T', b'P', b'/', _, b'.', _]) {
            return Err(Stop::Malformed("this port serves the Redis protocol, not HTTP"));
        }

        let (mut at, first) = (start, self.words.len());
        loop {
            at = end - input[at..end].trim_ascii_start().len();
            if at == end {
                return Ok(end + 1);
            }
            if self.words.len() - first == MAX_WORDS {
                return Err(Stop::Malformed("too many arguments"));
            }
            let (read, written) =
                unquote(&mut input[at..end]).ok_or(Stop::Malformed("unbalanced quotes in request"))?;
            self.words.push(at..at + written);
            at += read;
        }
    }
}

/// Parses a line with a decimal length. Returns the length and the start of the next line.
#[inline]
fn length(
    input: &[u8],
    start: usize,
    most: usize,
    reason: Malformed,
    too_large: Malformed,
) -> Result<(usize, usize), Stop> {
    let (mut value, mut at) = (0, start);
    loop {
        match *input.get(at).ok_or(Stop::Incomplete)? {
            _ if value > most => return Err(Stop::Malformed(too_large)),
            // Leading zeros would allow a line of any length.
            digit @ b'0'..=b'9' if value > 0 || at == start => {
                value = value * 10 + usize::from(digit - b'0');
            }
            _ if at > start => return Ok((value, line_end(input, at, reason)?)),
            _ => return Err(Stop::Malformed(reason)),
        }
        at += 1;
    }
}

#[inline]
fn line_end(input: &[u8], at: usize, reason: Malformed) -> Result<usize, Stop> {
    expect(input, at, b'\r', reason)?;
    expect(input, at + 1, b'\n', reason)?;
    Ok(at + 2)
}

#[inline]
fn expect(input: &[u8], at: usize, expected: u8, reason: Malformed) -> Result<(), Stop> {
    if *input.get(at).ok_or(Stop::Incomplete)? == expected { Ok(()) } else { Err(Stop::Malformed(reason)) }
}

/// Unquotes the first word of `line` in place. Returns its length before and after, or `None` for unbalanced quotes.
fn unquote(line: &mut [u8]) -> Option<(usize, usize)> {
    let plain = line.iter().take_while(|byte| !byte.is_ascii_whitespace() && !matches!(byte, b'"' | b'\'')).count();
    let Some(&quote @ (b'"' | b'\'')) = line.get(plain) else { return Some((plain, plain)) };

    let (mut read, mut written) = (plain + 1, plain);
    while *line.get(read)? != quote {
        let (byte, length) = match (quote, &line[read..]) {
            (b'"', [b'\\', escape @ ..]) => unescape(escape)?,
            (_, [b'\\', b'\'', ..]) => (b'\'', 2),
            _ => (line[read], 1),
        };
        line[written] = byte;
        (read, written) = (read + length, written + 1);
    }
    line.get(read + 1).is_none_or(u8::is_ascii_whitespace).then_some((read + 1, written))
}

/// Decodes the text after a backslash. Returns the byte and the length of the escape, including the backslash.
fn unescape(escape: &[u8]) -> Option<(u8, usize)> {
    let hex = |index: usize| char::from(*escape.get(index)?).to_digit(16);
    Some(match (*escape.first()?, hex(1), hex(2)) {
        (b'x', Some(high), Some(low)) => ((high * 16 + low) as u8, 4),
        (b'n', ..) => (b'\n', 2),
        (b'r', ..) => (b'\r', 2),
        (b't', ..) => (b'\t', 2),
        (b'a', ..) => (0x07, 2),
        (b'b', ..) => (0x08, 2),
        (other, ..) => (other, 2),
    })
}

impl<'a> Iterator for Pending<'a> {
    type Item = Words<'a>;

    #[inline]
    fn next(&mut self) -> Option<Words<'a>> {
        Some(Words { input: self.input, ranges: self.words[self.frames.next()?.clone()].iter() })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.frames.size_hint()
    }
}

impl ExactSizeIterator for Pending<'_> {}

impl<'a> Iterator for Words<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        Some(&self.input[self.ranges.next()?.clone()])
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranges.size_hint()
    }
}

impl ExactSizeIterator for Words<'_> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_prefix_of_a_pipeline_yields_its_complete_frames() {
        let commands = ["A k 1", "A longer-key 1", "A  1", "A k 2", "B k 2", "B k 2 3", "B", "B k 2 3"];
        let encode = |command: &str| {
            let words: Vec<_> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
            format!("*{}\r\n{}", words.len(), words.concat())
        };
        let mut input = commands.map(encode).concat().into_bytes();

        let mut frames = Frames::default();
        for end in 0..=input.len() {
            assert_eq!(frames.parse(&mut input[..end]).1, None);
            for (words, command) in frames.iter(&input[..end]).zip(commands) {
                assert!(words.eq(command.split(' ').map(str::as_bytes)), "{command}");
            }
        }
        assert_eq!(frames.iter(&input).len(), commands.len());
    }
}
