//! Tells an edit of a node's configuration from a missing, cut-off or foreign file, which must change nothing.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tollgate_limiter::Limit;

use crate::earlier_defaults::is_unedited;

/// Number of names that an error lists.
const MAX_NAMED: usize = 3;

/// The section of a configuration that defines an entry.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Section {
    /// A built-in tier, which a node has without any configuration.
    BuiltIn,
    /// `rate_limits`.
    Tiers,
    /// `limits`.
    Limits,
    /// `providers`.
    Providers,
    /// `routes`.
    Routes,
}

impl Section {
    /// Returns the section of a limit.
    pub fn of(limit: &Limit, built_in: &[Limit]) -> Self {
        let is_tier = matches!(&limit.selectors[..], [only] if only.label == "tier" && only.takes(limit.name.as_str()));
        match is_tier && limit.by == ["user"] {
            true if built_in.iter().any(|tier| is_unedited(limit, tier)) => Self::BuiltIn,
            true => Self::Tiers,
            false => Self::Limits,
        }
    }

    /// The YAML that states that the section has no entries.
    fn empty(self) -> &'static str {
        match self {
            Self::BuiltIn | Self::Tiers => "rate_limits: {}",
            Self::Limits => "limits: []",
            Self::Providers => "providers: []",
            Self::Routes => "routes: []",
        }
    }

    fn is_metadata_running(self) -> bool {
        matches!(self, Self::BuiltIn | Self::Tiers | Self::Limits)
    }
}

/// The section and name of a limit, provider or route.
pub type Entry = (Section, String);

/// What a configuration says about limits, providers and routes.
#[derive(Clone, Debug, Default)]
pub struct Outline {
    /// All entries. [`Section::BuiltIn`] marks the tiers that the configuration does not mention.
    pub entries: BTreeSet<Entry>,
    /// The sections that are present, even if they are empty.
    pub sections: BTreeSet<Section>,
}

/// The reason why a configuration is probably not what the operator meant.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SuspiciousEdit {
    /// None of the earlier limits is left.
    #[error(
        "it would remove every limit of the last configuration ({0}); if you mean that, start with --force, or delete them with `tollgate limits delete`"
    )]
    RemovesAll(String),
    /// A section that had entries is absent.
    #[error("it lacks the section that defined {0}; to remove these, write `{1}`")]
    LacksSection(String, &'static str),
    /// It has providers, and nothing in common with its predecessor.
    #[error("it has nothing in common with the last configuration ({0}); if you mean that, start with --force")]
    Unrelated(String),
}

impl Outline {
    /// Compares the configuration with the entries of its predecessor that still exist.
    ///
    /// # Errors
    /// Fails if the configuration must not be applied.
    pub fn review(&self, before: &BTreeSet<Entry>) -> Result<(), SuspiciousEdit> {
        let has = |section: Section, name: &String| self.entries.contains(&(section, name.clone()));
        let is_kept = |(section, name): &&Entry| match section {
            Section::BuiltIn | Section::Tiers | Section::Limits => {
                has(Section::Tiers, name) || has(Section::Limits, name)
            }
            Section::Providers | Section::Routes => has(*section, name),
        };
        let written: Vec<&Entry> = before.iter().filter(|(section, _)| *section != Section::BuiltIn).collect();

        let limits: Vec<&Entry> =
            written.iter().copied().filter(|(section, _)| section.is_metadata_running()).collect();

        // A tier that a file spells out with its built-in values is recorded as built in.
        let keeps_tier = before.iter().any(|(section, name)| *section == Section::BuiltIn && has(Section::Tiers, name));
        if !limits.is_empty() && !limits.iter().any(is_kept) && !keeps_tier {
            return Err(SuspiciousEdit::RemovesAll(names(limits)));
        }
        let has_limits = |entries: &BTreeSet<Entry>| entries.iter().any(|(section, _)| section.is_metadata_running());
        if has_limits(before) && !has_limits(&self.entries) {
            return Err(SuspiciousEdit::RemovesAll(names(
                before.iter().filter(|(section, _)| section.is_metadata_running()).collect(),
            )));
        }

        let dropped = || written.iter().copied().filter(|entry| !is_kept(entry));
        if let Some((missing, _)) = dropped().find(|(section, _)| !self.sections.contains(section)) {
            let entries = dropped().filter(|(section, _)| section == missing);
            return Err(SuspiciousEdit::LacksSection(names(entries.collect()), missing.empty()));
        }

        let has_providers = self.entries.iter().any(|(section, _)| *section == Section::Providers);
        if has_providers && !written.is_empty() && !written.iter().any(is_kept) && !keeps_tier {
            return Err(SuspiciousEdit::Unrelated(names(written)));
        }
        Ok(())
    }
}

fn names(mut entries: Vec<&Entry>) -> String {
    let more = entries.split_off(entries.len().min(MAX_NAMED)).len();
    let named: Vec<_> = entries.iter().map(|(_, name)| format!("`{name}`")).collect();
    if more == 0 { named.join(", ") } else { format!("{} and {more} more", named.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads words such as `l:q` for the limit `q`. A word without a name is an empty section.
    fn outline(text: &str) -> Outline {
        let mut outline = Outline::default();
        for (letter, name) in text.split_whitespace().filter_map(|word| word.split_once(':')) {
            let sections = [Section::BuiltIn, Section::Tiers, Section::Limits, Section::Providers, Section::Routes];
            let section = sections["btlpr".find(letter).expect("a section")];
            outline.sections.insert(section);
            outline.entries.extend((!name.is_empty()).then(|| (section, name.to_owned())));
        }
        outline
    }

    #[test]
    fn only_an_evident_edit_is_applied() {
        for (before, after, expected) in [
            ("", "", "ok"),
            ("b:basic", "t: l:q", "ok"),
            ("b:basic l:q l:r", "b:basic l:q", "ok"),
            ("t:gold l:q", "t:gold l:", "ok"),
            ("b:basic l:q", "t:basic l:", "ok"),
            ("b:basic l:q", "t:basic", "`limits: []`"),
            ("t:gold", "b:basic l:gold", "ok"),
            ("l:q p:a r:x", "l:q p:b r:", "ok"),
            ("p:a", "p:", "ok"),
            ("b:basic l:q", "b:basic", "every limit of the last configuration (`q`)"),
            ("b:basic l:q", "b:basic l:", "every limit"),
            ("l:q", "l:staging", "every limit"),
            ("t:basic", "b:basic", "every limit"),
            ("b:basic", "t:", "every limit"),
            ("l:a l:b l:c l:d l:e", "", "(`a`, `b`, `c` and 2 more)"),
            ("t:gold l:q", "t:gold", "`q`; to remove these, write `limits: []`"),
            ("t:basic l:q", "b:basic l:q", "`rate_limits: {}`"),
            ("l:q p:a", "l:q", "`providers: []`"),
            ("p:a r:x", "p:a", "`routes: []`"),
            ("p:a", "p:b", "nothing in common"),
        ] {
            let reviewed = outline(after).review(&outline(before).entries);
            let text = reviewed.map_or_else(|slip| slip.to_string(), |()| "ok".to_owned());
            assert!(text.contains(expected), "{before} to {after}: {text}");
        }
    }
}
