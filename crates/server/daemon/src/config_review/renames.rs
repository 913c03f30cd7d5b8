//! Recognizes limits that an edit has renamed, so that the file does not look like one from elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Limit, Pattern};
use tollgate_node::file_review::{Entry, Section};

/// Which parts of a [`Shape`] must be equal, from the strongest evidence to the weakest.
const ALL_PARTS: &[[bool; 3]] = &[[true, true, true]];
const TWO_PARTS: &[[bool; 3]] = &[[true, true, true], [true, true, false], [false, true, true], [true, false, true]];

/// Checksums of a limit without its name: the requests that it matches, its buckets, and its rate.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct Shape([u64; 3]);

/// The shapes of a configuration's limits and tiers, by name.
pub(super) type Shapes = BTreeMap<String, Shape>;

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

/// Another release may compute other checksums. That only makes `config check` warn of a rename that a node accepts.
fn checksum(value: &impl Debug) -> u64 {
    let mut hasher = DefaultHasher::new();
    format!("{value:?}").hash(&mut hasher);
    hasher.finish()
}

pub(super) fn shapes(limits: &[Limit]) -> Shapes {
    limits.iter().map(|limit| (limit.name.to_string(), Shape::of(limit))).collect()
}

/// The entries of a configuration, with the shapes of its limits.
#[derive(Clone, Copy)]
pub(super) struct Version<'a> {
    pub(super) entries: &'a BTreeSet<Entry>,
    pub(super) shapes: &'a Shapes,
}

impl<'a> Version<'a> {
    /// Returns the entries, with the renamed ones under the names that they have in `after`.
    ///
    /// In the same file, a renamed limit may also differ in one part of its shape. Unrelated files can have a similar
    /// limit by chance, so renames count only if they explain at least half of the names that are gone.
    pub(super) fn renamed(self, after: Self, is_same_file: bool) -> BTreeSet<Entry> {
        let (mut gone, mut new) = (self.limits_missing_from(after), after.limits_missing_from(self));
        let mut pairs = Vec::new();
        for parts in if is_same_file { TWO_PARTS } else { ALL_PARTS } {
            let mut similar = BTreeMap::<_, Vec<&Entry>>::new();
            new.iter().for_each(|(entry, shape)| similar.entry(shape.only(*parts)).or_default().push(entry));
            gone.retain(|old, shape| {
                let Some(successor) = similar.get_mut(&shape.only(*parts)).and_then(Vec::pop) else { return true };
                new.remove(successor);
                pairs.push((*old, successor));
                false
            });
        }

        let mut entries = self.entries.clone();
        if pairs.len() >= gone.len() {
            for (old, successor) in pairs {
                entries.remove(old);
                entries.insert(successor.clone());
            }
        }
        entries
    }

    /// Returns the limits and tiers whose names `other` lacks. Built-in tiers do not count as edits.
    fn limits_missing_from(self, other: Self) -> BTreeMap<&'a Entry, Shape> {
        let written = self.entries.iter().filter(|(section, _)| matches!(section, Section::Tiers | Section::Limits));
        let missing = written.filter(|(_, name)| !other.shapes.contains_key(name));
        missing.filter_map(|entry| Some((entry, *self.shapes.get(&entry.1)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads words such as `q:123`, the limit `q` with these three checksums.
    fn read(text: &str) -> (BTreeSet<Entry>, Shapes) {
        let limits = text.split(' ').filter_map(|word| word.split_once(':'));
        let shape = |digits: &str| Shape(std::array::from_fn(|index| digits.as_bytes()[index].into()));
        let shapes: Shapes = limits.map(|(name, digits)| (name.to_owned(), shape(digits))).collect();
        (shapes.keys().map(|name| (Section::Limits, name.clone())).collect(), shapes)
    }

    #[test]
    fn a_limit_is_renamed_if_a_new_one_resembles_it() {
        for (before, after, is_same_file, expected) in [
            ("a:111", "x:111", false, "x"),
            ("a:111", "x:112", false, "a"),
            ("a:111", "x:112", true, "x"),
            ("a:111", "x:211", true, "x"),
            ("a:111", "x:122", true, "a"),
            ("a:111 b:222", "x:222 y:111", true, "xy"),
            ("a:111 b:222", "x:111", true, "bx"),
            ("a:111 b:222 c:333", "x:111", true, "abc"),
            ("a:111 b:111 c:111", "x:111", true, "abc"),
            ("a:111 b:111", "b:111", true, "ab"),
        ] {
            let (old, new) = (read(before), read(after));
            let [old, new] = [&old, &new].map(|(entries, shapes)| Version { entries, shapes });
            let names: String = old.renamed(new, is_same_file).into_iter().map(|(_, name)| name).collect();
            assert_eq!(names, expected, "{before} to {after}");
        }
    }
}
