//! Compares two versions of a configuration, so that one with renamed limits does not look like a file from elsewhere.

use std::collections::BTreeSet;

use tollgate_node::file_review::{Entry, Section};
use tollgate_node::renames::{Shapes, renames};

/// The entries of a configuration, with the shapes of its limits.
#[derive(Clone, Copy)]
pub(super) struct Version<'a> {
    pub(super) entries: &'a BTreeSet<Entry>,
    pub(super) shapes: &'a Shapes,
}

impl Version<'_> {
    /// Returns the entries, with the renamed ones under the names that they have in `after`.
    ///
    /// Unrelated files can have a similar limit by chance, so renames count only if they explain at least half of the
    /// names that are gone.
    pub(super) fn renamed(self, after: Self, is_same_file: bool) -> BTreeSet<Entry> {
        let gone = self.limits_missing_from(after);
        let pairs = renames(gone.clone(), after.limits_missing_from(self), is_same_file);

        let mut entries = self.entries.clone();
        if 2 * pairs.len() >= gone.len() {
            for (old, successor) in pairs {
                entries.remove(&self.entry(old));
                entries.insert(after.entry(successor));
            }
        }
        entries
    }

    /// Returns the entry of a limit or tier.
    fn entry(self, name: String) -> Entry {
        let tier = (Section::Tiers, name);
        if self.entries.contains(&tier) { tier } else { (Section::Limits, tier.1) }
    }

    /// Returns the limits and tiers whose names `other` lacks. Built-in tiers do not count as edits.
    fn limits_missing_from(self, other: Self) -> Shapes {
        let written = self.entries.iter().filter(|(section, _)| matches!(section, Section::Tiers | Section::Limits));
        let missing = written.filter(|(_, name)| !other.shapes.contains_key(name));
        missing.filter_map(|(_, name)| Some((name.clone(), *self.shapes.get(name)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads words such as `q:123`, the limit `q` with these three checksums.
    fn read(text: &str) -> (BTreeSet<Entry>, Shapes) {
        let limits = text.split(' ').filter_map(|word| word.split_once(':'));
        let shape = |digits: &str| serde_json::from_value(digits.as_bytes().into()).expect("three checksums");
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
