//! Stores a cluster's providers and routes, and resolves model names to providers.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ProviderKind::{AzureOpenAi, OpenAiCompatible};
use crate::price_table::is_of_other_vendor;
use crate::{CacheEpochs, CacheScope, Candidate, OnLimit, Provider, Route, RouteProvider};

/// Maximum number of providers in a cluster.
pub const MAX_PROVIDERS: usize = 256;

/// Maximum number of routes in a cluster.
pub const MAX_ROUTES: usize = 1_000;

/// Entries of a node's configuration, each with its fingerprint.
pub type Configured = BTreeMap<String, u128>;

/// The providers and routes of a cluster, at one version.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Catalog {
    version: u64,
    providers: BTreeMap<String, Arc<Provider>>,
    routes: BTreeMap<String, Route>,
    epochs: CacheEpochs,
    /// The configuration entries that each node last applied.
    configured: BTreeMap<u64, Configured>,
}

/// The cluster has reached its maximum number of providers or routes.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the cluster has reached its maximum of {MAX_PROVIDERS} providers or {MAX_ROUTES} routes")]
pub struct CatalogFull;

/// The providers that can serve a call.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolved {
    /// The route name, or the provider ID if the call goes directly to a provider.
    pub route: String,
    /// The route's settings.
    pub settings: Route,
    /// The client-facing model name.
    pub model: String,
    /// The providers that serve the model. Never empty.
    pub candidates: Vec<Candidate>,
}

impl Resolved {
    /// Returns whether the route or one of its providers lists the model explicitly, as opposed to accepting any model.
    fn lists_model(&self) -> bool {
        let is_listed = |candidate: &Candidate| candidate.provider.models.contains_key(&self.model);
        !self.settings.models.is_empty() || self.candidates.iter().any(is_listed)
    }
}

/// Which of a provider's models a lookup considers.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Reach {
    /// The models that it is configured to serve.
    Offered,
    /// Also those that its kind sells, if `models` only sets prices and no provider of the route lists them.
    Sold,
    /// All that a list of prices in `models` omits.
    LastResort,
}

/// Why a model name could not be resolved to a provider.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ResolveError {
    /// No route and no provider serves a model of this name.
    #[error("no provider serves the model `{0}`; see `tollgate providers` and `tollgate routes`")]
    Unknown(String),
    /// Several routes or providers serve the model.
    #[error("several routes or providers serve the model `{model}`; specify one, such as `{example}/{model}`")]
    Ambiguous {
        /// The model.
        model: String,
        /// One route or provider that serves the model.
        example: String,
    },
    /// The request names only a route, and neither the route nor its providers list a model.
    #[error("the route `{0}` lists no models; use `{0}/MODEL`, or add models with `tollgate routes put`")]
    NoModel(String),
    /// No providers are configured.
    #[error("no providers are configured; see `tollgate providers add --help`")]
    Empty,
}

impl Catalog {
    /// Returns the catalog's version, which increases with each change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The invalidation epochs of the response cache.
    pub fn epochs(&self) -> &CacheEpochs {
        &self.epochs
    }

    /// Invalidates the cached responses in `scope`.
    pub fn invalidate(&mut self, scope: &CacheScope) {
        self.epochs.invalidate(scope);
        self.version += 1;
    }

    /// Returns the configuration entries that a node last applied, or `None` if it has never applied any.
    pub fn configured_by(&self, node: u64) -> Option<&Configured> {
        self.configured.get(&node)
    }

    /// The applied configuration entries of all nodes.
    pub fn all_configured(&self) -> impl Iterator<Item = &Configured> {
        self.configured.values()
    }

    /// Records the configuration entries that a node has applied.
    pub fn note_configured(&mut self, node: u64, configured: Configured) {
        self.configured.insert(node, configured);
        self.version += 1;
    }

