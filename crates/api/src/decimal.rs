//! Appends integers as decimal text. A response has about eight short ones for each limit.

/// Appends the digits of `number`.
#[inline]
pub(crate) fn push_decimal(text: &mut Vec<u8>, number: u64) {
    if number >= 100_000_000 {
        return text.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }

    // Writing a whole word and truncating it avoids a call to `memcpy`, which takes longer than the conversion.
    let digits = eight_digits(number);
    let leading_zeros = (digits | 1 << 56).trailing_zeros() as usize / 8;
    let end = text.len() + 8 - leading_zeros;
    text.extend_from_slice(&((digits | u64::from_le_bytes([b'0'; 8])) >> (8 * leading_zeros)).to_le_bytes());
    text.truncate(end);
}

/// Returns one digit in each byte, with the most significant in the lowest. Each step splits all lanes of the word in
/// two, and divides by multiplying with a reciprocal that is exact for the lanes' range.
#[inline]
fn eight_digits(number: u64) -> u64 {
    let quads = (number / 10_000) | ((number % 10_000) << 32);
    let hundreds = ((quads * 10_486) >> 20) & 0x0000_007f_0000_007f;
    let pairs = hundreds | ((quads - 100 * hundreds) << 16);
    let tens = ((pairs * 103) >> 10) & 0x000f_000f_000f_000f;
    tens | ((pairs - 10 * tens) << 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_standard_formatting() {
        // The two halves of a number are converted independently, so each takes every value beside both extremes.
        let halves = (0..10_000).flat_map(|half| [half, half * 10_000, 99_990_000 + half, half * 10_000 + 9_999]);
        for number in halves.chain([100_000_000, u64::from(u32::MAX) + 1, u64::MAX]) {
            let mut text = b"=".to_vec();
            push_decimal(&mut text, number);
            assert_eq!(text, format!("={number}").as_bytes());
        }
    }
}
