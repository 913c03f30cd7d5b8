//! Provider definitions: URL, API key, models, prices and limits.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_auth::secrets::SealedSecret;
use tollgate_limiter::{Algorithm, Limit, LimitError, LimitName, Pace, Pattern, Selector, Unit};

use crate::{PriceOverride, WireForm};

/// The label that holds a call's provider ID.
pub const PROVIDER_LABEL: &str = "provider";
/// The label that holds the provider's name for a call's model.
pub const MODEL_LABEL: &str = "model";
/// The label that holds a call's route.
pub const ROUTE_LABEL: &str = "route";
/// The label that holds the caller's team.
pub const TEAM_LABEL: &str = "team";
/// The label that holds the caller's end user.
pub const USER_LABEL: &str = "user";

/// Bounds of a permit's grace period, which otherwise equals the provider's timeout. The grace period keeps a permit
/// from being reissued while a response is in flight.
const PERMIT_GRACE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// The kind of a provider, which determines its default URL, authentication and API formats.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum ProviderKind {
    /// OpenAI.
    OpenAi,
    /// Azure OpenAI, through its `v1` API.
    AzureOpenAi,
    /// Anthropic.
    Anthropic,
    /// Google Gemini, through its OpenAI-compatible API.
    Gemini,
    /// DeepSeek.
    DeepSeek,
    /// Any other server with an OpenAI-compatible API.
    #[default]
    OpenAiCompatible,
}

impl ProviderKind {
    /// The default base URL, as the provider's SDK expects it, if there is one.
    pub fn base_url(self) -> Option<&'static str> {
        match self {
            Self::OpenAi => Some("https://api.openai.com/v1"),
            Self::Anthropic => Some("https://api.anthropic.com"),
            Self::Gemini => Some("https://generativelanguage.googleapis.com/v1beta/openai"),
            Self::DeepSeek => Some("https://api.deepseek.com/v1"),
            Self::AzureOpenAi | Self::OpenAiCompatible => None,
        }
    }

    /// Returns whether the provider runs OpenAI's own API and models.
    pub fn is_openai(self) -> bool {
        matches!(self, Self::OpenAi | Self::AzureOpenAi)
    }

    /// Returns whether the provider supports this API format.
    pub fn speaks(self, form: WireForm) -> bool {
        match form {
            // Anthropic also has an OpenAI-compatible API.
            WireForm::OpenAi => true,
            WireForm::Anthropic => self == Self::Anthropic,
        }
    }
}

/// An encrypted API key. Decrypting it requires the cluster's master key.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct StoredKey {
    /// The ciphertext.
    pub sealed: SealedSecret,
    /// The unique name under which the key was encrypted.
    pub name: String,
    /// A masked form that is safe to display, such as `sk-…last4`.
    pub hint: String,
}

/// Stored prices per million tokens, in millionths of a dollar. Read them with [`Prices::to_override`].
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Prices {
    /// Price of input tokens.
    pub input: u64,
    /// Price of input tokens read from the provider's cache. Defaults to `input`.
    pub cached_input: Option<u64>,
    /// Price of output tokens.
    pub output: u64,
}

impl Prices {
    /// Stands for an omitted `input` or `output`, which the stored format cannot express.
    const OMITTED: u64 = 1;

    /// Stores the prices of an entry in `models`. Returns `None` if it has neither an input nor an output price.
    pub fn new(input: Option<u64>, cached_input: Option<u64>, output: Option<u64>) -> Option<Self> {
        let stored = |price| match price {
            None => Self::OMITTED,
            Some(Self::OMITTED) => Self::OMITTED + 1,
            Some(price) => price,
        };
        input.or(output).map(|_| Self { input: stored(input), cached_input, output: stored(output) })
    }

    /// The prices that the entry sets.
    pub fn to_override(self) -> PriceOverride {
        // An entry omits at most one of the two.
        let is_set = |price: &u64| *price != Self::OMITTED || self.input == self.output;
        let [input, output] = [self.input, self.output].map(|price| Some(price).filter(is_set));
        PriceOverride { input, output, cached_input: self.cached_input, ..PriceOverride::default() }
    }
}

/// A model of a provider.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Model {
    /// The model name sent to the provider.
    pub name: String,
    /// Maximum input plus output tokens per call.
    pub context_window: Option<u64>,
    /// Token prices, if known.
    pub prices: Option<Prices>,
}

/// A provider's rate and concurrency limits, enforced across the cluster.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProviderLimits {
    /// Requests per minute.
    pub rpm: Option<u64>,
    /// Input plus output tokens per minute.
    pub tpm: Option<u64>,
    /// Input tokens per minute.
    pub itpm: Option<u64>,
    /// Output tokens per minute.
    pub otpm: Option<u64>,
    /// Maximum concurrent calls.
    pub concurrency: Option<u64>,
    /// Maximum requests per window, and the window's length in seconds.
    pub per_window: Option<(u64, u64)>,
}

