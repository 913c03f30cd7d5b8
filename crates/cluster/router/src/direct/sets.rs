//! Compact sets of the shards and keys of a list.

use tollgate_limiter::MAX_SHARDS;

use crate::request::Resolved;

/// A set of shards, which iterates in ascending order.
#[derive(Clone, Default)]
pub(crate) struct ShardSet([u64; MAX_SHARDS as usize / 64]);

impl ShardSet {
    pub(super) fn insert(&mut self, shard: u32) {
        self.0[shard as usize / 64] |= 1 << (shard % 64);
    }

    pub(crate) fn contains(&self, shard: u32) -> bool {
        self.0[shard as usize / 64] & 1 << (shard % 64) != 0
    }
}

impl Iterator for ShardSet {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let (index, word) = self.0.iter_mut().enumerate().find(|(_, word)| **word != 0)?;
        let bit = word.trailing_zeros() as usize;
        *word &= *word - 1;
        Some(index * 64 + bit)
    }
}

/// A set of bucket keys with false positives. It takes memory only when it is used.
pub(super) struct KeyFilter {
    /// False for a list of one request, which nothing can overtake.
    is_needed: bool,
    present: Vec<bool>,
}

impl KeyFilter {
    const SIZE: usize = 8_192;

    #[inline]
    pub(super) fn for_list(requests: usize) -> Self {
        Self { is_needed: requests > 1, present: Vec::new() }
    }

    pub(super) fn insert_all(&mut self, buckets: &[Resolved<'_>]) {
        if self.is_needed {
            self.present.resize(Self::SIZE, false);
            buckets.iter().for_each(|resolved| self.present[Self::index(resolved)] = true);
        }
    }

    #[inline]
    pub(super) fn may_contain_any(&self, buckets: &[Resolved<'_>]) -> bool {
        !self.present.is_empty() && buckets.iter().any(|resolved| self.present[Self::index(resolved)])
    }

    fn index(resolved: &Resolved<'_>) -> usize {
        resolved.bucket.key.bits() as usize % Self::SIZE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_locked_once_each_and_in_ascending_order() {
        let mut set = ShardSet::default();
        [130, 0, 64, 63, 130, 5].into_iter().for_each(|shard| set.insert(shard));
        assert_eq!(set.take(9).collect::<Vec<_>>(), [0, 5, 63, 64, 130]);
    }
}
