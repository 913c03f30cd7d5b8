//! Routes: which providers serve a call, and in which order they are tried.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{CallBody, Jitter, Model, Provider};

/// Order in which a route's providers are tried.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Strategy {
    /// By priority, with weighted random order among equal priorities.
    #[default]
    Priority,
    /// In weighted random order.
    Weighted,
    /// Fewest calls in flight first.
    LeastLoaded,
    /// Cheapest first. Providers with unknown prices come last.
    LowestCost,
}

/// The action to take when a limit is exhausted.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum OnLimit {
    /// The call waits for capacity.
    #[default]
    Wait,
    /// The call falls back to the next provider.
    Fallback,
    /// The call is denied.
    Fail,
}

/// A provider of a route.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RouteProvider {
    /// The provider ID.
    pub id: String,
    /// Lower values are tried first.
    pub priority: u32,
    /// Its share among providers of the same priority. A provider with weight 0 is only a fallback.
    pub weight: u32,
    /// The provider's model that serves every call of the route, or `None` for the requested model.
    pub model: Option<String>,
}

impl RouteProvider {
    /// Creates an entry with the highest priority and a weight of 1.
    pub fn new(id: &str) -> Self {
        Self { id: id.to_owned(), priority: 0, weight: 1, model: None }
    }
}

/// A set of providers and the policy for calling them.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Route {
    /// The providers that serve the route.
    pub providers: Vec<RouteProvider>,
    /// The models that it serves. If empty, all models of its providers.
    pub models: Vec<String>,
    /// The order in which providers are tried.
    pub strategy: Strategy,
    /// The action to take when a limit is exhausted.
    pub on_limit: OnLimit,
    /// Maximum attempts per call, or `None` for the default.
    pub attempts: Option<u32>,
    /// Timeout of a call including retries. Defaults to the sum of the providers' timeouts.
    pub deadline: Option<Duration>,
    /// How retry delays are randomized.
    pub jitter: Jitter,
    /// `Some(false)` disables the response cache. Otherwise the node's configuration applies.
    pub cache: Option<bool>,
    /// `Some(false)` disables deduplication. Otherwise the node's configuration applies.
    pub deduplication: Option<bool>,
    /// The client-facing name of the fallback model for calls that exceed the context window.
    pub larger_model: Option<String>,
    /// Whether an unusually slow call triggers a hedged request, to the next provider if there is one.
    pub hedge: bool,
    /// Whether calls are translated between OpenAI's and Anthropic's formats for providers of the other format.
    pub translate: bool,
}

impl Route {
    /// The ID and model of each provider that has its own model.
    pub(crate) fn provider_models(&self) -> impl Iterator<Item = (&String, &String)> {
        self.providers.iter().filter_map(|provider| Some((&provider.id, provider.model.as_ref()?)))
    }

    /// Returns whether the route's name is its only model name, which each provider maps to its own model.
    pub(crate) fn is_alias(&self) -> bool {
        self.models.is_empty() && self.provider_models().next().is_some()
    }
}

/// A provider that can serve a call.
#[derive(Clone, Debug, PartialEq)]
pub struct Candidate {
    /// The provider ID.
    pub id: String,
    /// The provider.
    pub provider: Arc<Provider>,
    /// The model to request from the provider.
    pub model: Model,
    pub(crate) priority: u32,
    pub(crate) weight: u32,
}

impl Candidate {
    /// Creates a candidate that competes with no other.
    pub fn new(id: String, provider: Arc<Provider>, model: Model) -> Self {
        Self { id, provider, model, priority: 0, weight: 1 }
    }

    /// Names the model that serves a call for `wanted`. That is another name if the route chooses the model.
    pub fn model_for<'a>(&'a self, wanted: &'a str) -> &'a str {
        let is_listed = self.provider.models.get(wanted).is_some_and(|listed| listed.name == self.model.name);
        if is_listed { wanted } else { &self.model.name }
    }
}