    /// Gives node `to` the record of the configuration that node `from` has applied, or none if that has none.
    pub fn copy_configured(&mut self, from: u64, to: u64) {
        let record = self.configured.get(&from).cloned();
        self.configured.remove(&to);
        self.configured.extend(record.map(|record| (to, record)));
        self.version += 1;
    }

    /// Returns all providers, keyed by ID.
    pub fn providers(&self) -> &BTreeMap<String, Arc<Provider>> {
        &self.providers
    }

    /// Returns the provider with this ID.
    pub fn provider(&self, id: &str) -> Option<&Provider> {
        self.providers.get(id).map(Arc::as_ref)
    }

    /// Returns all routes, keyed by name.
    pub fn routes(&self) -> &BTreeMap<String, Route> {
        &self.routes
    }

    /// Adds or replaces a provider and returns the old one. Changing its kind, URL or models invalidates the cache.
    ///
    /// # Errors
    /// Fails if the cluster already has the maximum number of providers.
    pub fn put_provider(&mut self, id: &str, provider: Provider) -> Result<Option<Arc<Provider>>, CatalogFull> {
        if !self.providers.contains_key(id) && self.providers.len() >= MAX_PROVIDERS {
            return Err(CatalogFull);
        }
        self.version += 1;
        let answers_alike = |before: &Provider| {
            (before.kind, &before.base_url, &before.models) == (provider.kind, &provider.base_url, &provider.models)
        };
        if self.providers.get(id).is_some_and(|before| !answers_alike(before)) {
            self.epochs.invalidate(&CacheScope::All);
        }
        Ok(self.providers.insert(id.to_owned(), Arc::new(provider)))
    }

    /// Removes a provider from the catalog and from all routes, and invalidates the cache.
    pub fn remove_provider(&mut self, id: &str) -> Option<Arc<Provider>> {
        let removed = self.providers.remove(id)?;
        self.epochs.invalidate(&CacheScope::All);
        self.routes.values_mut().for_each(|route| route.providers.retain(|provider| provider.id != id));
        self.version += 1;
        Some(removed)
    }

    /// Adds or replaces a route. Returns whether it is new. Changing a provider's model invalidates the cache.
    ///
    /// # Errors
    /// Fails if the cluster already has the maximum number of routes.
    pub fn put_route(&mut self, name: &str, route: Route) -> Result<bool, CatalogFull> {
        if !self.routes.contains_key(name) && self.routes.len() >= MAX_ROUTES {
            return Err(CatalogFull);
        }
        self.version += 1;
        if self.routes.get(name).into_iter().flat_map(Route::provider_models).ne(route.provider_models()) {
            self.epochs.invalidate(&CacheScope::All);
        }
        Ok(self.routes.insert(name.to_owned(), route).is_none())
    }

    /// Removes a route. Returns `false` if it does not exist.
    pub fn remove_route(&mut self, name: &str) -> bool {
        let Some(removed) = self.routes.remove(name) else { return false };
        if removed.provider_models().next().is_some() {
            self.epochs.invalidate(&CacheScope::All);
        }
        self.version += 1;
        true
    }

    /// Finds the providers for `wanted`: a route, `route/model`, or a model that exactly one route serves. A provider
    /// ID acts as a route to that provider, unless a route has the same name.
    ///
    /// # Errors
    /// Fails if the name is unknown or ambiguous.
    pub fn resolve(&self, wanted: &str) -> Result<Resolved, ResolveError> {
        // Of several vendors, the one that is configured to serve the model gets it.
        let within = |reach| self.resolve_within(wanted, reach);
        within(Reach::Sold).or_else(|_| within(Reach::Offered)).or_else(|_| within(Reach::LastResort))
    }