/// An HTTP proxy through which a provider is called.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct OutboundProxy {
    /// The scheme, host and port, without credentials.
    pub url: String,
    /// The encrypted `user:password`, percent-encoded as in a URL.
    pub credentials: Option<StoredKey>,
}

/// An upstream LLM API.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Provider {
    /// The kind of provider.
    pub kind: ProviderKind,
    /// The base URL, as the provider's SDK expects it, without a trailing slash.
    pub base_url: String,
    /// The encrypted API key, if the provider requires one.
    pub api_key: Option<StoredKey>,
    /// Models by client-facing name. If empty, any model name is forwarded unchanged.
    pub models: BTreeMap<String, Model>,
    /// The configured rate and concurrency limits.
    pub limits: ProviderLimits,
    /// Capacities that the provider reported, by limit name. Holds only those below the configured value.
    pub told_limits: BTreeMap<String, u64>,
    /// Timeout of a complete call.
    pub timeout: Duration,
    /// Extra headers sent with every request. It has secret ones only where they cannot be encrypted yet.
    pub headers: BTreeMap<String, String>,
    /// Free-form user data, as JSON.
    pub config: String,
    /// Whether the provider must be selected explicitly, by its ID or through a route.
    pub is_private: bool,
    /// Overrides of the built-in prices, by model name or `*` pattern.
    pub prices: BTreeMap<String, PriceOverride>,
    /// Whether the provider serves models that `models` omits. With `None`, it does so as a last resort if `models` only
    /// sets prices.
    pub other_models: Option<bool>,
    /// The proxy for all requests, or `None` to connect directly.
    pub proxy: Option<OutboundProxy>,
    /// Whether to add `stream_options` to streamed calls. With `None`, it is added until the provider rejects it.
    pub stream_usage: Option<bool>,
    /// Maximum silence in a stream. With `None`, the node's configuration applies.
    pub idle_timeout: Option<Duration>,
    /// The encrypted values of further headers.
    pub sealed_headers: BTreeMap<String, StoredKey>,
}

impl Provider {
    /// Looks up a model by its client-facing name.
    pub fn model(&self, name: &str) -> Option<Model> {
        let is_only_priced = |(name, model): (&String, &Model)| *name == model.name && model.prices.is_some();
        self.models.get(name).cloned().or_else(|| {
            let serves_others = self.other_models.unwrap_or_else(|| self.models.iter().all(is_only_priced));
            serves_others.then(|| Model { name: name.to_owned(), ..Model::default() })
        })
    }

    /// Returns whether the provider serves a model other than as a last resort.
    pub(crate) fn offers(&self, name: &str) -> bool {
        self.other_models.unwrap_or(self.models.is_empty()) || self.models.contains_key(name)
    }

    /// Identifies the servers that can read the API key and the headers: the origin of the base URL and, without TLS, the proxy. A
    /// stored key is valid for one audience only.
    pub fn key_audience(&self) -> String {
        let proxy = self.proxy.as_ref().filter(|_| !self.uses_tls()).map(|proxy| proxy.url.as_str());
        self.base_url.split('/').take(3).chain(proxy).collect::<Vec<_>>().join("/")
    }

    /// Returns whether requests are encrypted all the way to the provider.
    pub fn uses_tls(&self) -> bool {
        self.base_url.starts_with("https://")
    }

    /// The encrypted credentials for the proxy, if it has any.
    pub fn proxy_credentials(&self) -> Option<&StoredKey> {
        self.proxy.as_ref()?.credentials.as_ref()
    }

    /// Builds the Tollgate limits that enforce this provider's limits. All prefixes share them.
    ///
    /// # Errors
    /// Fails if a value is invalid for a limit.
    pub fn limits(&self, id: &str) -> Result<Vec<Limit>, LimitError> {
        const MINUTE: u64 = 60;
        let ProviderLimits { rpm, tpm, itpm, otpm, concurrency, per_window } = self.limits;
        let rates = [
            ("rpm", Unit::REQUESTS, rpm.map(|rate| (rate, MINUTE))),
            ("tpm", "tokens", tpm.map(|rate| (rate, MINUTE))),
            ("itpm", "input_tokens", itpm.map(|rate| (rate, MINUTE))),
            ("otpm", "output_tokens", otpm.map(|rate| (rate, MINUTE))),
            ("window", Unit::REQUESTS, per_window),
        ];
        let limit = |what: &str, unit: &str, algorithm| {
            let selector = Selector { label: PROVIDER_LABEL.to_owned(), any_of: vec![Pattern::new(id)].into() };
            Ok(Limit {
                selectors: vec![selector],
                unit: Unit::new(unit)?,
                spans_prefixes: true,
                ..Limit::new(LimitName::of_provider(id, what)?, algorithm)
            })
        };

        let mut limits = Vec::new();
        for (what, unit, rate) in rates {
            let Some((rate, seconds)) = rate else { continue };
            let rate = self.told_limits.get(what).map_or(rate, |told| rate.min(*told));
            let per_ns = i64::try_from(seconds.saturating_mul(1_000_000_000)).unwrap_or(i64::MAX);
            limits.push(limit(what, unit, Algorithm::TokenBucket(Pace::new(rate, per_ns, rate)?))?);
        }
        if let Some(permits) = concurrency {
            let lifetime = self.timeout + self.timeout.clamp(PERMIT_GRACE.0, PERMIT_GRACE.1);
            let ttl_ns = i64::try_from(lifetime.as_nanos()).unwrap_or(i64::MAX);
            limits.push(limit("concurrency", Unit::REQUESTS, Algorithm::Concurrency { permits, ttl_ns })?);
        }
        Ok(limits)
    }
}

