//! Identifiers of limits, buckets and shards.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::{Algorithm, LimitName, ShardTime};

/// The id of a limit. Ids are never reused, so a deleted and recreated limit starts with full buckets.
///
/// An inline limit's id derives from its algorithm and parameters, so equal inline limits share one id.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct LimitId(pub u64);

impl LimitId {
    /// The lowest id of a [colocated](LimitId::is_colocated) limit. Other configured limits are numbered from 0.
    pub(crate) const FIRST_COLOCATED: u64 = 1 << 31;

    /// The lowest id of an inline limit.
    pub(crate) const FIRST_INLINE: u64 = 1 << 63;

    /// Returns the id of an inline limit: 63 bits of the BLAKE3 hash of its algorithm and parameters.
    pub fn inline(algorithm: &Algorithm) -> Self {
        let hash = blake3::hash(algorithm.hashed_parameters().as_bytes());
        let bits = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
        Self(Self::FIRST_INLINE | u64::from_le_bytes(*bits))
    }

    /// Returns whether the limit is defined in requests instead of in the cluster.
    pub const fn is_inline(self) -> bool {
        self.0 >= Self::FIRST_INLINE
    }

    /// Returns whether the limit, if it has `by` labels, keeps each bucket in the shard of [`Key::of_caller`].
    pub const fn is_colocated(self) -> bool {
        self.0 >= Self::FIRST_COLOCATED && !self.is_inline()
    }

    /// Returns the shard's `horizon` if it covers this limit. It does not cover inline limits, which need per-bucket
    /// grants.
    pub(crate) const fn covered(self, horizon: ShardTime) -> ShardTime {
        if self.is_inline() { ShardTime::MIN } else { horizon }
    }
}

/// Identity of a bucket: 128 bits of the BLAKE3 hash over `(prefix, limit, label values)`. A
/// [colocated](LimitId::is_colocated) limit mixes in its id instead of hashing its name.
///
/// Each part is hashed with its length in front, so `a_b` + `c` and `a` + `b_c` differ, and a label that is absent differs
/// from one that is empty. BLAKE3 is collision-resistant: two buckets share a key by chance with probability `n² / 2¹²⁹`
/// (10⁻²⁰ at a billion buckets), and a hostile client needs about 2⁶⁴ hashes to find one such pair.
#[derive(Clone, Copy, Default, Deserialize, Eq, Hash, PartialEq, Serialize)]
pub struct Key([u64; 2]);

/// Identifies a bucket within a shard by its limit and key. The limit cannot be derived from the key.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct BucketId {
    /// The limit.
    pub limit: LimitId,
    /// The key.
    pub key: Key,
}

impl BucketId {
    /// The bucket of `limit` with this key.
    pub const fn new(limit: LimitId, key: Key) -> Self {
        Self { limit, key }
    }

    /// Returns an id that is independent of an inline limit's parameters. Other bucket ids are unchanged.
    #[must_use]
    pub const fn whatever_figures(self) -> Self {
        if self.limit.is_inline() { Self { limit: LimitId(LimitId::FIRST_INLINE), key: self.key } } else { self }
    }
}

/// Number of a shard, from 0.
pub type ShardId = u32;

/// Maximum number of shards in a cluster.
pub const MAX_SHARDS: u32 = 256;

impl Key {
    /// Key of an empty slot of a [`crate::Table`]; no bucket has it.
    pub(crate) const VACANT: Self = Self([0, 0]);

    /// The key under which a limit's table holds its allowances.
    pub(crate) const ALLOWANCE: Self = Self([u64::MAX; 2]);

    /// Stands for the bucket of a regional limit on a node whose region is not committed yet. It must not be charged.
    pub const UNPLACED: Self = Self([u64::MAX - 1, u64::MAX]);

    /// The key of the bucket of `limit` for these label values, in the order of the limit's `by`.
    pub fn of_bucket(
        prefix: &str,
        limit: &LimitName,
        values: impl IntoIterator<Item = Option<impl AsRef<str>>>,
    ) -> Self {
        Self::hash(prefix, Some(limit.as_str()), values)
    }

    /// The key from which all [colocated](LimitId::is_colocated) limits derive their buckets for these label values. It
    /// selects their shard.
    pub fn of_caller(prefix: &str, values: impl IntoIterator<Item = Option<impl AsRef<str>>>) -> Self {
        Self::hash(prefix, None, values)
    }

