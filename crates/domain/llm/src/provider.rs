//! Provider definitions: URL, API key, models, prices and limits.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_auth::secrets::SealedSecret;

use crate::{PriceOverride, ProviderLimits, WireForm};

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
    /// Capacities that the provider reported, by limit name, such as `tpm` or `rpm-10s`. Holds only those below the
    /// configured value.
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
    /// The built-in model whose prices, rules and token limits apply, by the same keys as `prices`.
    pub like: BTreeMap<String, String>,
}

impl Provider {
    /// Looks up a model by its client-facing name.
    pub fn model(&self, name: &str) -> Option<Model> {
        let other = || self.serves_others().then(|| Model { name: name.to_owned(), ..Model::default() });
        self.models.get(name).cloned().or_else(other)
    }

    /// Returns whether all calls go to the same model. Providers report their limits for each model.
    pub fn has_one_model(&self) -> bool {
        self.models.len() == 1 && !self.serves_others()
    }

    fn serves_others(&self) -> bool {
        let is_only_priced = |(name, model): (&String, &Model)| *name == model.name && model.prices.is_some();
        self.other_models.unwrap_or_else(|| self.models.iter().all(is_only_priced))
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
}
