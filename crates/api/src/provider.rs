//! Providers of AI models, and routes to them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use crate::{Secret, integer};

/// Kind of a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ProviderKind {
    /// OpenAI.
    #[serde(rename = "openai")]
    OpenAi,
    /// OpenAI's models on Azure; needs `base_url`, such as `https://NAME.openai.azure.com/openai/v1`.
    #[serde(rename = "azure_openai")]
    AzureOpenAi,
    /// Anthropic.
    Anthropic,
    /// Google Gemini.
    Gemini,
    /// DeepSeek.
    #[serde(rename = "deepseek")]
    DeepSeek,
    /// Any other server that speaks OpenAI's form; needs `base_url`.
    #[serde(rename = "openai_compatible")]
    OpenAiCompatible,
}

/// A model of a provider.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a model: an object with `name`")]
pub struct ModelDocument {
    /// The provider's own name for it.
    pub name: String,
    /// Tokens that a call may have, input and output together.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub context_window: Option<u64>,
    /// Dollars for a million tokens of input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub input_price: Option<f64>,
    /// Dollars for a million tokens of input that the provider had in its cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub cached_input_price: Option<f64>,
    /// Dollars for a million tokens of output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub output_price: Option<f64>,
}

/// Limits that a provider sets. Each holds for the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "limits, such as {\"rpm\": 500, \"tpm\": 90000}")]
pub struct ProviderLimitsDocument {
    /// Requests a minute.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub rpm: Option<u64>,
    /// Tokens a minute, input and output together.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub tpm: Option<u64>,
    /// Tokens of the input a minute.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub itpm: Option<u64>,
    /// Tokens of the output a minute.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub otpm: Option<u64>,
    /// Calls at once.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub concurrency: Option<u64>,
    /// Requests in each `time_window`.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub limit: Option<u64>,
    /// Seconds; goes with `limit`.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub time_window: Option<u64>,
}

/// A provider, as it is added: the body of `POST /v1/providers`. `PATCH /v1/providers/{id}` takes the fields that change (RFC 7396).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a provider: an object with `kind`")]
pub struct ProviderDocument {
    /// Names it in routes and limits: 1 to 32 of `A-Z a-z 0-9 _ . -`. Default: its kind.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "openapi", schema(pattern = "^[A-Za-z0-9_-][A-Za-z0-9_.-]{0,31}$"))]
    pub id: String,
    /// Its kind.
    pub kind: ProviderKind,
    /// Its address, as its own client takes it. Default: that of its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uri"))]
    pub base_url: Option<String>,
    /// Its key; written only, and stored encrypted.
    #[serde(default, serialize_with = "exposed", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, value_type = Option<String>, write_only))]
    pub api_key: Option<Secret>,
    /// Its models, by the names that clients use. Default: all that it has, by its own names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub models: BTreeMap<String, ModelDocument>,
    /// Its limits.
    #[serde(default)]
    pub limits: ProviderLimitsDocument,
    /// Longest time for a whole call in milliseconds, 1,000 to 3,600,000 (an hour). Default: 600,000 (ten minutes).
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1_000, maximum = 3_600_000, format = "uint64"))]
    pub timeout_ms: Option<u64>,
    /// Headers that it is sent beside those that every call has. No keys: they would be stored as they are.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Only calls that name it reach it, as `ID/MODEL`, and queues that do; others find no model of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub private: bool,
    /// Notes of its owner, of any shape.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, value_type = Option<Object>))]
    pub config: Option<Value>,
}

/// A key on its way to a node, which is the only place where it is written out.
fn exposed<S: Serializer>(key: &Option<Secret>, serializer: S) -> Result<S::Ok, S::Error> {
    key.as_ref().map(Secret::expose).serialize(serializer)
}

/// Readiness of a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ProviderStatus {
    /// It can be called.
    Ready,
    /// Its key cannot be read with the master key of this node: give the node the right one, or the provider its key anew.
    NeedsReconfiguration,
}