    fn resolve_within(&self, wanted: &str, reach: Reach) -> Result<Resolved, ResolveError> {
        if self.providers.is_empty() {
            return Err(ResolveError::Empty);
        }
        if let Some(route) = self.named(wanted)
            && let Some(model) = self.first_model(wanted, &route)
            && let Some(found) = self.served(wanted, &route, &model, reach)
        {
            return Ok(found);
        }
        if let Some((name, model)) = wanted.split_once('/')
            && let Some(route) = self.named(name)
            && let Some(found) = self.served(name, &route, model, reach)
        {
            return Ok(found);
        }

        if let Some(route) = self.routes.get(wanted)
            && self.first_model(wanted, route).is_none()
            && route.providers.iter().any(|provider| self.providers.contains_key(&provider.id))
        {
            return Err(ResolveError::NoModel(wanted.to_owned()));
        }

        // A call that names a route or provider must not fall through to a provider that accepts any model.
        let is_named = |name: &str| self.routes.contains_key(name) || self.providers.contains_key(name);
        if self.routes.contains_key(wanted) || wanted.split_once('/').is_some_and(|(name, _)| is_named(name)) {
            return Err(ResolveError::Unknown(wanted.to_owned()));
        }

        // Prefer an explicitly listed model to a catch-all, then routes to providers.
        let of_routes = self.routes.iter().filter_map(|(name, route)| self.served(name, route, wanted, reach));
        let of_providers = self.public_providers().filter_map(|id| self.served(id, &route_to(id), wanted, reach));
        let (listed_routes, any_routes): (Vec<_>, Vec<_>) = of_routes.partition(Resolved::lists_model);
        let (listed, any): (Vec<_>, Vec<_>) = of_providers.partition(Resolved::lists_model);

        // Among those that accept any model, prefer the model's vendor. A compatible server may resell the model.
        let is_vendor = |found: &Resolved| found.candidates.iter().any(|one| one.provider.kind.sells(wanted));
        let has = |found: &Resolved, kind| found.candidates.iter().any(|one| one.provider.kind == kind);
        let (vendor_routes, mut any_routes): (Vec<_>, Vec<_>) = any_routes.into_iter().partition(is_vendor);
        let (vendors, mut others): (Vec<_>, Vec<_>) = any.into_iter().partition(is_vendor);
        if !vendors.is_empty() {
            any_routes.retain(|route| has(route, OpenAiCompatible));
        } else if is_of_other_vendor(wanted) && others.iter().any(|found| has(found, OpenAiCompatible)) {
            any_routes.retain(|route| has(route, OpenAiCompatible) || has(route, AzureOpenAi));
            others.retain(|found| has(found, OpenAiCompatible));
        }
        for mut serving in [listed_routes, listed, vendor_routes, any_routes, vendors, others] {
            match (serving.pop(), serving.is_empty()) {
                (Some(only), true) => return Ok(only),
                (Some(one), false) => {
                    return Err(ResolveError::Ambiguous { model: wanted.to_owned(), example: one.route });
                }
                (None, _) => {}
            }
        }
        Err(ResolveError::Unknown(wanted.to_owned()))
    }

    /// Builds a route called `name` from the `providers` that serve `model`. They are tried in order, with fallback
    /// when one fails or reaches a limit.
    ///
    /// # Errors
    /// Fails if none of them serves the model.
    pub fn resolve_among(&self, name: &str, providers: &[String], model: &str) -> Result<Resolved, ResolveError> {
        let provider = |(priority, id): (u32, &String)| RouteProvider { priority, ..RouteProvider::new(id) };
        let providers = (0..).zip(providers).map(provider).collect();
        let route = Route { providers, on_limit: OnLimit::Fallback, ..Route::default() };
        let served = |reach| self.served(name, &route, model, reach);
        served(Reach::Sold).or_else(|| served(Reach::LastResort)).ok_or_else(|| ResolveError::Unknown(model.to_owned()))
    }

    fn public_providers(&self) -> impl Iterator<Item = &String> {
        self.providers.iter().filter(|(_, provider)| !provider.is_private).map(|(id, _)| id)
    }

