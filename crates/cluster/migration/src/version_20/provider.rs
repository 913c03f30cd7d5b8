//! A provider. Extension 3 put its later settings into a variant of its kind.
//!
//! Field names matter too: the fingerprint of a configured provider is a hash of its JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_llm::{self as live, Model, OutboundProxy, PriceOverride, ProviderKind, ProviderLimits, StoredKey};

use crate::frozen::Frozen;

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Provider {
    kind: ExtendedKind,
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

#[derive(Clone, Deserialize, Serialize)]
enum ExtendedKind {
    OpenAi,
    AzureOpenAi,
    Anthropic,
    Gemini,
    DeepSeek,
    OpenAiCompatible,
    Extended(ProviderKind, Box<Extension>),
}

#[derive(Clone, Default, Deserialize, PartialEq, Serialize)]
struct Extension {
    prices: BTreeMap<String, PriceOverride>,
    other_models: Option<bool>,
    proxy: Option<OutboundProxy>,
    stream_usage: Option<bool>,
    idle_timeout: Option<Duration>,
}

impl Frozen for Provider {
    type Live = live::Provider;

    fn down(live: live::Provider) -> Option<Self> {
        let provider = live.clone();
        let live::Provider { prices, other_models, proxy, stream_usage, idle_timeout, .. } = provider;
        let extension = Extension { prices, other_models, proxy, stream_usage, idle_timeout };
        let kind = match provider.kind {
            kind if extension != Extension::default() => ExtendedKind::Extended(kind, Box::new(extension)),
            ProviderKind::OpenAi => ExtendedKind::OpenAi,
            ProviderKind::AzureOpenAi => ExtendedKind::AzureOpenAi,
            ProviderKind::Anthropic => ExtendedKind::Anthropic,
            ProviderKind::Gemini => ExtendedKind::Gemini,
            ProviderKind::DeepSeek => ExtendedKind::DeepSeek,
            ProviderKind::OpenAiCompatible => ExtendedKind::OpenAiCompatible,
        };
        let frozen = Self {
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
        };
        (frozen.clone().up()? == live).then_some(frozen)
    }

    fn up(self) -> Option<live::Provider> {
        let (kind, extension) = match self.kind {
            ExtendedKind::OpenAi => (ProviderKind::OpenAi, None),
            ExtendedKind::AzureOpenAi => (ProviderKind::AzureOpenAi, None),
            ExtendedKind::Anthropic => (ProviderKind::Anthropic, None),
            ExtendedKind::Gemini => (ProviderKind::Gemini, None),
            ExtendedKind::DeepSeek => (ProviderKind::DeepSeek, None),
            ExtendedKind::OpenAiCompatible => (ProviderKind::OpenAiCompatible, None),
            ExtendedKind::Extended(kind, extension) => (kind, Some(*extension)),
        };
        let Extension { prices, other_models, proxy, stream_usage, idle_timeout } = extension.unwrap_or_default();
        Some(live::Provider {
            kind,
            base_url: self.base_url,
            api_key: self.api_key,
            models: self.models,
            limits: self.limits,
            told_limits: self.told_limits,
            timeout: self.timeout,
            headers: self.headers,
            config: self.config,
            is_private: self.is_private,
            prices,
            other_models,
            proxy,
            stream_usage,
            idle_timeout,
            sealed_headers: BTreeMap::new(),
            like: BTreeMap::new(),
        })
    }
}
