//! The stored encoding of a provider. Without the settings of extension 3, it matches release `29a42c8` byte for byte.
//!
//! Field names matter too: the fingerprint of a configured provider is a hash of its JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Model, OutboundProxy, Provider, ProviderKind, ProviderLimits, StoredKey};
use crate::PriceOverride;

#[derive(Deserialize, Serialize)]
pub(super) struct StoredProvider {
    kind: StoredKind,
    base_url: String,
    api_key: Option<StoredKey>,
    models: BTreeMap<String, Model>,
    limits: ProviderLimits,
    told_limits: BTreeMap<String, u64>,
    timeout: Duration,
    headers: BTreeMap<String, String>,
    config: String,
    is_private: bool,
}

/// The encoding is positional, so a new variant is the only place for new fields.
#[derive(Deserialize, Serialize)]
enum StoredKind {
    OpenAi,
    AzureOpenAi,
    Anthropic,
    Gemini,
    DeepSeek,
    OpenAiCompatible,
    Extended(ProviderKind, Box<Extension>),
}

#[derive(Default, Deserialize, Serialize)]
struct Extension {
    prices: BTreeMap<String, PriceOverride>,
    other_models: Option<bool>,
    proxy: Option<OutboundProxy>,
    stream_usage: Option<bool>,
    idle_timeout: Option<Duration>,
}

impl Provider {
    /// Returns whether only nodes with encoding extension 3 can decode the provider.
    pub fn is_extended(&self) -> bool {
        !self.prices.is_empty()
            || self.other_models.is_some()
            || self.proxy.is_some()
            || self.stream_usage.is_some()
            || self.idle_timeout.is_some()
    }
}

impl From<Provider> for StoredProvider {
    fn from(provider: Provider) -> Self {
        let kind = match provider.kind {
            kind if provider.is_extended() => {
                let Provider { prices, other_models, proxy, stream_usage, idle_timeout, .. } = provider;
                let extension = Extension { prices, other_models, proxy, stream_usage, idle_timeout };
                StoredKind::Extended(kind, Box::new(extension))
            }
            ProviderKind::OpenAi => StoredKind::OpenAi,
            ProviderKind::AzureOpenAi => StoredKind::AzureOpenAi,
            ProviderKind::Anthropic => StoredKind::Anthropic,
            ProviderKind::Gemini => StoredKind::Gemini,
            ProviderKind::DeepSeek => StoredKind::DeepSeek,
            ProviderKind::OpenAiCompatible => StoredKind::OpenAiCompatible,
        };
        Self {
            kind,
            base_url: provider.base_url,
            api_key: provider.api_key,
            models: provider.models,
            limits: provider.limits,
            told_limits: provider.told_limits,
            timeout: provider.timeout,
            headers: provider.headers,
            config: provider.config,
            is_private: provider.is_private,
        }
    }
}

impl From<StoredProvider> for Provider {
    fn from(provider: StoredProvider) -> Self {
        let (kind, extension) = match provider.kind {
            StoredKind::OpenAi => (ProviderKind::OpenAi, None),
            StoredKind::AzureOpenAi => (ProviderKind::AzureOpenAi, None),
            StoredKind::Anthropic => (ProviderKind::Anthropic, None),
            StoredKind::Gemini => (ProviderKind::Gemini, None),
            StoredKind::DeepSeek => (ProviderKind::DeepSeek, None),
            StoredKind::OpenAiCompatible => (ProviderKind::OpenAiCompatible, None),
            StoredKind::Extended(kind, extension) => (kind, Some(*extension)),
        };
        let Extension { prices, other_models, proxy, stream_usage, idle_timeout } = extension.unwrap_or_default();
        Self {
            kind,
            base_url: provider.base_url,
            api_key: provider.api_key,
            models: provider.models,
            limits: provider.limits,
            told_limits: provider.told_limits,
            timeout: provider.timeout,
            headers: provider.headers,
            config: provider.config,
            is_private: provider.is_private,
            prices,
            other_models,
            proxy,
            stream_usage,
            idle_timeout,
        }
    }
}