    /// Returns the route with this name, or else an implicit route to the provider with this ID.
    fn named(&self, name: &str) -> Option<Route> {
        let route = self.routes.get(name).cloned();
        route.or_else(|| self.providers.contains_key(name).then(|| route_to(name)))
    }

    /// Returns the default model for a call that specifies only a route.
    fn first_model(&self, name: &str, route: &Route) -> Option<String> {
        if route.is_alias() {
            return Some(name.to_owned());
        }
        let mut providers = route.providers.iter().filter_map(|provider| self.providers.get(&provider.id));
        let of_providers = || providers.find_map(|provider| provider.models.keys().next().cloned());
        route.models.first().cloned().or_else(of_providers)
    }

    fn served(&self, name: &str, route: &Route, model: &str, reach: Reach) -> Option<Resolved> {
        let candidates = self.candidates(name, route, model, reach);
        if candidates.is_empty() {
            return None;
        }
        Some(Resolved { route: name.to_owned(), settings: route.clone(), model: model.to_owned(), candidates })
    }

    fn candidates(&self, name: &str, route: &Route, wanted: &str, reach: Reach) -> Vec<Candidate> {
        let is_allowed = route.models.is_empty() || route.models.iter().any(|served| served == wanted);
        if !is_allowed || route.is_alias() && wanted != name {
            return Vec::new();
        }
        let mut providers = route.providers.iter().filter_map(|entry| self.providers.get(&entry.id));
        let is_listed = providers.any(|provider| provider.models.contains_key(wanted));
        let candidate = |RouteProvider { id, priority, weight, model }: &RouteProvider| {
            let provider = self.providers.get(id)?;
            let is_in_reach = match reach {
                Reach::Offered => provider.offers(wanted),
                Reach::Sold => provider.offers(wanted) || !is_listed && provider.kind.sells(wanted),
                Reach::LastResort => true,
            };
            let model = provider.model(model.as_deref().or(is_in_reach.then_some(wanted))?)?;
            let (priority, weight) = (*priority, *weight);
            Some(Candidate { id: id.clone(), provider: Arc::clone(provider), model, priority, weight })
        };
        let mut candidates: Vec<_> = route.providers.iter().filter_map(candidate).collect();
        if candidates.iter().any(|candidate| candidate.provider.kind.sells(wanted)) {
            candidates.retain_mut(|candidate| yield_to_vendor(candidate, wanted));
        }
        candidates
    }
}

/// Puts another vendor behind the model's own. Returns false if it is that vendor's own API, and no gateway of its kind.
fn yield_to_vendor(Candidate { provider, model, weight, .. }: &mut Candidate, wanted: &str) -> bool {
    let is_chosen = provider.models.contains_key(wanted) || model.name != wanted;
    let Some(own_url) = provider.kind.base_url().filter(|_| !is_chosen && !provider.kind.sells(wanted)) else {
        return true;
    };
    *weight = 0;
    provider.base_url != own_url
}

