//! Measures the text in JSON, from which tokens are estimated.

use std::ops::Range;

/// The text length that costs about as many tokens as a typical image or file. A longer base64 run counts as this.
pub(crate) const BYTES_FOR_ATTACHMENT: usize = 3_200;

/// Iterates over the contents of the strings in a JSON document, including field names.
pub(crate) fn strings(json: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let is_escaped = |at: usize| json[..at].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
    let mut quotes = memchr::memchr_iter(b'"', json).filter(move |at| !is_escaped(*at));
    std::iter::from_fn(move || Some(quotes.next()? + 1..quotes.next()?))
}

/// Sums [`text_bytes`] over the raw string values of a JSON document.
pub(crate) fn json_text_bytes(json: &[u8]) -> usize {
    let values = strings(json).filter(|string| !json[string.end + 1..].trim_ascii_start().starts_with(b":"));
    values.map(|value| text_bytes(&json[value])).sum()
}

/// Returns the length of text in bytes, counting a base64 image or file as a few thousand.
pub fn text_bytes(body: &[u8]) -> usize {
    let (mut counted, mut rest) = (body.len(), body);

    // No attachment starts before the last separator of a window, so most prose is never read.
    while let Some((window, after)) = rest.split_at_checked(BYTES_FOR_ATTACHMENT) {
        if let Some(separator) = window.iter().rposition(|byte| !is_base64(*byte)) {
            rest = &rest[separator + 1..];
        } else {
            // A run includes the separator that ends it.
            let excess = after.len().min(base64_prefix(after) + 1);
            (counted, rest) = (counted - excess, &after[excess..]);
        }
    }
    counted
}

/// The number of leading base64 characters. Blocks are tested without branches, which lets the compiler vectorize.
fn base64_prefix(bytes: &[u8]) -> usize {
    const BLOCK: usize = 64;
    let is_whole = |block: &&[u8; BLOCK]| block.iter().fold(true, |all, byte| all & is_base64(*byte));
    let skipped = BLOCK * bytes.as_chunks().0.iter().take_while(is_whole).count();
    skipped + bytes[skipped..].iter().take_while(|byte| is_base64(**byte)).count()
}

fn is_base64(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() | (byte == b'+') | (byte == b'/') | (byte == b'=') | (byte == b'-') | (byte == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_picture_costs_no_more_than_a_page_of_text() {
        let text = "word ".repeat(1_000);
        assert_eq!(text_bytes(text.as_bytes()), 5_000);
        let picture = format!("data:image/png;base64,{}\"", "QUJD".repeat(100_000));
        assert!(text_bytes(picture.as_bytes()) < 4_000, "{}", text_bytes(picture.as_bytes()));
    }

    #[test]
    fn each_run_counts_with_its_separator_up_to_the_length_of_an_attachment() {
        let runs =
            [0, 1, 3_198, 3_199, 3_200, 3_201, 3_264, 7_000].map(|length| "aZ0+/=-_".repeat(900)[..length].to_owned());
        for number in 0..8 * 8 * 8 {
            let text = [number / 64, number / 8 % 8, number % 8].map(|index| &*runs[index]).join(" ");
            let lengths: Vec<_> = text.split_inclusive(' ').map(str::len).collect();
            let expected: usize = lengths.iter().map(|length| BYTES_FOR_ATTACHMENT.min(*length)).sum();
            assert_eq!(text_bytes(text.as_bytes()), expected, "{lengths:?}");
        }
    }

    #[test]
    fn only_values_count_and_escaped_quotes_do_not_end_them() {
        assert_eq!(json_text_bytes(br#"{"na\"me" : ["a\":b", "\\", "\\\"", ""], "n": 1}"#), 5 + 2 + 4);
        assert_eq!(json_text_bytes(br#"{"model":"m","messages":[{"role":"user","content":"Hi"}]}"#), 1 + 4 + 2);
        assert_eq!(json_text_bytes(b"{}"), 0);
    }
}
