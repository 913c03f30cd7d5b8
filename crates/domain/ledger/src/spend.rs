//! The labels and amounts of spend, and the reports over them.

use std::ops::{AddAssign, RangeInclusive};

use serde::{Deserialize, Serialize};
use tollgate_kv::Key;

/// The API's maximum for a label value.
const MAX_LABEL_BYTES: usize = 256;

/// The attribution of a call. An absent label is empty. The ledger stores the first 256 bytes of each label.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct SpendLabels {
    /// The caller's prefix.
    pub prefix: String,
    /// The `team` label.
    pub team: String,
    /// The caller's key.
    pub key: String,
    /// The `user` label.
    pub user: String,
    /// The model that served the call.
    pub model: String,
    /// The provider that served the call.
    pub provider: String,
}

impl SpendLabels {
    pub(crate) fn truncate(&mut self) {
        let Self { prefix, team, key, user, model, provider } = self;
        for label in [prefix, team, key, user, model, provider] {
            if label.len() > MAX_LABEL_BYTES {
                *label = truncated(label).to_owned();
            }
        }
    }
}

fn truncated(label: &str) -> &str {
    (0..=label.len().min(MAX_LABEL_BYTES)).rev().find_map(|end| label.get(..end)).unwrap_or_default()
}

/// The usage and cost of some calls. Sums saturate.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SpendAmount {
    /// All calls.
    pub calls: u64,
    /// Calls to a model without a price.
    pub unpriced_calls: u64,
    /// Calls whose usage the provider did not report.
    pub estimated_calls: u64,
    /// Input tokens, including cached ones.
    pub input_tokens: u64,
    /// Input tokens read from the provider's cache.
    pub cached_input_tokens: u64,
    /// Output tokens.
    pub output_tokens: u64,
    /// Cost in millionths of a dollar.
    pub cost_micros: u64,
}

impl AddAssign for SpendAmount {
    fn add_assign(&mut self, other: Self) {
        *self = Self {
            calls: self.calls.saturating_add(other.calls),
            unpriced_calls: self.unpriced_calls.saturating_add(other.unpriced_calls),
            estimated_calls: self.estimated_calls.saturating_add(other.estimated_calls),
            input_tokens: self.input_tokens.saturating_add(other.input_tokens),
            cached_input_tokens: self.cached_input_tokens.saturating_add(other.cached_input_tokens),
            output_tokens: self.output_tokens.saturating_add(other.output_tokens),
            cost_micros: self.cost_micros.saturating_add(other.cost_micros),
        };
    }
}

/// The key of a stored row.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct SpendKey {
    pub(crate) day: i32,
    pub(crate) labels: SpendLabels,
}

impl Key for SpendKey {
    fn encode(&self, bytes: &mut Vec<u8>) {
        let SpendLabels { prefix, team, key, user, model, provider } = &self.labels;
        i64::from(self.day).encode(bytes);
        for label in [prefix, team, key, user, model, provider] {
            label.encode(bytes);
        }
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let day = i64::decode(bytes)?.try_into().ok()?;
        let ((prefix, team, key), (user, model, provider)) = Key::decode(bytes)?;
        Some(Self { day, labels: SpendLabels { prefix, team, key, user, model, provider } })
    }
}

/// A column by which a report groups or filters.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum SpendDimension {
    /// [`SpendLabels::prefix`].
    Prefix,
    /// [`SpendLabels::team`].
    Team,
    /// [`SpendLabels::key`].
    Key,
    /// [`SpendLabels::user`].
    User,
    /// [`SpendLabels::model`].
    Model,
    /// [`SpendLabels::provider`].
    Provider,
    /// The UTC day. A filter gives it as the decimal number of days since 1970.
    Day,
}

/// The parameters of a report.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SpendQuery {
    /// UTC days since 1970.
    pub days: RangeInclusive<i32>,
    /// The dimensions to group by. Without any, the report has at most one row.
    pub by: Vec<SpendDimension>,
    /// A row must match one value of every filter.
    pub filters: Vec<(SpendDimension, Vec<String>)>,
}

impl SpendQuery {
    pub(crate) fn matches(&self, SpendKey { day, labels }: &SpendKey) -> bool {
        self.filters.iter().all(|(dimension, values)| {
            let label = match dimension {
                SpendDimension::Prefix => &labels.prefix,
                SpendDimension::Team => &labels.team,
                SpendDimension::Key => &labels.key,
                SpendDimension::User => &labels.user,
                SpendDimension::Model => &labels.model,
                SpendDimension::Provider => &labels.provider,
                SpendDimension::Day => return values.contains(&day.to_string()),
            };
            values.iter().any(|value| truncated(value) == label)
        })
    }

    /// Clears the dimensions that the report does not group by.
    pub(crate) fn group_of(&self, SpendKey { day, labels }: SpendKey) -> (Option<i32>, SpendLabels) {
        let select = |dimension, label| if self.by.contains(&dimension) { label } else { String::new() };
        let labels = SpendLabels {
            prefix: select(SpendDimension::Prefix, labels.prefix),
            team: select(SpendDimension::Team, labels.team),
            key: select(SpendDimension::Key, labels.key),
            user: select(SpendDimension::User, labels.user),
            model: select(SpendDimension::Model, labels.model),
            provider: select(SpendDimension::Provider, labels.provider),
        };
        (self.by.contains(&SpendDimension::Day).then_some(day), labels)
    }
}

/// A row of a report.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SpendRow {
    /// UTC days since 1970, if the report groups by day.
    pub day: Option<i32>,
    /// The labels that the report groups by. The others are empty.
    pub labels: SpendLabels,
    /// The group's total.
    pub amount: SpendAmount,
}