impl Provider {
    /// Returns whether the capacities that `other` reported also hold for this provider.
    pub fn has_same_capacity(&self, other: &Self) -> bool {
        (&self.base_url, &self.api_key, &self.headers) == (&other.base_url, &other.api_key, &other.headers)
            && self.sealed_headers == other.sealed_headers
            && (self.limits, self.other_models) == (other.limits, other.other_models)
            && self.models.values().map(|model| &model.name).eq(other.models.values().map(|model| &model.name))
    }

    /// Applies a capacity that the provider reported, up to the configured one. Returns `None` if nothing changes.
    /// Providers report limits per model, so this applies only to a provider with exactly one model. The
    /// caller must ignore reports about a model that was served as a last resort.
    #[must_use]
    pub fn with_told_limit(&self, limit: &str, told: u64) -> Option<Self> {
        let ProviderLimits { rpm, tpm, itpm, otpm, .. } = self.limits;
        let configured = [("rpm", rpm), ("tpm", tpm), ("itpm", itpm), ("otpm", otpm)];
        let configured = configured.into_iter().find(|(name, _)| *name == limit)?.1?;
        let smaller = (1..configured).contains(&told).then_some(told);
        let has_one_model = self.models.len() == 1 && self.other_models != Some(true);
        if !has_one_model || told == 0 || self.told_limits.get(limit).copied() == smaller {
            return None;
        }
        let others =
            self.told_limits.iter().filter(|(name, _)| *name != limit).map(|(name, told)| (name.clone(), *told));
        let told_limits = others.chain(smaller.map(|told| (limit.to_owned(), told))).collect();
        Some(Self { told_limits, ..self.clone() })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn provider(models: &[&str]) -> Provider {
        let model = |name: &&str| ((*name).to_owned(), Model { name: format!("own-{name}"), ..Model::default() });
        Provider {
            kind: ProviderKind::OpenAi,
            base_url: "https://provider.example/v1".to_owned(),
            models: models.iter().map(model).collect(),
            timeout: Duration::from_secs(600),
            ..Provider::default()
        }
    }

    #[test]
    fn the_limits_of_a_provider_are_limits_of_the_cluster() {
        let limits = ProviderLimits { rpm: Some(500), tpm: Some(90_000), concurrency: Some(8), ..Default::default() };
        let provider = Provider { limits: ProviderLimits { per_window: Some((7, 10)), ..limits }, ..provider(&[]) };
        let made = provider.limits("openai").expect("they can be");
        let told: Vec<_> = made
            .iter()
            .map(|limit| (limit.name.as_str(), limit.unit.as_str(), limit.algorithm.capacity(), limit.spans_prefixes))
            .collect();
        assert_eq!(
            told,
            [
                ("provider/openai/rpm", "requests", 500, true),
                ("provider/openai/tpm", "tokens", 90_000, true),
                ("provider/openai/window", "requests", 7, true),
                ("provider/openai/concurrency", "requests", 8, true),
            ]
        );
        let none = Provider { limits: ProviderLimits { rpm: Some(0), ..Default::default() }, ..provider };
        assert!(none.limits("openai").is_err());
    }

    #[test]
    fn a_smaller_limit_that_the_provider_tells_holds_until_it_tells_another() {
        let limits = ProviderLimits { rpm: Some(500), tpm: Some(90_000), ..Default::default() };
        let mut provider = Provider { limits, ..provider(&["m"]) };
        for (claim, limit, told, expected) in [
            ("a smaller one", "tpm", 30_000, Some(30_000)),
            ("the same again", "tpm", 30_000, None),
            ("another", "tpm", 40_000, Some(40_000)),
            ("none at all", "tpm", 0, None),
            ("one that is not configured", "itpm", 5, None),
            ("more than is configured", "tpm", 100_000, Some(90_000)),
            ("that again", "tpm", 200_000, None),
        ] {
            let after = provider.with_told_limit(limit, told);
            let sizes = |provider: &Provider| provider.limits("p").expect("they can be")[1].algorithm.capacity();
            assert_eq!(after.as_ref().map(sizes), expected, "{claim}");
            provider = after.unwrap_or(provider);
        }
        let several = Provider { limits, ..tests::provider(&["m", "n"]) };
        assert_eq!(several.with_told_limit("tpm", 30_000), None);
        let open = Provider { limits, other_models: Some(true), ..tests::provider(&["m"]) };
        assert_eq!(open.with_told_limit("tpm", 30_000), None);
    }
}
