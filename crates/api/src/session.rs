//! Wire types for browser sessions, which the web console uses instead of an `Authorization` header.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Secret, TokenScope};

/// The body of `POST /v1/session`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct SessionRequest {
    /// An API token or an LLM key.
    #[cfg_attr(feature = "openapi", schema(value_type = String, write_only))]
    pub token: Secret,
}

/// The caller's identity and permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SessionAnswer {
    /// Whether the caller has a valid token or session.
    pub signed_in: bool,
    /// The token's name, or `null` without a token.
    pub name: Option<String>,
    /// The token's public ID, or `null` without a token.
    pub token_id: Option<String>,
    /// The scopes that the caller can use, including those that `admin` implies.
    pub scopes: BTreeSet<TokenScope>,
    /// The token's first prefix, or `app`.
    pub prefix: String,
    /// The prefixes that the caller may use. Empty if it may use any.
    pub prefixes: Vec<String>,
    /// Labels applied to each of the caller's requests.
    pub labels: BTreeMap<String, String>,
    /// Whether the caller is restricted to certain prefixes or labels.
    pub bound: bool,
    /// ID of the responding node.
    pub node: u64,
    /// Version of the responding node.
    pub version: String,
}
