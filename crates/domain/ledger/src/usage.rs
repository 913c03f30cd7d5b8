//! The keys and amounts of recorded usage.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use crate::OTHER;

/// A key of a limit: a line `name=value` for each label in `by`, and then the prefix. No label has a line break.
///
/// The prefix comes last, so that the subjects with the same labels are neighbours. Before it come [`Subject::UNIT`] and
/// [`Subject::ZONE`], so that usage keeps its meaning when its limit is edited.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Subject(pub(crate) String);

impl Subject {
    /// The label for a unit other than requests. No request has a label with parentheses.
    pub const UNIT: &str = "(unit)";

    /// The label for a time zone other than UTC.
    pub const ZONE: &str = "(zone)";

    /// Joins labels and a prefix. With an empty prefix, it is the start of every subject that begins with these labels.
    pub fn new<'a>(labels: impl IntoIterator<Item = (&'a str, impl AsRef<str>)>, prefix: &str) -> Self {
        let mut text = String::new();
        for (name, value) in labels {
            text.extend([name, "=", value.as_ref(), "\n"]);
        }
        Self(text + prefix)
    }

    /// The subject that stands for the keys beyond a bound.
    pub fn other() -> Self {
        Self(OTHER.to_owned())
    }

    /// Returns the names and values of the labels.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.split_once('='))
    }

    /// Returns the prefix.
    pub fn prefix(&self) -> &str {
        self.0.rsplit('\n').next().unwrap_or_default()
    }

    /// Returns the subject as one text, which [`Subject::from`] reads.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for Subject {
    fn from(text: String) -> Self {
        Self(text)
    }
}

/// One hour of a key.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct UsageKey {
    /// The limit's name.
    pub limit: String,
    /// The key.
    pub subject: Subject,
    /// The days since 1970, in the limit's time zone.
    pub day: i32,
    /// The hours since the start of that day.
    pub hour: u8,
}

/// Units of a limit. A settlement that refunds units adds a negative amount. Sums saturate.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct UsageAmount {
    /// The units of allowed requests.
    pub allowed: i64,
    /// The units of the requests that the limit denied.
    pub denied: i64,
    /// The allowed units that exceeded the quota of a shadow limit.
    pub overage: i64,
}

impl AddAssign for UsageAmount {
    fn add_assign(&mut self, other: Self) {
        *self = Self {
            allowed: self.allowed.saturating_add(other.allowed),
            denied: self.denied.saturating_add(other.denied),
            overage: self.overage.saturating_add(other.overage),
        };
    }
}