    /// Derives a limit's key from that of a caller. Each limit gets another key in the same shard.
    pub(crate) fn for_limit(self, limit: LimitId) -> Self {
        // Multiplying by an odd number is a bijection. Only the second word selects the shard.
        Self::from_bits(self.bits() ^ u128::from(limit.0.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// Derives another key in the same shard, which differs for each `other`.
    pub(crate) fn mixed_with(self, other: Self) -> Self {
        Self::from_bits(self.bits() ^ u128::from(other.0[0]))
    }

    fn hash(prefix: &str, name: Option<&str>, values: impl IntoIterator<Item = Option<impl AsRef<str>>>) -> Self {
        let mut identity = SmallVec::<u8, 128>::new();
        let mut add = |part: Option<&str>| {
            identity.extend_from_slice_copy(&part.map_or(u32::MAX, |text| text.len() as u32).to_le_bytes());
            identity.extend_from_slice_copy(part.unwrap_or("").as_bytes());
        };
        add(Some(prefix));
        add(name);
        values.into_iter().for_each(|value| add(value.as_ref().map(AsRef::as_ref)));

        let hash = blake3::hash(&identity);
        let bits = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
        Self::from_bits(u128::from_le_bytes(*bits))
    }

    /// Creates a key from 128 bits. Zero marks vacant slots, so it maps to 1.
    #[inline]
    pub fn from_bits(bits: u128) -> Self {
        let bytes = bits.to_le_bytes();
        let (low, high) = bytes.split_at(8);
        let word = |half: &[u8]| u64::from_le_bytes(half.try_into().expect("a half of 16 bytes has 8"));
        let key = Self([word(low), word(high)]);
        let key = if key == Self::VACANT { Self([1, 0]) } else { key };
        debug_assert!(key != Self::VACANT, "no bucket has the vacant key");
        key
    }

    /// All 128 bits.
    pub fn bits(self) -> u128 {
        u128::from(self.0[0]) | (u128::from(self.0[1]) << 64)
    }

    /// The shard that owns this bucket, of `shards` (at least 1).
    #[inline]
    pub fn shard(self, shards: u32) -> ShardId {
        scale(self.0[1].rotate_left(32), shards.max(1) as usize) as ShardId
    }

    /// Moves the key into `shard`, of `shards`. This replaces nine of its bits.
    #[must_use]
    pub fn in_shard(self, shard: ShardId, shards: u32) -> Self {
        // The lower half of the second word selects the shard, and each shard spans more values than the offset.
        let first = (u64::from(shard) << 32).div_ceil(u64::from(shards));
        let offset = self.0[1] % ((1 << 31) / u64::from(MAX_SHARDS));
        let moved = Self::from_bits(Self([self.0[0], (self.0[1] >> 32 << 32) + first + offset]).bits());
        debug_assert_eq!(moved.shard(shards), shard, "the key has missed its shard");
        moved
    }

    /// Moves the key into the shard of `other`, whatever the number of shards. This usually replaces 32 of its bits.
    ///
    /// Keys are stored, so the result must be the same in every version.
    #[must_use]
    pub fn in_shard_of(self, other: Self) -> Self {
        // The lower half of the second word selects the shard, unless it lies on a boundary between two shards. The
        // larger shard counts have all the boundaries of the smaller ones.
        let selector = other.0[1] as u32;
        let splits = |shards: u32| selector.wrapping_mul(shards) > u32::MAX - (shards - 1);
        let is_on_boundary = (MAX_SHARDS / 2 + 1..MAX_SHARDS + 1).fold(false, |is, shards| is | splits(shards));
        let second = if is_on_boundary { other.0[1] } else { self.0[1] >> 32 << 32 | u64::from(selector) };
        Self::from_bits(Self([self.0[0], second]).bits())
    }

    /// A slot index below `slots`, independent of [`Key::shard`].
    pub(crate) fn slot(self, slots: usize) -> usize {
        slot_at(self.position(), slots)
    }

    /// A segment index below `segments`, independent of [`Key::slot`].
    pub(crate) fn segment(self, segments: usize) -> usize {
        segment_at(self.rank(), segments)
    }

    /// The key's place in a scan of a table. [`Key::segment`] is monotonic in this value.
    pub(crate) fn rank(self) -> u64 {
        self.0[1]
    }

    /// Returns a key of the same segment at an unrelated position. Applying it twice restores the key.
    pub(crate) fn mirrored(self) -> Self {
        Self([self.0[0].swap_bytes(), self.0[1]])
    }

    /// The key's position in its segment. [`Key::slot`] is monotonic in this value.
    pub(crate) fn position(self) -> u64 {
        self.0[0]
    }
}

/// Returns the home slot of `position` in a segment with `slots` slots.
pub(crate) fn slot_at(position: u64, slots: usize) -> usize {
    scale(position, slots)
}

/// Returns the segment of the keys with this [`Key::rank`].
pub(crate) fn segment_at(rank: u64, segments: usize) -> usize {
    scale(rank, segments)
}

/// Maps `hash` evenly onto `0..buckets` without a division (Lemire 2019).
fn scale(hash: u64, buckets: usize) -> usize {
    let index = ((u128::from(hash) * buckets as u128) >> 64) as usize;
    debug_assert!(index < buckets || buckets == 0, "{index} of {buckets}");
    index
}

/// Orders keys by their words. The derived comparison is a loop, which would dominate the time of a snapshot.
impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let number = |Self([first, second]): &Self| u128::from(*first) << 64 | u128::from(*second);
        number(self).cmp(&number(other))
    }
}

impl PartialOrd for Key {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:032x})", self.bits())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(prefix: &str, limit: &str, values: &[Option<&str>]) -> Key {
        Key::of_bucket(prefix, &LimitName::new(limit).expect("a valid name"), values.iter().copied())
    }

    #[test]
    fn parts_that_join_to_the_same_text_are_different_buckets() {
        let long = "x".repeat(300);
        let buckets = [
            key("a_b", "c", &[]),
            key("a", "b_c", &[]),
            key("a", "b", &[Some("c")]),
            key("a", "b", &[Some("c"), Some("")]),
            key("a", "b", &[Some(""), Some("c")]),
            key("a", "b", &[Some("c"), None]),
            key("a", "b", &[None, Some("c")]),
            key("a", "b", &[None]),
            key("a", "b", &[Some("")]),
            key("a", "b", &[]),
            key("a", "b", &[Some(&long)]),
            key("a", "b", &[Some(&long), Some(&long)]),
        ];
        for (i, left) in buckets.iter().enumerate() {
            assert!(buckets[i + 1..].iter().all(|right| right != left), "bucket {i} is not alone");
        }
    }

    #[test]
    fn keys_spread_evenly_over_shards() {
        let mut counts = [0_u32; 16];
        for user in 0..16_000 {
            let key = key("app", "pro", &[Some(&user.to_string())]);
            counts[key.shard(16) as usize] += 1;
        }
        assert!(counts.iter().all(|count| (850..1_150).contains(count)), "{counts:?}");
    }

    #[test]
    fn a_key_is_the_same_in_every_version_and_on_every_machine() {
        assert_eq!(format!("{:?}", key("app", "pro", &[Some("42")])), "Key(4f3b5a183c0d8af397c2938e9954e655)");
    }

    #[test]
    fn a_colocated_key_is_the_hash_without_a_name_mixed_with_the_id() {
        let hash = blake3::hash(b"\x01\0\0\0a\xff\xff\xff\xff\x02\0\0\x0042");
        let caller = Key::of_caller("a", [Some("42")]);
        assert_eq!(caller.bits().to_le_bytes(), hash.as_bytes()[..16]);
        assert_eq!(caller.for_limit(LimitId(1 << 31)).bits() ^ caller.bits(), 0xbfa5_3e0a_8000_0000);
    }

    #[test]
    fn a_key_joins_the_shard_of_another_for_every_number_of_shards() {
        let of_selector = |selector: u64, rest: u64| Key([1, rest << 32 | selector]);
        let boundaries = (2..=u64::from(MAX_SHARDS)).map(|shards| (1 << 32) / shards);
        for selector in boundaries.chain([0, 12_345, u32::MAX.into()]) {
            for (own, rest) in [(0, u32::MAX.into()), (u32::MAX.into(), 0)] {
                let other = of_selector(selector, rest);
                let moved = of_selector(7, own).in_shard_of(other);
                assert!((1..=MAX_SHARDS).all(|shards| moved.shard(shards) == other.shard(shards)), "{other:?}");
            }
        }
        assert_eq!(Key([5, 6 << 32 | 7]).in_shard_of(Key([1, 2 << 32 | 3])), Key([5, 6 << 32 | 3]));
    }

    #[test]
    fn an_absent_label_is_hashed_as_the_largest_length() {
        let hash = blake3::hash(b"\x01\0\0\0a\x01\0\0\0b\xff\xff\xff\xff");
        assert_eq!(key("a", "b", &[None]).bits().to_le_bytes(), hash.as_bytes()[..16]);
    }

    #[test]
    fn no_key_is_vacant() {
        assert_ne!(Key::from_bits(0), Key::VACANT);
    }

    #[test]
    fn identities_of_any_length_hash_their_parts_with_their_lengths() {
        for length in 0..300 {
            let (value, name) = ("v".repeat(length), LimitName::new("l").expect("a valid name"));
            let identity = ["app", "l", &value, "w"]
                .map(|part| [&(part.len() as u32).to_le_bytes(), part.as_bytes()].concat())
                .concat();
            let key = Key::of_bucket("app", &name, [Some(value.as_str()), Some("w")]);
            assert_eq!(key.bits().to_le_bytes(), blake3::hash(&identity).as_bytes()[..16], "{length}");
        }
    }
}
