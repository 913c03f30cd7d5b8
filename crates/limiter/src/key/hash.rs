//! Computes the BLAKE3 hashes of several short inputs at once, each in one lane of the CPU's vector registers.
//!
//! The `blake3` crate does this only for whole blocks, which the identity of a bucket rarely fills. The algorithm is that
//! of the BLAKE3 specification, sections 2.2 and 2.4, for a single chunk.

use std::array::from_fn;

use multiversion::multiversion;

/// Number of inputs that are hashed together.
pub const LANES: usize = 8;

const BLOCK_BYTES: usize = 64;

/// The longest input.
pub(super) const MAX_BYTES: usize = 2 * BLOCK_BYTES;

const IV: [u32; 8] =
    [0x6A09_E667, 0xBB67_AE85, 0x3C6E_F372, 0xA54F_F53A, 0x510E_527F, 0x9B05_688C, 0x1F83_D9AB, 0x5BE0_CD19];
const PERMUTATION: [usize; 16] = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8];

/// The flag `CHUNK_START`, and the flags `CHUNK_END` and `ROOT`.
const FIRST_BLOCK: u32 = 1;
const LAST_BLOCK: u32 = 2 | 8;

/// One word of each lane.
type Words = [u32; LANES];

/// Returns the first 128 bits of each hash. Inputs must be padded with zeros. A length above [`MAX_BYTES`] gives a
/// meaningless result in its lane.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn hash_all(inputs: &[[u8; MAX_BYTES]; LANES], lengths: &[usize; LANES]) -> [u128; LANES] {
    let lengths = lengths.map(|length| length.min(MAX_BYTES) as u32);
    let longest = lengths.into_iter().fold(0, u32::max) as usize;
    let (mut chain, mut hashes) = (IV.map(|word| [word; LANES]), [[0; LANES]; 4]);
    for (start, first_flag) in [(0, FIRST_BLOCK), (BLOCK_BYTES, 0)] {
        // The words beyond the longest input are zero in every lane.
        let mut block = [[0; LANES]; 16];
        for (words, at) in block.iter_mut().zip(start / 4..longest.div_ceil(4)) {
            for lane in 0..LANES {
                words[lane] = u32::from_le_bytes(inputs[lane].as_chunks().0[at]);
            }
        }
        let (mut length, mut flags) = ([0; LANES], [0; LANES]);
        for lane in 0..LANES {
            let rest = lengths[lane].saturating_sub(start as u32);
            length[lane] = rest.min(BLOCK_BYTES as u32);
            flags[lane] = first_flag | if rest == length[lane] { LAST_BLOCK } else { 0 };
        }
        compress(&mut chain, &block, &length, &flags);

        for (hash, words) in hashes.iter_mut().zip(&chain) {
            for lane in 0..LANES {
                hash[lane] = if start == 0 || length[lane] > 0 { words[lane] } else { hash[lane] };
            }
        }
        if longest <= BLOCK_BYTES {
            break;
        }
    }
    from_fn(|lane| (0..4).fold(0, |hash, word| hash | u128::from(hashes[word][lane]) << (32 * word)))
}

/// The compiler vectorizes the loop over the lanes, but only if its body has neither calls nor loops.
#[inline(always)]
fn compress(chain: &mut [Words; 8], block: &[Words; 16], length: &Words, flags: &Words) {
    for lane in 0..LANES {
        let mut message: [u32; 16] = from_fn(|word| block[word][lane]);
        let mut state = [0; 16];
        for word in 0..8 {
            state[word] = chain[word][lane];
        }
        state[8..].copy_from_slice(&[IV[0], IV[1], IV[2], IV[3], 0, 0, length[lane], flags[lane]]);
        round(&mut state, &mut message);
        round(&mut state, &mut message);
        round(&mut state, &mut message);
        round(&mut state, &mut message);
        round(&mut state, &mut message);
        round(&mut state, &mut message);
        round(&mut state, &mut message);
        for word in 0..8 {
            chain[word][lane] = state[word] ^ state[word + 8];
        }
    }
}

/// Mixes the columns and then the diagonals of the state, and permutes the message for the next round.
#[inline(always)]
fn round(state: &mut [u32; 16], message: &mut [u32; 16]) {
    mix(state, [0, 4, 8, 12], [message[0], message[1]]);
    mix(state, [1, 5, 9, 13], [message[2], message[3]]);
    mix(state, [2, 6, 10, 14], [message[4], message[5]]);
    mix(state, [3, 7, 11, 15], [message[6], message[7]]);
    mix(state, [0, 5, 10, 15], [message[8], message[9]]);
    mix(state, [1, 6, 11, 12], [message[10], message[11]]);
    mix(state, [2, 7, 8, 13], [message[12], message[13]]);
    mix(state, [3, 4, 9, 14], [message[14], message[15]]);
    *message = from_fn(|word| message[PERMUTATION[word]]);
}

#[inline(always)]
fn mix(state: &mut [u32; 16], [a, b, c, d]: [usize; 4], words: [u32; 2]) {
    for (word, first, second) in [(words[0], 16, 12), (words[1], 8, 7)] {
        state[a] = state[a].wrapping_add(state[b]).wrapping_add(word);
        state[d] = (state[d] ^ state[a]).rotate_right(first);
        state[c] = state[c].wrapping_add(state[d]);
        state[b] = (state[b] ^ state[c]).rotate_right(second);
    }
}
