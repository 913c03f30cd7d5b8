//! Lists the model names that a caller can use.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use tollgate_llm::{Catalog, Resolved, Route};

use crate::fallback_stage::eligible;
use crate::relay::Host;
use crate::{Call, LlmProxy};

impl LlmProxy {
    /// Maps each `model` that is valid in a call like this one to the route or provider that serves it.
    pub fn models<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, BTreeMap<String, String>> {
        Box::pin(async move {
            let catalog = self.caller.api_service.node().catalog();
            self.caller.model_lists.retain(&catalog);
            let mut lists = Vec::new();
            for (id, provider) in catalog.providers() {
                lists.push(self.served_by(&catalog, call, Host { id: id.clone(), provider: Arc::clone(provider) }));
            }
            let mut models: BTreeMap<_, _> = join_all(lists).await.into_iter().flatten().collect();
            let routes = catalog.routes().keys().filter(|name| callable(&catalog, call, name).is_some());
            models.extend(routes.map(|name| (name.clone(), name.clone())));
            models
        })
    }

    /// Returns the route or provider that serves `wanted`, if the caller may use it and the model is known to exist.
    pub fn model<'a>(&'a self, call: &'a Call<'a>, wanted: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let catalog = self.caller.api_service.node().catalog();
            self.caller.model_lists.retain(&catalog);
            let Resolved { route, settings, model, candidates } = callable(&catalog, call, wanted)?;
            if catalog.routes().contains_key(wanted) {
                return Some(route);
            }
            for candidate in candidates {
                let host = Host { id: candidate.id, provider: candidate.provider };
                if settings.models.contains(&model) || self.caller.models_of(&host).await.contains(&model) {
                    return Some(route);
                }
            }
            None
        })
    }

    /// Lists a provider's models. A name is qualified if it would not reach the provider otherwise.
    async fn served_by(&self, catalog: &Catalog, call: &Call<'_>, host: Host) -> Vec<(String, String)> {
        let has_host = |route: &Route| route.providers.iter().any(|entry| entry.id == host.id);
        let routes: Vec<_> = catalog.routes().iter().filter(|(_, route)| has_host(route)).collect();
        let mut qualifiers: Vec<&String> = routes.iter().map(|(name, _)| *name).collect();
        qualifiers.extend((!host.provider.is_private).then_some(&host.id));
        if qualifiers.is_empty() {
            return Vec::new();
        }
        let mut models = self.caller.models_of(&host).await;
        models.extend(routes.iter().flat_map(|(_, route)| route.models.clone()));

        let mut served = Vec::new();
        for model in models {
            // Resolving a name scans all routes, and a long list must not stall other requests.
            tokio::task::consume_budget().await;
            let qualified = qualifiers.iter().map(|qualifier| format!("{qualifier}/{model}"));
            served.extend(std::iter::once(model.clone()).chain(qualified).find_map(|name| {
                let found = callable(catalog, call, &name).filter(|found| found.model == model)?;
                found.candidates.iter().any(|candidate| candidate.id == host.id).then_some((name, found.route))
            }));
        }
        served
    }
}

fn callable(catalog: &Catalog, call: &Call<'_>, name: &str) -> Option<Resolved> {
    eligible(catalog.resolve(name).ok()?, call, None).ok()
}
