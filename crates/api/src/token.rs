//! Tokens by which clients are known.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::sizes::{validate_labels, validate_prefix};
use crate::{DEFAULT_PREFIX, FieldError, integer};

/// Longest name of a token, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// The most prefixes that a token is bound to.
const MAX_PREFIXES: usize = 64;

/// Stands for all prefixes.
const ANY_PREFIX: &str = "*";

/// A part of the API that a token opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum TokenScope {
    /// Asking for units, settling them, and reporting calls.
    Acquire,
    /// Reading limits, buckets, statistics, metrics and alerts.
    Read,
    /// Everything, changes among it.
    Admin,
    /// Queues of jobs.
    Jobs,
    /// Calls to AI providers.
    Llm,
}

/// The body of `POST /v1/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct TokenRequest {
    /// Names its purpose or its owner, for people: 1 to 128 bytes.
    #[cfg_attr(feature = "openapi", schema(example = "ci", min_length = 1, max_length = 128))]
    pub name: String,
    /// Parts of the API that it opens, one at least.
    #[cfg_attr(feature = "openapi", schema(min_items = 1))]
    pub scopes: BTreeSet<TokenScope>,
    /// Prefixes of the requests that it may make; `*` for any. Default: `app` for a token with labels, otherwise any.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 64))]
    pub prefixes: BTreeSet<String>,
    /// Labels that its requests have, whatever they say themselves.
    #[serde(default, deserialize_with = "crate::labels::owned", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Lifetime in milliseconds, 1 at least; without it, the token is good until it is revoked.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1))]
    pub ttl_ms: Option<u64>,
}

impl TokenRequest {
    /// The prefixes that the token is bound to; empty for any.
    ///
    /// Every prefix has its own buckets, so a token with labels could evade its limits by inventing prefixes.
    pub fn bound_prefixes(&self) -> Vec<String> {
        if self.prefixes.is_empty() && !self.labels.is_empty() {
            return vec![DEFAULT_PREFIX.to_owned()];
        }
        self.prefixes.iter().filter(|prefix| *prefix != ANY_PREFIX).cloned().collect()
    }

    /// Checks sizes and characters, and that a token for changes is not bound.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        if !(1..=MAX_NAME_BYTES).contains(&self.name.len()) || self.name.chars().any(char::is_control) {
            return Err(FieldError::new(
                "name",
                format!("must have 1 to {MAX_NAME_BYTES} bytes, none of them a control character"),
            ));
        }
        if self.scopes.is_empty() {
            return Err(FieldError::new("scopes", "must name what the token opens, such as `acquire`"));
        }
        if self.prefixes.len() > MAX_PREFIXES {
            return Err(FieldError::new("prefixes", format!("must be at most {MAX_PREFIXES}")));
        }
        if self.prefixes.len() > 1 && self.prefixes.contains(ANY_PREFIX) {
            return Err(FieldError::new("prefixes", "must not list other prefixes beside `*`"));
        }
        let prefixes = self.bound_prefixes();
        prefixes.iter().try_for_each(|prefix| validate_prefix(prefix))?;
        validate_labels(&self.labels)?;
        let is_bound = !prefixes.is_empty() || !self.labels.is_empty();
        if is_bound && self.scopes.contains(&TokenScope::Admin) {
            return Err(FieldError::new("scopes", "holds `admin`, and changes concern all prefixes and labels"));
        }
        match self.ttl_ms {
            Some(0) => Err(FieldError::new("ttl_ms", "must be at least 1")),
            _ => Ok(()),
        }
    }
}

/// A token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenAnswer {
    /// The part of the token that is no secret; `DELETE /v1/tokens/{id}` takes it.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Parts of the API that it opens.
    pub scopes: BTreeSet<TokenScope>,
    /// Prefixes of the requests that it may make; none for all.
    pub prefixes: BTreeSet<String>,
    /// Labels that its requests have.
    pub labels: BTreeMap<String, String>,
    /// Unix milliseconds.
    pub created_ms: i64,
    /// End of the token, in Unix milliseconds; `null` for never.
    pub expires_ms: Option<i64>,
    /// Latest use, in Unix milliseconds, to the hour; `null` for never.
    pub last_used_ms: Option<i64>,
    /// The token itself, once: where it has just been made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub token: Option<String>,
}

/// Answer to `GET /v1/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenList {
    /// All tokens, in the order of their ids; expired ones, too.
    pub tokens: Vec<TokenAnswer>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_makes_no_sense_names_the_field() {
        for (body, expected) in [
            (r#"{"name":"ci","scopes":["acquire"],"prefixes":["app"],"labels":{"tier":"pro"},"ttl_ms":1}"#, None),
            (r#"{"name":"root","scopes":["admin"]}"#, None),
            (r#"{"name":"","scopes":["acquire"]}"#, Some("name")),
            (r#"{"name":"a\nb","scopes":["acquire"]}"#, Some("name")),
            (r#"{"name":"ci","scopes":[]}"#, Some("scopes")),
            (r#"{"name":"ci","scopes":["admin"],"prefixes":["app"]}"#, Some("scopes")),
            (r#"{"name":"ci","scopes":["read"],"prefixes":["a b"]}"#, Some("prefix")),
            (r#"{"name":"ci","scopes":["read"],"ttl_ms":0}"#, Some("ttl_ms")),
        ] {
            let request: TokenRequest = serde_json::from_str(body).expect("it is a request");
            assert_eq!(request.validate().err().map(|error| error.field).as_deref(), expected, "{body}");
        }
    }
}
