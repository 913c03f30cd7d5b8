//! Recognizes the limits that an edit of a configuration file has renamed.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Limit, Pattern, Selector};

use crate::file_review::Section;

/// Which parts of a [`Shape`] must be equal, from the strongest evidence to the weakest.
const ALL_PARTS: &[[bool; 3]] = &[[true, true, true]];
const TWO_PARTS: &[[bool; 3]] = &[[true, true, true], [true, true, false], [false, true, true], [true, false, true]];

/// Checksums of a limit without its name: the requests that it matches, its buckets, and its rate.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Shape([u64; 3]);

/// The shapes of a configuration's limits and tiers, by name.
pub type Shapes = BTreeMap<String, Shape>;

impl Shape {
    fn of(limit: &Limit) -> Self {
        // A tier matches its own name.
        let is_tier = Section::of(limit, &[]) == Section::Tiers;
        let conditions = limit.selectors.iter().filter(|_| !is_tier);
        let conditions: Vec<(_, Vec<_>)> = conditions
            .map(|selector| (&selector.label, selector.any_of.iter().map(Pattern::as_str).collect()))
            .collect();
        Self([
            checksum(&(is_tier, &limit.prefix, conditions)),
            checksum(&(&limit.by, &limit.unit)),
            checksum(&limit.algorithm),
        ])
    }

    fn only(self, parts: [bool; 3]) -> [Option<u64>; 3] {
        std::array::from_fn(|index| parts[index].then_some(self.0[index]))
    }
}

/// Another release may compute other checksums, but finds the same ones equal. A stored checksum can only make `config check` warn of a rename that a node accepts.
fn checksum(value: &impl Debug) -> u64 {
    let mut hasher = DefaultHasher::new();
    format!("{value:?}").hash(&mut hasher);
    hasher.finish()
}

/// Returns the shapes of `limits`.
pub fn shapes<'a>(limits: impl IntoIterator<Item = &'a Limit>) -> Shapes {
    limits.into_iter().map(|limit| (limit.name.to_string(), Shape::of(limit))).collect()
}

/// Pairs the names that are `gone` with `new` ones of the same shape. In the same file, one part of it may differ.
pub fn renames(mut gone: Shapes, mut new: Shapes, is_same_file: bool) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for parts in if is_same_file { TWO_PARTS } else { ALL_PARTS } {
        let mut similar = BTreeMap::<_, Vec<String>>::new();
        new.iter().for_each(|(name, shape)| similar.entry(shape.only(*parts)).or_default().push(name.clone()));
        gone.retain(|old, shape| {
            let Some(successor) = similar.get_mut(&shape.only(*parts)).and_then(Vec::pop) else { return true };
            new.remove(&successor);
            pairs.push((old.clone(), successor));
            false
        });
    }
    pairs
}

/// Returns whether a renamed limit takes over the usage. One that counts other requests only resembles the old one.
pub(crate) fn inherits_usage(old: &Limit, new: &Limit) -> bool {
    let takes_any = |one: &Selector, other: &Selector| other.any_of.iter().any(|pattern| one.takes(pattern.as_str()));
    let excludes = |one: &Selector, other: &Selector| {
        one.label == other.label && one != other && !takes_any(one, other) && !takes_any(other, one)
    };
    let is_disjoint = old.prefix.as_ref().zip(new.prefix.as_ref()).is_some_and(|(old, new)| old != new)
        || old.selectors.iter().any(|one| new.selectors.iter().any(|other| excludes(one, other)));

    // A tier matches its own name.
    !is_disjoint || [old, new].into_iter().all(|limit| Section::of(limit, &[]) == Section::Tiers)
}
