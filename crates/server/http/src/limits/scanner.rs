//! Reads the subset of JSON that clients normally send. `None` leaves the body to the full parser, which explains any error.

use std::borrow::Cow;

/// The unread part of a body.
#[derive(Clone, Copy)]
pub(super) struct Scanner<'a>(&'a str);

impl<'a> Scanner<'a> {
    /// Reads a whole body.
    pub(super) fn read(body: &'a [u8], read: impl FnOnce(&mut Self) -> Option<()>) -> Option<()> {
        let mut scanner = Self(str::from_utf8(body).ok()?);
        read(&mut scanner)?;
        scanner.peek().is_none().then_some(())
    }

    /// Reads an object. `member` gets each name, and reads the value.
    #[inline]
    pub(super) fn object(&mut self, mut member: impl FnMut(&mut Self, &'a str) -> Option<()>) -> Option<()> {
        self.sequence(*b"{}", |this| {
            let name = this.string()?;
            this.token(b':')?;
            member(this, name)
        })
    }

    /// Reads items between two brackets.
    #[inline]
    pub(super) fn sequence(
        &mut self,
        [open, close]: [u8; 2],
        mut item: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.token(open)?;
        if self.peek()? != close {
            while item(self).map(|()| self.token(b','))?.is_some() {}
        }
        self.token(close)
    }

    /// A string without escapes.
    #[inline(always)]
    pub(super) fn string(&mut self) -> Option<&'a str> {
        self.token(b'"')?;
        let text = self.take(string_length(self.0.as_bytes())?);
        self.0 = self.0.strip_prefix('"')?;
        Some(text)
    }

    /// The digits of an integer below 10¹⁹.
    pub(super) fn digits(&mut self) -> Option<&'a str> {
        let first = self.peek()?;
        let length = self.0.bytes().take_while(u8::is_ascii_digit).count();
        (length == 1 || first != b'0' && (2..=19).contains(&length)).then(|| self.take(length))
    }

    /// A string, or an integer as its digits.
    #[inline]
    pub(super) fn label_value(&mut self) -> Option<Cow<'a, str>> {
        if self.peek()? != b'"' {
            return self.digits().map(Cow::Borrowed);
        }
        let start = *self;
        self.string().map(Cow::Borrowed).or_else(|| {
            *self = start;
            self.escaped_string().map(Cow::Owned)
        })
    }

    /// Any string. Python escapes all non-ASCII characters by default, and PHP escapes slashes.
    #[cold]
    fn escaped_string(&mut self) -> Option<String> {
        let mut strings = serde_json::Deserializer::from_str(self.0).into_iter();
        let text = strings.next()?.ok()?;
        self.take(strings.byte_offset());
        Some(text)
    }

    /// The text of an object or array up to its closing bracket, unchecked.
    pub(super) fn nested(&mut self, open: u8) -> Option<&'a str> {
        self.peek().filter(|first| *first == open)?;
        let (mut depth, mut is_quoted) = (0_usize, false);
        for (place, byte) in self.0.bytes().enumerate() {
            match byte {
                b'\\' => return None,
                b'"' => is_quoted = !is_quoted,
                _ if is_quoted => {}
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth == 1 => return Some(self.take(place + 1)),
                b'}' | b']' => depth -= 1,
                _ => {}
            }
        }
        None
    }

    #[inline]
    fn token(&mut self, expected: u8) -> Option<()> {
        (self.peek()? == expected).then(|| self.0 = &self.0[1..])
    }

    /// Skips whitespace, and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.0.as_bytes().first()? {
                b' ' | b'\t' | b'\n' | b'\r' => self.0 = &self.0[1..],
                byte => return Some(byte),
            }
        }
    }

    #[inline]
    fn take(&mut self, length: usize) -> &'a str {
        let taken;
        (taken, self.0) = self.0.split_at(length);
        taken
    }
}

/// The number of bytes before the first quote, backslash or control character. It tests eight at a time.
#[inline]
fn string_length(bytes: &[u8]) -> Option<usize> {
    let each = |byte: u8| u64::from_le_bytes([byte; 8]);
    let below = |word: u64, bound: u8| word.wrapping_sub(each(bound)) & !word & each(0x80);
    let (words, rest) = bytes.as_chunks();
    for (index, word) in words.iter().copied().map(u64::from_le_bytes).enumerate() {
        let ends = below(word, b' ') | below(word ^ each(b'"'), 1) | below(word ^ each(b'\\'), 1);
        if ends != 0 {
            return Some(8 * index + ends.trailing_zeros() as usize / 8);
        }
    }
    Some(8 * words.len() + rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?)
}
