//! Wire types for reports of LLM spend.

use serde::{Deserialize, Serialize};

/// The query of `GET /v1/spend`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpendRequest {
    /// Dimensions to group by: `team`, `key`, `user`, `model`, `provider`, `prefix` or `day`. Defaults to `team`.
    pub by: Vec<String>,
    /// The first UTC day, such as `2026-03-01`, `7d` or `today`. Defaults to the start of the month of `until`.
    pub since: Option<String>,
    /// The last UTC day, inclusive. Defaults to today.
    pub until: Option<String>,
    /// Dimensions other than `day`, each with the value that a call must have.
    pub filters: Vec<(String, String)>,
}

/// The response to `GET /v1/spend`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SpendAnswer {
    /// The first UTC day of the report, such as `2026-03-01`.
    pub since: String,
    /// The last UTC day of the report, inclusive.
    pub until: String,
    /// The dimensions that the rows are grouped by.
    pub by: Vec<String>,
    /// The groups, ordered by day and then by descending cost.
    pub rows: Vec<SpendGroup>,
    /// The sum of all rows.
    pub total: SpendGroup,
}

/// The spend of a group of calls. It has the dimensions in `by`, which are empty for calls without that label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SpendGroup {
    /// The label `team`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub team: Option<String>,
    /// Name of the key or API token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub key: Option<String>,
    /// The label `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub user: Option<String>,
    /// The provider's name for the model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub model: Option<String>,
    /// ID of the provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub provider: Option<String>,
    /// The prefix of the calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub prefix: Option<String>,
    /// The UTC day on which the calls started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub day: Option<String>,
    /// Calls that were charged. Cached responses and rejected calls do not count.
    pub calls: u64,
    /// Calls without a known price. The cost omits them.
    pub unpriced_calls: u64,
    /// Calls that were charged an estimate or their worst case instead of the provider's reported usage.
    pub estimated_calls: u64,
    /// Input tokens, including cached ones.
    pub input_tokens: u64,
    /// Input tokens that the provider read from its cache.
    pub cached_input_tokens: u64,
    /// Output tokens.
    pub output_tokens: u64,
    /// The cost in millionths of a dollar.
    pub cost_micros: u64,
    /// The cost in dollars, as an exact decimal.
    pub cost_usd: String,
}

impl SpendGroup {
    /// Returns the value of a dimension, or `None` if the report is not grouped by it.
    pub fn dimension(&self, name: &str) -> Option<&str> {
        match name {
            "team" => self.team.as_deref(),
            "key" => self.key.as_deref(),
            "user" => self.user.as_deref(),
            "model" => self.model.as_deref(),
            "provider" => self.provider.as_deref(),
            "prefix" => self.prefix.as_deref(),
            "day" => self.day.as_deref(),
            _ => None,
        }
    }
}