/// A provider, as it is shown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProviderAnswer {
    /// Names it in routes and limits.
    pub id: String,
    /// Its kind.
    pub kind: ProviderKind,
    /// Its address.
    pub base_url: String,
    /// Beginning and end of its key; `null` if it has none.
    pub api_key: Option<String>,
    /// Readiness at this node.
    pub status: ProviderStatus,
    /// Its models, by the names that clients use; none for all that it has, by its own names.
    pub models: BTreeMap<String, ModelDocument>,
    /// Its limits.
    pub limits: ProviderLimitsDocument,
    /// Longest time for a whole call in milliseconds.
    pub timeout_ms: u64,
    /// Headers that it is sent.
    pub headers: BTreeMap<String, String>,
    /// Only calls that name it reach it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub private: bool,
    /// Notes of its owner.
    pub config: Option<Value>,
}

/// Answer to `GET /v1/providers`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProviderList {
    /// All providers, in the order of their ids.
    pub providers: Vec<ProviderAnswer>,
}

/// Order in which a route's providers are tried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RouteStrategy {
    /// By `priority`, then by chance as `weight` says.
    #[default]
    Priority,
    /// By chance as `weight` says.
    Weighted,
    /// The one with the fewest calls under way at this node first.
    LeastLoaded,
    /// The cheapest first.
    LowestCost,
}

/// Reaction to a limit that has no units left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RouteOnLimit {
    /// The call waits for its turn.
    #[default]
    Wait,
    /// The next provider is asked.
    Fallback,
    /// The call is denied.
    Fail,
}

/// Random part of the pauses between attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RouteJitter {
    /// From nothing to a bound that doubles.
    #[default]
    Full,
    /// From the least to three times the last pause.
    Decorrelated,
}

/// A provider of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a provider of a route: an object with `id`")]
pub struct RouteProviderDocument {
    /// Its id.
    pub id: String,
    /// The lowest is tried first.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(default = 0))]
    pub priority: u32,
    /// Its share among those of the same priority.
    #[serde(default = "one")]
    #[cfg_attr(feature = "openapi", schema(default = 1))]
    pub weight: u32,
}

fn one() -> u32 {
    1
}

/// A route: the body of `PUT /v1/routes/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a route: an object with `providers`")]
pub struct RouteDocument {
    /// Its name. A PUT may leave it to the path.
    #[serde(default)]
    pub name: String,
    /// Its providers.
    #[cfg_attr(feature = "openapi", schema(min_items = 1, max_items = 32))]
    pub providers: Vec<RouteProviderDocument>,
    /// Names of the models that it serves. Default: all of its providers'.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<String>,
    /// Order in which the providers are tried.
    #[serde(default)]
    pub strategy: RouteStrategy,
    /// Reaction to a limit that has no units left.
    #[serde(default)]
    pub on_limit: RouteOnLimit,
    /// The most attempts for a call, 1 to 10. Default: 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 10))]
    pub attempts: Option<u32>,
    /// Longest time for a call with all its attempts and waits, in milliseconds, 100 to 3,600,000. Default: the `timeout_ms` of all its
    /// providers together.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 100, maximum = 3_600_000, format = "uint64"))]
    pub deadline_ms: Option<u64>,
    /// Random part of the pauses between attempts.
    #[serde(default)]
    pub jitter: RouteJitter,
    /// `false`: no answers of before are given, and none are kept. Default: as `llm.cache` of the node's configuration says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub cache: Option<bool>,
    /// `false`: identical calls at the same time are made each for itself. Default: as `llm.deduplication` of the node's configuration says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub deduplication: Option<bool>,
    /// The model for calls that do not fit into the context window of the one that they ask for. Default: they are answered with the provider's
    /// error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub larger_model: Option<String>,
    /// Make a call a second time, at the next provider if there is one, when it takes longer than 95 of 100 do. The first answer counts. Only calls
    /// whose answers may be kept, while the cluster is in normal mode, and one of twenty at most: both are paid for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hedge: bool,
}

/// Answer to `GET /v1/routes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RouteList {
    /// All routes, in the order of their names.
    pub routes: Vec<RouteDocument>,
}

/// Answer to `POST /v1/secrets/rotate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RotationAnswer {
    /// Number of keys that were encrypted by another master key before.
    pub rotated: usize,
}
