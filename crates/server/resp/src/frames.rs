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

/// The positions of parsed frames in their input.
#[derive(Default)]
pub(crate) struct Frames {
    words: Vec<Range<usize>>,
    frames: Vec<Frame>,
}

struct Frame {
    /// The range in [`Frames::words`]; never empty.
    words: Range<usize>,
    /// The second word, if the others are those of an earlier frame.
    own_key: Option<Range<usize>>,
}

/// An array with at least two words, which later frames may repeat with another key.
struct Template {
    /// The input before and after the key's bulk string.
    head: Range<usize>,
    tail: Range<usize>,
    words: Range<usize>,
}

/// An iterator over parsed frames.
pub(crate) struct Pending<'a> {
    input: &'a [u8],
    words: &'a [Range<usize>],
    frames: std::slice::Iter<'a, Frame>,
}

/// The words of a frame: the command's name, then its arguments.
#[derive(Clone)]
pub(crate) struct Words<'a> {
    input: &'a [u8],
    ranges: std::slice::Iter<'a, Range<usize>>,
    /// Replaces the word that has `after_key` words after it.
    own_key: Option<&'a [u8]>,
    after_key: usize,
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
        self.words.clear();
        self.frames.clear();

        let (mut at, mut template) = (0, None);
        while at < input.len() && self.frames.len() < BATCH_FRAMES && self.words.len() < BATCH_WORDS {
            let (start, first) = (at, self.words.len());
            if let Some(end) = template.as_ref().and_then(|template| self.parse_repeat(input, at, template)) {
                at = end;
                continue;
            }

            let is_array = input[at] == b'*';
            let parsed = if is_array { self.parse_array(input, at) } else { self.parse_inline(input, at) };
            match parsed {
                Ok(end) => at = end,
                Err(Stop::Incomplete) => break,
                Err(Stop::Malformed(reason)) => return (at, Some(reason)),
            }
            // Redis does not reply to an empty line or array.
            if self.words.len() > first {
                self.frames.push(Frame { words: first..self.words.len(), own_key: None });
            }
            template = match &self.words[first..] {
                [name, key, ..] if is_array => {
                    Some(Template { head: start..name.end + 2, tail: key.end..at, words: first..self.words.len() })
                }
                _ => None,
            };
        }
        (at, None)
    }

    /// Iterates over the frames. `input` is the argument of the last call to [`Frames::parse`].
    pub(crate) fn iter<'a>(&'a self, input: &'a [u8]) -> Pending<'a> {
        Pending { input, words: &self.words, frames: self.frames.iter() }
    }

    /// Parses only the key of a frame that otherwise equals `template`, as most frames of a pipeline do. Its other words
    /// refer to the template's input. `None` leaves the frame to the full parser.
    #[inline]
    fn parse_repeat(&mut self, input: &[u8], start: usize, template: &Template) -> Option<usize> {
        input[start..].strip_prefix(&input[template.head.clone()])?.strip_prefix(b"$")?;
        let (bytes, first) = length(input, start + template.head.len() + 1, MAX_FRAME_BYTES, "").ok()?;
        let end = first + bytes + template.tail.len();
        if end - start > MAX_FRAME_BYTES || *input.get(first + bytes..end)? != input[template.tail.clone()] {
            return None;
        }

        self.frames.push(Frame { words: template.words.clone(), own_key: Some(first..first + bytes) });
        Some(end)
    }

    fn parse_array(&mut self, input: &[u8], start: usize) -> Result<usize, Stop> {
        let (count, mut at) = length(input, start + 1, MAX_WORDS, "invalid multibulk length")?;
        for _ in 0..count {
            expect(input, at, b'$', "expected '$': a command is an array of bulk strings")?;
            let (bytes, first) = length(input, at + 1, MAX_FRAME_BYTES, "invalid bulk length")?;
            if first + bytes + 2 - start > MAX_FRAME_BYTES {
                return Err(Stop::Malformed("the command exceeds 512 KiB"));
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
fn length(input: &[u8], start: usize, most: usize, reason: Malformed) -> Result<(usize, usize), Stop> {
    let (mut value, mut at) = (0, start);
    loop {
        match *input.get(at).ok_or(Stop::Incomplete)? {
            // Leading zeros would allow a line of any length.
            digit @ b'0'..=b'9' if (value > 0 || at == start) && value <= most => {
                value = value * 10 + usize::from(digit - b'0');
            }
            _ if at > start && value <= most => return Ok((value, line_end(input, at, reason)?)),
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
        let Frame { words, own_key } = self.frames.next()?;
        let (ranges, own_key) = (self.words[words.clone()].iter(), own_key.clone().map(|key| &self.input[key]));
        Some(Words { input: self.input, ranges, own_key, after_key: words.len().saturating_sub(2) })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.frames.size_hint()
    }
}

impl ExactSizeIterator for Pending<'_> {}

impl<'a> Words<'a> {
    /// Returns the second word, if the frame otherwise equals the previous one.
    pub(crate) fn key_of_repeat(&self) -> Option<&'a [u8]> {
        self.own_key
    }
}

impl<'a> Iterator for Words<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let word = &self.input[self.ranges.next()?.clone()];
        Some(self.own_key.filter(|_| self.ranges.len() == self.after_key).unwrap_or(word))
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
    fn only_an_array_that_differs_in_its_key_repeats_the_previous_frame() {
        let commands = [
            ("A k 1", false),
            ("A longer-key 1", true),
            ("A  1", true),
            ("A k 2", false),
            ("B k 2", false),
            ("B k 2 3", false),
            ("B", false),
            ("B k 2 3", false),
        ];
        let encode = |command: &str| {
            let words: Vec<_> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
            format!("*{}\r\n{}", words.len(), words.concat())
        };
        let mut input = commands.map(|(command, _)| encode(command)).concat().into_bytes();

        let mut frames = Frames::default();
        for end in 0..=input.len() {
            assert_eq!(frames.parse(&mut input[..end]).1, None);
            for (words, (command, is_repeat)) in frames.iter(&input[..end]).zip(commands) {
                assert_eq!(words.key_of_repeat().is_some(), is_repeat, "{command}");
                assert!(words.eq(command.split(' ').map(str::as_bytes)), "{command}");
            }
        }
        assert_eq!(frames.iter(&input).len(), commands.len());
    }
}
