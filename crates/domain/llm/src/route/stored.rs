//! The stored encoding of a route. Without the settings of extension 3, it matches release `29a42c8` byte for byte.
//!
//! Field names matter too: the fingerprint of a configured route is a hash of its JSON.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{OnLimit, Route, RouteProvider, Strategy};
use crate::Jitter;

#[derive(Deserialize, Serialize)]
pub(super) struct StoredRoute {
    providers: Vec<StoredEntry>,
    models: Vec<String>,
    strategy: Strategy,
    on_limit: OnLimit,
    attempts: Option<u32>,
    deadline: Option<Duration>,
    jitter: StoredJitter,
    cache: Option<bool>,
    deduplication: Option<bool>,
    larger_model: Option<String>,
    hedge: bool,
}

#[derive(Deserialize, Serialize)]
struct StoredEntry {
    id: String,
    priority: u32,
    weight: u32,
}

/// The encoding is positional, so a new variant is the only place for new fields.
#[derive(Deserialize, Serialize)]
enum StoredJitter {
    Full,
    Decorrelated,
    Extended { jitter: Jitter, translate: bool, provider_models: Vec<Option<String>> },
}

impl Route {
    /// Returns whether only nodes with encoding extension 3 can decode the route.
    pub fn is_extended(&self) -> bool {
        self.translate || self.provider_models().next().is_some()
    }
}

impl From<Route> for StoredRoute {
    fn from(route: Route) -> Self {
        let is_extended = route.is_extended();
        let split = |RouteProvider { id, priority, weight, model }| (StoredEntry { id, priority, weight }, model);
        let (providers, provider_models) = route.providers.into_iter().map(split).unzip();
        let jitter = match route.jitter {
            jitter if is_extended => StoredJitter::Extended { jitter, translate: route.translate, provider_models },
            Jitter::Full => StoredJitter::Full,
            Jitter::Decorrelated => StoredJitter::Decorrelated,
        };
        Self {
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
        }
    }
}

impl From<StoredRoute> for Route {
    fn from(route: StoredRoute) -> Self {
        let (jitter, translate, provider_models) = match route.jitter {
            StoredJitter::Full => (Jitter::Full, false, Vec::new()),
            StoredJitter::Decorrelated => (Jitter::Decorrelated, false, Vec::new()),
            StoredJitter::Extended { jitter, translate, provider_models } => (jitter, translate, provider_models),
        };
        let mut models = provider_models.into_iter();
        let join = |StoredEntry { id, priority, weight }| RouteProvider {
            id,
            priority,
            weight,
            model: models.next().flatten(),
        };
        Self {
            providers: route.providers.into_iter().map(join).collect(),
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
            translate,
        }
    }
}
