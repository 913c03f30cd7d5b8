//! Providers of AI models, as the cluster keeps them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_auth::secrets::SealedSecret;
use tollgate_limiter::{Algorithm, Limit, LimitError, LimitName, Pace, Pattern, Selector, Unit};

use crate::WireForm;

/// Labels of a call by which limits match and count: the provider, the model as the client named it, and the route.
pub const PROVIDER_LABEL: &str = "provider";
/// See [`PROVIDER_LABEL`].
pub const MODEL_LABEL: &str = "model";
/// See [`PROVIDER_LABEL`].
pub const ROUTE_LABEL: &str = "route";

/// A permit outlives the longest call by as long as that may take, within these bounds, so that it is not given twice while an answer is on its way.
const PERMIT_GRACE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// Kind of a provider: decides where it is, how it takes its key, and which forms of calls it speaks.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ProviderKind {
    /// OpenAI.
    OpenAi,
    /// OpenAI's models on Azure, by its `v1` API.
    AzureOpenAi,
    /// Anthropic.
    Anthropic,
    /// Google Gemini, by its API in OpenAI's form.
    Gemini,
    /// DeepSeek.
    DeepSeek,
    /// Any other server that speaks OpenAI's form.
    OpenAiCompatible,
}

impl ProviderKind {
    /// Its address, as its own client takes it; `None` for one that has no address of its own.
    pub fn base_url(self) -> Option<&'static str> {
        match self {
            Self::OpenAi => Some("https://api.openai.com/v1"),
            Self::Anthropic => Some("https://api.anthropic.com"),
            Self::Gemini => Some("https://generativelanguage.googleapis.com/v1beta/openai"),
            Self::DeepSeek => Some("https://api.deepseek.com/v1"),
            Self::AzureOpenAi | Self::OpenAiCompatible => None,
        }
    }

    /// Returns whether it answers calls of this form.
    pub fn speaks(self, form: WireForm) -> bool {
        match form {
            // Anthropic has an API in this form, too.
            WireForm::OpenAi => true,
            WireForm::Anthropic => self == Self::Anthropic,
        }
    }
}

/// A provider's key, which only a node with the cluster's master key can read.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct StoredKey {
    /// The key.
    pub sealed: SealedSecret,
    /// Identity that it was sealed under, which no other key has.
    pub name: String,
    /// As much of it as people may see, such as `sk-…last4`.
    pub hint: String,
}

/// Prices of a million tokens, in millionths of a dollar.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Prices {
    /// Of the input.
    pub input: u64,
    /// Of the part of the input that the provider had in its cache; `None`: as any other.
    pub cached_input: Option<u64>,
    /// Of the output.
    pub output: u64,
}

/// A model of a provider.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Model {
    /// The provider's own name for it.
    pub name: String,
    /// Tokens that a call may have, input and output together.
    pub context_window: Option<u64>,
    /// Its prices, if they are known.
    pub prices: Option<Prices>,
}

/// Limits that a provider sets; each holds for the whole cluster.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProviderLimits {
    /// Requests a minute.
    pub rpm: Option<u64>,
    /// Tokens a minute, input and output together.
    pub tpm: Option<u64>,
    /// Tokens of the input a minute.
    pub itpm: Option<u64>,
    /// Tokens of the output a minute.
    pub otpm: Option<u64>,
    /// Calls at once.
    pub concurrency: Option<u64>,
    /// The most requests in a window, and the window's length in seconds.
    pub per_window: Option<(u64, u64)>,
}

/// A provider.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Provider {
    /// Its kind.
    pub kind: ProviderKind,
    /// Its address, as its own client takes it, without a slash at the end.
    pub base_url: String,
    /// Its key, if it needs one.
    pub api_key: Option<StoredKey>,
    /// Its models, by the names that clients use; none for all that it has, by its own names.
    pub models: BTreeMap<String, Model>,
    /// Its limits.
    pub limits: ProviderLimits,
    /// Sizes of its limits as it tells them itself, by their names, where these are smaller.
    pub told_limits: BTreeMap<String, u64>,
    /// Longest time for a whole call.
    pub timeout: Duration,
    /// Headers that it is sent beside those that every call has.
    pub headers: BTreeMap<String, String>,
    /// Whatever else its owner notes with it, as JSON.
    pub config: String,
    /// Only calls that name it reach it.
    pub is_private: bool,
}

impl Provider {
    /// The model that clients know by this name.
    pub fn model(&self, name: &str) -> Option<Model> {
        if self.models.is_empty() {
            return Some(Model { name: name.to_owned(), ..Model::default() });
        }
        self.models.get(name).cloned()
    }

    /// Scheme, host and port of its address: a key for it is for no other.
    pub fn origin(&self) -> Vec<&str> {
        self.base_url.split('/').take(3).collect()
    }

    /// The limits of Tollgate that keep this provider's. Calls of all prefixes share them.
    ///
    /// # Errors
    /// A figure that no limit can have.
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
    /// The provider after it has told the size of one of its limits, which holds if it is smaller than the configured one; `None` if that changes nothing.
    /// Providers tell the limits of the model that was called, so one with several models tells nothing of its own.
    #[must_use]
    pub fn with_told_limit(&self, limit: &str, told: u64) -> Option<Self> {
        let ProviderLimits { rpm, tpm, itpm, otpm, .. } = self.limits;
        let configured = [("rpm", rpm), ("tpm", tpm), ("itpm", itpm), ("otpm", otpm)];
        let configured = configured.into_iter().find(|(name, _)| *name == limit)?.1?;
        let smaller = (1..configured).contains(&told).then_some(told);
        if self.models.len() != 1 || told == 0 || self.told_limits.get(limit).copied() == smaller {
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
            api_key: None,
            models: models.iter().map(model).collect(),
            limits: ProviderLimits::default(),
            told_limits: BTreeMap::new(),
            timeout: Duration::from_secs(600),
            headers: BTreeMap::new(),
            is_private: false,
            config: String::new(),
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
    }
}
