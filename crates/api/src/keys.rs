//! Wire types for LLM keys: API tokens with a team, budgets and rate limits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::integer;

/// The body of `POST /v1/keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct KeyRequest {
    /// The team that owns the key: 1 to 40 characters from `A-Z a-z 0-9 _ . -`, starting with a letter or digit.
    pub team: String,
    /// A unique name of up to 48 such characters. Defaults to the team's name, with a number if that is taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub name: Option<String>,
    /// Budgets of this key alone, such as `$500/month`. At most one each for `day`, `week` and `month`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub budgets: Vec<String>,
    /// Budgets that all keys of the team share.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub team_budgets: Vec<String>,
    /// Budgets for each `user` of this key. Calls without a user count as one user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_budgets: Vec<String>,
    /// Tokens per minute, at least 1.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub tpm: Option<u64>,
    /// Requests per minute, at least 1.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub rpm: Option<u64>,
    /// The models that the key may call, as names or `*` patterns. If omitted, it may call all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub models: Option<Vec<String>>,
    /// Whether the key may also submit batch jobs. Default: `false`.
    #[serde(default)]
    pub jobs: bool,
    /// Lifetime in milliseconds, at least 1. If omitted, the key is valid until revoked.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub ttl_ms: Option<u64>,
}

/// The body of `PATCH /v1/keys/{name}`. Limits that it does not mention stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct KeyChange {
    /// Budgets of this key alone, such as `$500/month`. At most one each for `day`, `week` and `month`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub budgets: Vec<String>,
    /// Budgets that all keys of the team share.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub team_budgets: Vec<String>,
    /// Budgets for each `user` of this key. Calls without a user count as one user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_budgets: Vec<String>,
    /// Tokens per minute, at least 1.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub tpm: Option<u64>,
    /// Requests per minute, at least 1.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub rpm: Option<u64>,
    /// Limits to remove: `tpm`, `rpm`, or a budget such as `month`, `user-day` or `team-week`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<String>,
}

/// The body of `POST /v1/keys/{name}/rotate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct KeyRotation {
    /// The models that the new secret may call. If omitted, they stay the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub models: Option<Vec<String>>,
    /// Lifetime of the new secret in milliseconds. If omitted, the expiry time stays the same.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub ttl_ms: Option<u64>,
}

/// An LLM key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyAnswer {
    /// Name of the key, which is the label `token` of its calls.
    pub name: String,
    /// ID of the key's API token.
    pub id: String,
    /// The team that owns the key.
    pub team: String,
    /// Patterns of the models that the key may call.
    pub models: Vec<String>,
    /// Whether the key may submit batch jobs.
    pub jobs: bool,
    /// Creation time of the secret, in Unix milliseconds.
    pub created_ms: i64,
    /// Expiry time in Unix milliseconds, or `null` if the key never expires.
    pub expires_ms: Option<i64>,
    /// Time of last use in Unix milliseconds, accurate to one hour, or `null` if the key was never used.
    pub last_used_ms: Option<i64>,
    /// The key's limits. Only responses to `GET` include their usage.
    pub limits: Vec<KeyLimit>,
    /// Likely mistakes in the setup. The wording may change between releases.
    pub warnings: Vec<String>,
    /// The secret. It is returned only when the key is created or rotated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub token: Option<String>,
}

/// The response to `GET /v1/keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyList {
    /// All keys, including expired ones, ordered by name.
    pub keys: Vec<KeyAnswer>,
}

/// The response to `DELETE /v1/keys/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyRevocation {
    /// The IDs of the key's batches that were cancelled. An admin can resume them.
    #[serde(default)]
    pub cancelled_batches: Vec<String>,
    /// The limits that remain in case one of the key's batches runs again. Repeat the request to delete them.
    pub kept_limits: Vec<String>,
}

/// The response to `GET /v1/budget`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BudgetAnswer {
    /// Name of the caller's key or API token.
    pub key: String,
    /// The caller's team, or `null` if it has none.
    pub team: Option<String>,
    /// Patterns of the models that the caller may call.
    pub models: Vec<String>,
    /// The limits on the caller's LLM calls, except those of providers. Money limits come first.
    pub limits: Vec<KeyLimit>,
}

/// A limit on a key's calls, and its usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyLimit {
    /// Name of the limit.
    pub name: String,
    /// Whose calls count together: `key`, `team`, or `shared` for any other group.
    pub scope: String,
    /// Further labels with a bucket for each value, such as `user`. Usage is `null` unless the request names a value.
    pub by: Vec<String>,
    /// Patterns that restrict the limit to some calls, by label, such as `model`.
    pub only: BTreeMap<String, Vec<String>>,
    /// The unit of `limit`, `spent` and `remaining`, such as `tokens`, or `cost_micros` for millionths of a dollar.
    pub unit: String,
    /// The period of the limit's rate, such as `1mo` or `1m`, or `null` for a concurrency limit.
    pub per: Option<String>,
    /// The capacity, in units.
    pub limit: u64,
    /// Units that a token bucket regains in each `per`. Its `limit` is its burst. Omitted for other limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub refill: Option<u64>,
    /// Units used.
    pub spent: Option<u64>,
    /// Units of a budget that calls in flight and provider batches have reserved. Most of them are usually refunded.
    #[serde(default)]
    pub reserved: Option<u64>,
    /// Units available.
    pub remaining: Option<u64>,
    /// For a money limit, `limit` in dollars as an exact decimal.
    pub limit_usd: Option<String>,
    /// For a money limit, `spent` in dollars.
    pub spent_usd: Option<String>,
    /// For a money limit, `reserved` in dollars.
    #[serde(default)]
    pub reserved_usd: Option<String>,
    /// For a money limit, `remaining` in dollars.
    pub remaining_usd: Option<String>,
    /// When the full capacity is available again (RFC 3339). It can be `null` while nothing is spent.
    pub resets_at: Option<String>,
}
