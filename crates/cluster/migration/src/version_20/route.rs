//! A route. Extension 3 put its later settings into a variant of its jitter.
//!
//! Field names matter too: the fingerprint of a configured route is a hash of its JSON.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_llm::{self as live, Jitter, OnLimit, RouteProvider, Strategy};

use crate::frozen::Frozen;

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Route {
    providers: Vec<Entry>,
    models: Vec<String>,
    strategy: Strategy,
    on_limit: OnLimit,
    attempts: Option<u32>,
    deadline: Option<Duration>,
    jitter: ExtendedJitter,
    cache: Option<bool>,
    deduplication: Option<bool>,
    larger_model: Option<String>,
    hedge: bool,
}

#[derive(Clone, Deserialize, Serialize)]
struct Entry {
    id: String,
    priority: u32,
    weight: u32,
}

#[derive(Clone, Deserialize, Serialize)]
enum ExtendedJitter {
    Full,
    Decorrelated,
    Extended { jitter: Jitter, translate: bool, provider_models: Vec<Option<String>> },
}

impl Frozen for Route {
    type Live = live::Route;

    fn down(live: live::Route) -> Option<Self> {
        let route = live.clone();
        let is_extended = route.translate || route.providers.iter().any(|provider| provider.model.is_some());
        let split = |RouteProvider { id, priority, weight, model }| (Entry { id, priority, weight }, model);
        let (providers, provider_models) = route.providers.into_iter().map(split).unzip();
        let jitter = match route.jitter {
            jitter if is_extended => ExtendedJitter::Extended { jitter, translate: route.translate, provider_models },
            Jitter::Full => ExtendedJitter::Full,
            Jitter::Decorrelated => ExtendedJitter::Decorrelated,
        };
        let frozen = Self {
            providers,
            models: route.models,
            strategy: route.strategy,
            on_limit: route.on_limit,
            attempts: route.attempts,
            deadline: route.deadline,
            jitter,
            cache: route.cache,
            deduplication: route.deduplication,
            larger_model: route.larger_model,
            hedge: route.hedge,
        };
        (frozen.clone().up()? == live).then_some(frozen)
    }

    fn up(self) -> Option<live::Route> {
        let (jitter, translate, provider_models) = match self.jitter {
            ExtendedJitter::Full => (Jitter::Full, false, Vec::new()),
            ExtendedJitter::Decorrelated => (Jitter::Decorrelated, false, Vec::new()),
            ExtendedJitter::Extended { jitter, translate, provider_models } => (jitter, translate, provider_models),
        };
        let mut models = provider_models.into_iter();
        let join =
            |Entry { id, priority, weight }| RouteProvider { id, priority, weight, model: models.next().flatten() };
        Some(live::Route {
            providers: self.providers.into_iter().map(join).collect(),
            models: self.models,
            strategy: self.strategy,
            on_limit: self.on_limit,
            attempts: self.attempts,
            deadline: self.deadline,
            jitter,
            cache: self.cache,
            deduplication: self.deduplication,
            larger_model: self.larger_model,
            hedge: self.hedge,
            translate,
        })
    }
}
