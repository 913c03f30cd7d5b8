//! An index that finds the candidate limits for a request without scanning all limits.
//!
//! Each limit is indexed by its rarest condition: its prefix or one of its selectors. A pattern is indexed by its text
//! before the first `*`. Candidates still need a full check.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::labels::Selector;
use crate::limit::Limit;

/// Indices into the list of limits, in ascending order.
type Candidates = SmallVec<[u32; 16]>;

/// Sorted pairs of a text's hash and a limit's index.
type Postings = Vec<(u64, u32)>;

#[derive(Debug, Default)]
pub(super) struct Index {
    /// The limits without an indexable condition.
    unindexed: Vec<u32>,
    indexed: Vec<(RequestPart<String>, Postings)>,
}

/// A part of a request that is looked up.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct RequestPart<Name> {
    /// `None` for the prefix.
    label: Option<Name>,
    /// The number of leading bytes; `None` for the whole value.
    bytes: Option<usize>,
}

/// An indexed condition. A matching request has one of these hashes.
type Condition<'a> = Vec<(RequestPart<&'a str>, u64)>;

impl Index {
    pub(super) fn of<'a>(limits: impl Iterator<Item = &'a Limit>) -> Self {
        let conditions: Vec<_> = limits.map(conditions).collect();
        let mut uses: BTreeMap<u64, usize> = BTreeMap::new();
        conditions.iter().flatten().flatten().for_each(|(_, hash)| *uses.entry(*hash).or_default() += 1);

        let (mut index, mut indexed) = (Self::default(), BTreeMap::<_, Vec<_>>::new());
        for (place, own) in (0..).zip(&conditions) {
            match own.iter().min_by_key(|condition| condition.iter().map(|(_, hash)| uses[hash]).max()) {
                Some(rarest) => {
                    rarest.iter().for_each(|(part, hash)| indexed.entry(*part).or_default().push((*hash, place)))
                }
                None => index.unindexed.push(place),
            }
        }
        for (RequestPart { label, bytes }, mut postings) in indexed {
            postings.sort_unstable();
            index.indexed.push((RequestPart { label: label.map(str::to_owned), bytes }, postings));
        }
        index
    }

    pub(super) fn candidates<'a>(&self, prefix: &'a str, label: &dyn Fn(&str) -> Option<&'a str>) -> Candidates {
        let mut candidates = Candidates::from_slice(&self.unindexed);
        for (part, postings) in &self.indexed {
            let value = part.label.as_deref().map_or(Some(prefix), label);
            let Some(sought) = value.and_then(|value| value.get(..part.bytes.unwrap_or(value.len()))).map(hash) else {
                continue;
            };
            let first = postings.partition_point(|(hash, _)| *hash < sought);
            postings[first..]
                .iter()
                .take_while(|(hash, _)| *hash == sought)
                .for_each(|(_, place)| candidates.push(*place));
        }
        if !candidates.is_sorted_by(|left, right| left < right) {
            candidates.sort_unstable();
            candidates.dedup();
        }
        candidates
    }
}

fn conditions(limit: &Limit) -> Vec<Condition<'_>> {
    let prefix = limit.prefix.as_deref().map(|prefix| vec![(RequestPart { label: None, bytes: None }, hash(prefix))]);
    limit.selectors.iter().filter(|selector| selector.is_verbatim()).map(condition).chain(prefix).collect()
}

fn condition(selector: &Selector) -> Condition<'_> {
    let indexed = |pattern: &str| {
        let bytes = pattern.find('*');
        (RequestPart { label: Some(selector.label.as_str()), bytes }, hash(&pattern[..bytes.unwrap_or(pattern.len())]))
    };
    selector.any_of.iter().map(|pattern| indexed(pattern.as_str())).collect()
}

/// FNV-1a. A collision only adds a candidate.
fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}
