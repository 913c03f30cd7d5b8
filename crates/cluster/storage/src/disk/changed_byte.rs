//! Distinguishes single-byte corruption from an incomplete write.
//!
//! An invalid last record may be an unacknowledged write interrupted by a crash, which is safe to drop. It may also be
//! an acknowledged record that was corrupted later. A checksum mismatch alone does not distinguish the two. However,
//! CRC-32 is linear: the difference between the stored and actual checksums depends only on which byte changed and how.
//! Stepping that difference backwards locates the byte, if there is one, in a single pass.

/// The reflected CRC-32 polynomial (IEEE 802.3) that `crc32fast` computes.
const POLYNOMIAL: u32 = 0xEDB8_8320;

/// A change of one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ByteChange {
    /// The offset from the start of the block.
    pub(super) position: usize,
    /// The XOR mask that restores the original byte.
    pub(super) difference: u8,
}

/// Finds a single-byte change that gives `block` the checksum `stored_crc`. Returns the last one if there are several.
/// The probability of a chance match is below `length / 2^24`.
pub(super) fn find_changed_byte(block: &[u8], stored_crc: u32) -> Option<ByteChange> {
    let table = crc_table();
    let mut difference = crc32fast::hash(block) ^ stored_crc;
    for position in (0..block.len()).rev() {
        // With the later bytes' steps undone, a change at this position equals one table entry.
        if let Some(byte) = table.iter().position(|entry| *entry == difference) {
            return (byte != 0).then_some(ByteChange { position, difference: byte as u8 });
        }
        difference = step_back(&table, difference);
    }
    None
}

/// Undoes one CRC step over a zero byte. Each table entry has a unique top byte, so the top byte of `crc` identifies
/// the entry that was used.
fn step_back(table: &[u32; 256], crc: u32) -> u32 {
    let mixed_in = table.iter().position(|entry| entry >> 24 == crc >> 24).unwrap_or_default();
    ((crc ^ table[mixed_in]) << 8) | mixed_in as u32
}

fn crc_table() -> [u32; 256] {
    std::array::from_fn(|byte| (0..8).fold(byte as u32, |crc, _| (crc >> 1) ^ (POLYNOMIAL * (crc & 1))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block() -> Vec<u8> {
        (0..200u32).map(|index| (index * 37 % 251) as u8).collect()
    }

    #[test]
    fn every_change_of_one_byte_is_found() {
        let crc = crc32fast::hash(&block());
        for position in 0..block().len() {
            for difference in [1u8, 0x80, 0xFF, 0x5A] {
                let mut changed = block();
                changed[position] ^= difference;
                assert_eq!(find_changed_byte(&changed, crc), Some(ByteChange { position, difference }));
            }
        }
    }

    #[test]
    fn an_intact_block_and_a_torn_block_have_no_changed_byte() {
        let crc = crc32fast::hash(&block());
        assert_eq!(find_changed_byte(&block(), crc), None);
        for length in 1..block().len() - 4 {
            let mut torn = block();
            torn[length..].fill(0);
            assert_eq!(find_changed_byte(&torn, crc), None, "torn after {length} bytes");
        }
    }
}
