//! Where a configuration came from, and what it states itself instead of leaving it to the defaults.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tollgate_limiter::Limit;

/// The source of a [`Config`](crate::Config).
#[derive(Clone, Debug, Default)]
pub struct Provenance {
    /// The configuration file, if there is one.
    pub file: Option<PathBuf>,
    /// The lines of that file.
    pub lines: Lines,
    /// Whether `--force` applies. It does only at startup.
    pub is_forced: bool,
    /// The built-in tiers, whether or not the configuration uses them.
    pub built_in: Vec<Limit>,
    /// Those of [`Provenance::KEYS`] that the file or a variable sets.
    pub(super) stated: Vec<&'static str>,
}

impl Provenance {
    /// The keys whose absence differs from their default value.
    pub(super) const KEYS: [&str; 7] =
        ["rate_limits", "limits", "providers", "routes", "cluster.shards", "cluster.replication", "jobs.groups"];

    /// Returns whether the file or a variable sets `key`.
    pub fn states(&self, key: &str) -> bool {
        debug_assert!(Self::KEYS.contains(&key), "{key} is not tracked");
        self.stated.contains(&key)
    }
}

/// The shape of a text, from which none of its secrets can be recovered: the length and a short checksum of each line.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Lines(Vec<(usize, u8)>);

impl Lines {
    pub(super) fn of(text: &str) -> Self {
        let shape =
            |line: &str| (line.len(), line.bytes().fold(0_u8, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte)));
        Self(if text.trim_ascii().is_empty() { Vec::new() } else { text.split('\n').map(shape).collect() })
    }

    /// Returns whether the text has only white space.
    pub fn is_blank(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of the line in whose middle this text ends, if it is otherwise the beginning of `before`.
    /// An editor removes whole lines, so such a text was not written completely.
    pub fn cut_off_from(&self, before: &Self) -> Option<usize> {
        let ((last, _), whole) = self.0.split_last()?;
        let is_cut =
            before.0.starts_with(whole) && before.0.len() > self.0.len() && (1..before.0[whole.len()].0).contains(last);
        is_cut.then_some(self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_that_ends_within_an_old_line_is_cut_off() {
        let before = Lines::of("limits:\n- rate: 10\n  per: 10s\n");
        for (text, expected) in [
            ("limits:\n- rate: 10\n  per: 1", Some(3)),
            ("lim", Some(1)),
            ("limits:\n- rate: 10\n", None),
            ("limits:\n- rate: 10", None),
            ("limits:\n- rate: 10\n  per: 1s\n", None),
            ("limits:\n- rate: 20\n  per: 1", None),
            ("", None),
        ] {
            assert_eq!(Lines::of(text).cut_off_from(&before), expected, "{text:?}");
        }
        assert_eq!(Lines::of("a: 1").cut_off_from(&Lines::of("a: 10")), None, "an edit of an unterminated last line");
    }
}
