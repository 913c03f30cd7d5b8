//! Wire types for the recorded usage of a limit.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The query of `GET /v1/usage/{limit}`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageRequest {
    /// Name of a limit with `record`.
    pub limit: String,
    /// `month`, `day` or `hour`. If `None`, each key has one row.
    pub by: Option<String>,
    /// The first day, such as `2026-03-01`, `2026-03` or `7d`. Defaults to the start of the month of `until`.
    pub since: Option<String>,
    /// The last day, inclusive. Defaults to today.
    pub until: Option<String>,
    /// The prefix that a key must have.
    pub prefix: Option<String>,
    /// The values that a key must have for some of the limit's `by` labels.
    pub labels: BTreeMap<String, String>,
    /// The [`UsageAnswer::next`] of the previous page.
    pub after: Option<String>,
}

impl UsageRequest {
    /// In a query, this marks a label, whose name may otherwise be that of a parameter.
    pub const LABEL_ESCAPE: &str = "label.";
}

/// The response to `GET /v1/usage/{limit}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UsageAnswer {
    /// Name of the limit.
    pub name: String,
    /// The first day of the report, such as `2026-03-01`.
    pub since: String,
    /// The last day of the report, inclusive.
    pub until: String,
    /// The time zone of the days: that of the limit's `calendar`, or else `UTC`.
    pub time_zone: String,
    /// The labels that identify a key.
    pub labels: Vec<String>,
    /// The usage, ordered by key and then by time. Periods without usage are omitted.
    pub rows: Vec<UsageRow>,
    /// Pass it as `after` to read the next page. Omitted on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub next: Option<String>,
}

/// The usage of one key in one period, in the limit's unit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UsageRow {
    /// The key's value for each label. It is empty for requests without the label, and a hash for a secret.
    /// Usage from before an edit has the labels of that time, and `(unit)` or `(zone)` if these were others.
    pub labels: BTreeMap<String, String>,
    /// The key's prefix. `(other)` stands for the keys beyond the ledger's bound.
    pub prefix: String,
    /// The month (`2026-03`), day (`2026-03-01`) or hour (`2026-03-01T14:00:00+00:00`), if the report has `by`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub period: Option<String>,
    /// The units of allowed requests. A settlement replaces its reservation's estimate.
    pub allowed: u64,
    /// The units of the requests that this limit denied.
    pub denied: u64,
    /// The allowed units that exceeded the quota of a shadow limit.
    pub overage: u64,
}

impl UsageRow {
    /// Returns the prefix, followed by the labels that are not among `columns`, as in `app (org=7)`.
    pub fn prefix_cell(&self, columns: &[String]) -> String {
        let others = self.labels.iter().filter(|(name, _)| !columns.contains(name));
        let others = others.map(|(name, value)| format!(" ({}={value})", name.trim_matches(['(', ')'])));
        self.prefix.clone() + &others.collect::<String>()
    }
}