/// Sorts candidates into the order in which to try them for a request. `chance` returns random numbers from 0 to 1, and
/// `load` a provider's calls in flight.
///
/// Ties are shuffled by weight (P. Efraimidis and P. Spirakis, Weighted Random Sampling with a Reservoir, 2006). For a
/// request with a [prompt cache key](CallBody::prompt_cache_key), hashes replace the random numbers, which is weighted
/// rendezvous hashing. All nodes then agree on the order, and a provider that leaves or joins moves no other's keys.
pub fn order(
    candidates: Vec<Candidate>,
    strategy: Strategy,
    body: &CallBody,
    mut chance: impl FnMut() -> f64,
    load: impl Fn(&str) -> u64,
) -> Vec<Candidate> {
    if candidates.len() < 2 {
        return candidates;
    }
    let key = body.prompt_cache_key().map(|key| blake3::hash(key.as_bytes()));
    let ranked = |candidate: Candidate| {
        let rank = match strategy {
            Strategy::Priority => u64::from(candidate.priority),
            Strategy::Weighted => 0,
            Strategy::LeastLoaded => load(&candidate.id),
            Strategy::LowestCost => candidate.provider.spec(&candidate.model).price_rank(),
        };
        let draw = key.map_or_else(&mut chance, |key| draw_for(key, &candidate.id));
        let score = if candidate.weight == 0 { -1.0 } else { draw.powf(f64::from(candidate.weight).recip()) };
        (rank, score, candidate)
    };
    let mut ranked: Vec<_> = candidates.into_iter().map(ranked).collect();
    ranked.sort_by(|(rank, score, _), (other_rank, other_score, _)| {
        rank.cmp(other_rank).then(other_score.total_cmp(score))
    });
    ranked.into_iter().map(|(.., candidate)| candidate).collect()
}

/// Derives a number from 0 to 1. Nodes of different versions must agree on it.
fn draw_for(key: blake3::Hash, provider: &str) -> f64 {
    let hash = blake3::keyed_hash(key.as_bytes(), provider.as_bytes());
    f64::from(u32::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Prices;
    use crate::provider::tests::provider;

    fn candidate(id: &str, priority: u32, weight: u32, price: Option<u64>) -> Candidate {
        let prices = price.map(|price| Prices { input: price, cached_input: None, output: price });
        let model = Model { prices, ..Model::default() };
        Candidate { id: id.to_owned(), provider: provider(&[]).into(), model, priority, weight }
    }

    #[test]
    fn each_strategy_has_its_order() {
        let all = || vec![candidate("a", 1, 1, None), candidate("b", 0, 1, Some(5)), candidate("c", 0, 3, Some(2))];
        let load = |id: &str| if id == "a" { 0 } else { 2 };
        let body = CallBody::parse(b"{}").expect("valid");
        for (strategy, chances, expected) in [
            (Strategy::Priority, [0.9, 0.8, 0.1], "bca"),
            (Strategy::Priority, [0.9, 0.6, 0.5], "cba"),
            (Strategy::Weighted, [0.9, 0.8, 0.1], "abc"),
            (Strategy::Weighted, [0.1, 0.6, 0.5], "cba"),
            (Strategy::LeastLoaded, [0.1, 0.8, 0.1], "abc"),
            (Strategy::LowestCost, [0.9, 0.8, 0.1], "cba"),
        ] {
            let mut draws = chances.into_iter();
            let ordered = order(all(), strategy, &body, || draws.next().expect("one for each"), load);
            let ids: String = ordered.iter().map(|candidate| candidate.id.as_str()).collect();
            assert_eq!(ids, expected, "{strategy:?} at {chances:?}");
        }
    }

    #[test]
    fn cache_keys_follow_the_weights_and_stay_when_another_provider_leaves() {
        let first = |key: u32, weights: &[(&str, u32)]| {
            let body = CallBody::parse(format!(r#"{{"prompt_cache_key":"{key}"}}"#).as_bytes()).expect("valid");
            let all = weights.iter().map(|(id, weight)| candidate(id, 0, *weight, None)).collect();
            order(all, Strategy::Weighted, &body, || unreachable!("the key decides"), |_| 0).remove(0).id
        };
        let homes: Vec<_> = (0..2_000).map(|key| first(key, &[("a", 1), ("b", 3), ("c", 6), ("d", 0)])).collect();
        for (id, expected) in [("a", 200), ("b", 600), ("c", 1_200), ("d", 0)] {
            let count = homes.iter().filter(|home| *home == id).count();
            assert!(count.abs_diff(expected) <= expected / 5, "{id} has {count} keys");
        }
        for (key, home) in (0..).zip(&homes).filter(|(_, home)| *home != "c") {
            assert_eq!(first(key, &[("b", 3), ("a", 1)]), *home);
        }
    }
}
