//! The number in a counter, or in a field of a hash.
//!
//! # Invariants
//!
//! - A number prints as the text that it was parsed from.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum length of a [`Decimal`]. A double with 17 digits, a sign and an exponent takes 24 bytes.
pub const MAX_DECIMAL_BYTES: usize = 31;

/// The characters of a [`Decimal`]. Each is stored in four bits, as its position plus one.
const SYMBOLS: &[u8; 15] = b"0123456789+-.eE";

/// A number that a client has stored.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Number {
    /// An integer, which can be incremented.
    Integer(i64),
    /// Any other number.
    Decimal(Decimal),
}

/// A number as it was written, such as `0.50`, `007` or `1e+20`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Decimal {
    /// Two characters in each byte, padded with zeros. The first byte is never zero.
    packed: [u8; 16],
}

impl Number {
    /// Parses a decimal number of at most [`MAX_DECIMAL_BYTES`]. Returns `None` for any other text.
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > MAX_DECIMAL_BYTES || !text.iter().all(|byte| SYMBOLS.contains(byte)) {
            return None;
        }
        let written = str::from_utf8(text).ok()?;

        // Only the shortest form is an integer, because another form would not print as it was written.
        let has_padding =
            written.starts_with('+') || written != "0" && written.trim_start_matches('-').starts_with('0');
        if let Some(integer) = written.parse().ok().filter(|_| !has_padding) {
            return Some(Self::Integer(integer));
        }

        written.parse::<f64>().ok()?;
        let mut packed = [0; 16];
        for (index, byte) in text.iter().enumerate() {
            let code = SYMBOLS.iter().position(|symbol| symbol == byte)? as u8 + 1;
            packed[index / 2] |= if index % 2 == 0 { code << 4 } else { code };
        }
        Some(Self::Decimal(Decimal { packed }))
    }

    /// Packs the number into 16 bytes. The first eight are zero for an integer.
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        match self {
            Self::Integer(integer) => u128::from(integer.cast_unsigned()).to_be_bytes(),
            Self::Decimal(decimal) => decimal.packed,
        }
    }

    /// The inverse of [`Number::to_bytes`].
    pub(crate) fn from_bytes(packed: [u8; 16]) -> Self {
        let integer = u64::try_from(u128::from_be_bytes(packed));
        integer.map_or(Self::Decimal(Decimal { packed }), |integer| Self::Integer(integer.cast_signed()))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(integer) => integer.fmt(formatter),
            Self::Decimal(decimal) => {
                let codes = decimal.packed.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
                let text = codes.map_while(|code| Some(char::from(SYMBOLS[usize::from(code.checked_sub(1)?)])));
                text.collect::<String>().fmt(formatter)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_prints_as_it_was_written_and_only_the_shortest_form_is_an_integer() {
        let integers = ["0", "7", "-7", "9223372036854775807", "-9223372036854775808"];
        let decimals = ["-0", "007", "+7", "0.50", ".5", "-1.2345678901234567e+308", "9223372036854775808"];
        let longest = "1".repeat(MAX_DECIMAL_BYTES);
        for text in integers.into_iter().chain(decimals).chain(["1E5", &longest]) {
            let number = Number::parse(text.as_bytes()).expect(text);
            assert_eq!(number.to_string(), text);
            assert_eq!(Number::from_bytes(number.to_bytes()), number);
            assert_eq!(matches!(number, Number::Integer(_)), integers.contains(&text), "{text}");
        }
    }

    #[test]
    fn other_text_is_not_a_number() {
        for text in ["", "-", "e", "1 ", "1e", "1.2.3", "nan", "inf", "0x10", "i:1;", &"1".repeat(32)] {
            assert_eq!(Number::parse(text.as_bytes()), None, "{text}");
        }
    }
}