/// Builds the implicit route for a call that goes directly to a provider.
fn route_to(id: &str) -> Route {
    Route { providers: vec![RouteProvider::new(id)], ..Route::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::tests::provider;
    use crate::{Model, Prices, ProviderKind};

    fn route(providers: &[&str], models: &[&str]) -> Route {
        let provider = |id: &&str| RouteProvider::new(id);
        Route {
            providers: providers.iter().map(provider).collect(),
            models: models.iter().map(|model| (*model).to_owned()).collect(),
            ..Route::default()
        }
    }

    fn catalog(providers: &[(&str, &[&str])], routes: &[(&str, Route)]) -> Catalog {
        let mut catalog = Catalog::default();
        for (id, models) in providers {
            assert_eq!(catalog.put_provider(id, provider(models)), Ok(None));
        }
        for (name, route) in routes {
            assert_eq!(catalog.put_route(name, route.clone()), Ok(true));
        }
        catalog
    }

    fn resolved(catalog: &Catalog, wanted: &str) -> String {
        match catalog.resolve(wanted) {
            Ok(Resolved { route, candidates, .. }) => {
                let candidates =
                    candidates.iter().map(|candidate| format!("{}:{}", candidate.id, candidate.model.name));
                format!("{route} {}", candidates.collect::<Vec<_>>().join(" "))
            }
            Err(ResolveError::Ambiguous { .. }) => "several".to_owned(),
            Err(ResolveError::NoModel(_)) => "no model".to_owned(),
            Err(ResolveError::Unknown(_) | ResolveError::Empty) => "none".to_owned(),
        }
    }

    #[test]
    fn a_call_names_a_route_a_model_of_one_or_a_model_that_one_alone_serves() {
        let providers: [(&str, &[&str]); 4] =
            [("openai", &["gpt", "mini"]), ("azure", &["gpt"]), ("claude", &["opus"]), ("local", &[])];
        let routes = [
            ("chat", route(&["openai", "azure"], &["gpt"])),
            ("fast", route(&["openai"], &["mini"])),
            ("house", route(&["local"], &[])),
        ];
        let catalog = catalog(&providers, &routes);
        for (wanted, expected) in [
            ("chat", "chat openai:own-gpt azure:own-gpt"),
            ("chat/gpt", "chat openai:own-gpt azure:own-gpt"),
            ("chat/mini", "none"),
            ("gpt", "chat openai:own-gpt azure:own-gpt"),
            ("mini", "fast openai:own-mini"),
            ("azure/gpt", "azure azure:own-gpt"),
            ("opus", "claude claude:own-opus"),
            ("openai", "openai openai:own-gpt"),
            ("local/meta/llama", "local local:meta/llama"),
            ("claude/opsu", "none"),
            ("house", "no model"),
            ("house/llama", "house local:llama"),
            ("other", "house local:other"),
        ] {
            assert_eq!(resolved(&catalog, wanted), expected, "{wanted}");
        }
    }

    #[test]
    fn providers_that_a_call_names_are_asked_in_their_order_and_no_others() {
        let catalog = catalog(&[("a", &["gpt"]), ("b", &["gpt", "mini"]), ("c", &["gpt"])], &[]);
        let candidates = |providers: &[&str], model: &str| {
            let providers: Vec<String> = providers.iter().map(|id| (*id).to_owned()).collect();
            let found = catalog.resolve_among("mail", &providers, model).map(|found| found.candidates);
            found.map(|found| found.iter().map(|one| (one.id.clone(), one.priority)).collect::<Vec<_>>())
        };
        assert_eq!(candidates(&["b", "a"], "gpt"), Ok(vec![("b".to_owned(), 0), ("a".to_owned(), 1)]));
        assert_eq!(candidates(&["a", "b"], "mini"), Ok(vec![("b".to_owned(), 1)]));
        assert_eq!(candidates(&["a", "gone"], "mini"), Err(ResolveError::Unknown("mini".to_owned())));
    }

    #[test]
    fn pricing_one_model_leaves_the_others_as_a_last_resort() {
        let model = Model { name: "gpt".to_owned(), context_window: None, prices: Some(Prices::default()) };
        let priced = Provider { models: [("gpt".to_owned(), model)].into(), ..provider(&[]) };
        for (other_models, wanted, expected) in [
            (None, "other", "both a:other"),
            (None, "a/mini", "a a:mini"),
            (None, "mini", "both b:own-mini"),
            (None, "b/other", "none"),
            (Some(true), "mini", "both a:mini b:own-mini"),
            (Some(false), "a/other", "none"),
            (Some(false), "a/gpt", "a a:gpt"),
        ] {
            let mut catalog = catalog(&[("b", &["mini"])], &[("both", route(&["a", "b"], &[]))]);
            assert_eq!(catalog.put_provider("a", Provider { other_models, ..priced.clone() }), Ok(None));
            assert_eq!(resolved(&catalog, wanted), expected, "{wanted} with {other_models:?}");
        }
    }

    #[test]
    fn pricing_one_model_keeps_the_others_at_their_vendor() {
        use ProviderKind::{Anthropic, OpenAi, OpenAiCompatible};
        let model = Model { name: "gpt-4o".to_owned(), context_window: None, prices: Some(Prices::default()) };
        let priced = Provider { models: [("gpt-4o".to_owned(), model)].into(), ..provider(&[]) };
        for (kind, listed, has_route, wanted, expected) in [
            (Anthropic, None, false, "o3", "a a:o3"),
            (OpenAiCompatible, None, false, "o3", "a a:o3"),
            (OpenAiCompatible, None, false, "llama", "b b:llama"),
            (OpenAiCompatible, None, true, "o3", "both a:o3 b:o3"),
            (OpenAiCompatible, Some("o3"), true, "o3", "both b:own-o3"),
            (OpenAiCompatible, Some("o3"), false, "o3", "b b:own-o3"),
            (OpenAi, None, false, "o3", "b b:o3"),
        ] {
            let mut catalog = catalog(&[], has_route.then(|| ("both", route(&["a", "b"], &[]))).as_slice());
            assert_eq!(catalog.put_provider("a", priced.clone()), Ok(None));
            assert_eq!(catalog.put_provider("b", Provider { kind, ..provider(listed.as_slice()) }), Ok(None));
            assert_eq!(resolved(&catalog, wanted), expected, "{kind:?} {listed:?}");
        }
    }

    #[test]
    fn a_route_does_not_capture_the_models_of_another_vendor() {
        use ProviderKind::{Anthropic, OpenAiCompatible};
        for (routes, wanted, expected) in [
            (&[("chat", &["a"][..])][..], "claude-sonnet-4-6", "b b:claude-sonnet-4-6"),
            (&[("chat", &["a"])], "claude-future-9", "b b:claude-future-9"),
            (&[("chat", &["a"])], "gpt-4o", "chat a:gpt-4o"),
            (&[("chat", &["a"])], "grok-4.7", "c c:grok-4.7"),
            (&[("chat", &["a"])], "other", "chat a:other"),
            (&[("chat", &["a"]), ("talk", &["b"])], "claude-sonnet-4-6", "talk b:claude-sonnet-4-6"),
            (&[("all", &["a", "b", "c"])], "claude-sonnet-4-6", "all b:claude-sonnet-4-6 c:claude-sonnet-4-6"),
            (&[("resold", &["c"])], "gpt-4o", "resold c:gpt-4o"),
        ] {
            let routes = Vec::from_iter(routes.iter().map(|(name, providers)| (*name, route(providers, &[]))));
            let mut catalog = catalog(&[], &routes);
            for (id, kind) in [("a", ProviderKind::OpenAi), ("b", Anthropic), ("c", OpenAiCompatible)] {
                let base_url = kind.base_url().unwrap_or_default().to_owned();
                assert_eq!(catalog.put_provider(id, Provider { kind, base_url, ..provider(&[]) }), Ok(None));
            }
            assert_eq!(resolved(&catalog, wanted), expected);
        }
    }

    #[test]
    fn a_bare_model_goes_to_its_only_vendor() {
        let mut catalog = catalog(&[("a", &[])], &[]);
        assert_eq!(catalog.put_provider("b", Provider { kind: ProviderKind::Anthropic, ..provider(&[]) }), Ok(None));
        assert_eq!(resolved(&catalog, "gpt-4o"), "a a:gpt-4o");
        assert_eq!(resolved(&catalog, "claude-sonnet-4-5"), "b b:claude-sonnet-4-5");
        assert_eq!(resolved(&catalog, "other"), "several");
        assert_eq!(catalog.put_provider("c", provider(&[])), Ok(None));
        assert_eq!(resolved(&catalog, "gpt-4o"), "several");
    }

    #[test]
    fn a_route_maps_its_model_to_that_of_each_provider() {
        let (mut chat, mut mixed) = (route(&["a", "b"], &[]), route(&["a", "b"], &["mini"]));
        chat.providers[0].model = Some("gpt".to_owned());
        chat.providers[1].model = Some("opus".to_owned());
        mixed.providers[1].model = Some("opus".to_owned());
        let catalog = catalog(&[("a", &[]), ("b", &["opus"])], &[("chat", chat), ("mixed", mixed)]);
        for (wanted, expected) in [
            ("chat", "chat a:gpt b:own-opus"),
            ("chat/chat", "chat a:gpt b:own-opus"),
            ("chat/other", "none"),
            ("gpt", "a a:gpt"),
            ("opus", "b b:own-opus"),
            ("mini", "mixed a:mini b:own-opus"),
        ] {
            assert_eq!(resolved(&catalog, wanted), expected, "{wanted}");
        }
    }

    #[test]
    fn the_name_of_an_only_provider_is_enough() {
        assert_eq!(resolved(&catalog(&[("example", &[])], &[]), "example"), "example example:example");
    }

    #[test]
    fn a_private_provider_serves_only_who_names_it() {
        let mut catalog = catalog(&[("a", &["gpt"]), ("b", &["gpt", "mini"])], &[]);
        let private = Provider { is_private: true, ..provider(&["gpt", "mini"]) };
        catalog.put_provider("b", private).expect("there is room");
        for (wanted, expected) in [("gpt", "a a:own-gpt"), ("mini", "none"), ("b/mini", "b b:own-mini")] {
            assert_eq!(resolved(&catalog, wanted), expected, "{wanted}");
        }
    }

    #[test]
    fn a_model_that_several_serve_is_not_guessed() {
        let catalog = catalog(&[("a", &["gpt"]), ("b", &["gpt"])], &[]);
        for (wanted, expected) in [("gpt", "several"), ("b/gpt", "b b:own-gpt"), ("other", "none")] {
            assert_eq!(resolved(&catalog, wanted), expected, "{wanted}");
        }
        assert_eq!(resolved(&Catalog::default(), "gpt"), "none");
    }

    #[test]
    fn a_provider_gives_no_answers_of_another_one_of_its_name() {
        let mut catalog = catalog(&[("a", &["gpt"])], &[]);
        let again = provider(&["gpt"]);
        let elsewhere = Provider { base_url: "https://elsewhere.example/v1".to_owned(), ..provider(&["gpt"]) };
        for (claim, change, is_new) in [
            ("the same", Some(again.clone()), false),
            ("another limit", Some(Provider { timeout: std::time::Duration::ZERO, ..again.clone() }), false),
            ("elsewhere", Some(elsewhere), true),
            ("other models", Some(provider(&["mini"])), true),
            ("removed", None, true),
            ("added again", Some(again), false),
        ] {
            let before = catalog.epochs().of("", &[]);
            match change {
                Some(provider) => drop(catalog.put_provider("a", provider)),
                None => drop(catalog.remove_provider("a")),
            }
            assert_eq!(catalog.epochs().of("", &[]) > before, is_new, "{claim}");
        }
    }

    #[test]
    fn a_provider_that_is_removed_serves_no_route() {
        let mut catalog = catalog(&[("a", &["gpt"]), ("b", &["gpt"])], &[("chat", route(&["a", "b"], &[]))]);
        assert!(catalog.remove_provider("a").is_some() && catalog.remove_provider("a").is_none());
        assert_eq!(resolved(&catalog, "chat"), "chat b:own-gpt");
        assert_eq!(catalog.put_provider("any", provider(&[])), Ok(None));
        assert!(catalog.remove_provider("b").is_some());
        assert_eq!(resolved(&catalog, "chat"), "none", "nobody else gets what is meant for a route");
    }
}
