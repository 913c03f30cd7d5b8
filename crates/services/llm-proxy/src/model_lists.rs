//! Fetches and caches the model lists of providers that serve any model.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::{Instant, timeout};
use tollgate_llm::{Catalog, Provider, ProviderKind, WireForm};

use crate::caller::Caller;
use crate::relay::Host;

/// Timeout of a fetch. A client waits for the slowest provider.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long a list is cached, and the delay before a failed fetch is retried.
const TTL: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_secs(15);

/// Maximum number of models per provider, and length of a name. The rest are omitted.
const MAX_MODELS: usize = 1_000;
const MAX_NAME_BYTES: usize = 192;

/// One list for each provider of the catalog. Its lock makes concurrent callers share a fetch.
#[derive(Default)]
pub(crate) struct ModelLists(Mutex<BTreeMap<String, (Arc<Provider>, SharedList)>>);

type SharedList = Arc<tokio::sync::Mutex<List>>;

#[derive(Default)]
struct List {
    models: Vec<String>,
    fresh_until: Option<Instant>,
}

impl ModelLists {
    /// Drops the lists of providers that were changed or removed.
    pub(crate) fn retain(&self, catalog: &Catalog) {
        self.0.lock().retain(|id, (provider, _)| catalog.provider(id) == Some(&**provider));
    }

    fn of(&self, host: &Host) -> SharedList {
        let mut lists = self.0.lock();
        Arc::clone(&lists.entry(host.id.clone()).or_insert_with(|| (Arc::clone(&host.provider), Arc::default())).1)
    }
}

impl Caller {
    /// Returns a provider's configured models, and those that it last reported if it serves any model.
    pub(crate) async fn models_of(&self, host: &Host) -> Vec<String> {
        let (configured, serves_any) = (host.provider.models.keys(), host.provider.model("").is_some());

        // Azure lists base models, but serves only deployments.
        if !serves_any || host.provider.kind == ProviderKind::AzureOpenAi {
            return configured.cloned().collect();
        }
        let shared = self.model_lists.of(host);
        let mut list = shared.lock().await;
        if list.fresh_until.is_none_or(|until| until <= Instant::now()) {
            if let Ok(Some(models)) = timeout(TIMEOUT, self.fetch_models(host)).await {
                *list = List { models, fresh_until: Some(Instant::now() + TTL) };
            } else {
                tracing::debug!(provider = %host.id, "failed to list provider models");
                list.fresh_until = Some(Instant::now() + RETRY_DELAY);
            }
        }
        configured.chain(&list.models).cloned().collect()
    }

    async fn fetch_models(&self, host: &Host) -> Option<Vec<String>> {
        #[derive(Deserialize)]
        struct Entry {
            id: String,
        }
        #[derive(Deserialize)]
        struct Page {
            data: Vec<Entry>,
        }

        let kind = host.provider.kind;
        let (form, path) = if kind == ProviderKind::Anthropic {
            (WireForm::Anthropic, "v1/models?limit=1000")
        } else {
            (WireForm::OpenAi, "models")
        };
        let body = self.look_up(host, form, path, &[]).await.ok()?;

        // Some servers return a bare array.
        let entries =
            serde_json::from_slice(&body).map(|page: Page| page.data).or_else(|_| serde_json::from_slice(&body));
        let prefix = if kind == ProviderKind::Gemini { "models/" } else { "" };
        let names = entries.ok()?.into_iter().map(|Entry { id }| id.strip_prefix(prefix).unwrap_or(&id).to_owned());
        let is_valid = |name: &String| (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control);
        Some(names.filter(is_valid).take(MAX_MODELS).collect())
    }
}
