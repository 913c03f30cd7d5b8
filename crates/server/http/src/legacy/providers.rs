//! Legacy API handlers for providers.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::body::Raw;
use crate::llm::provider_changes::{Kept, add_provider, replace_provider};
use crate::parameters::Name;
use crate::respond::{ProblemResponse, bad_field, change_problem, not_found, problem};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Value, json};
use tollgate_api::{
    ModelDocument, Problem, ProviderDocument, ProviderKind, ProviderLimitsDocument, QueueAnswer, QueueChange,
    RawObject, Secret, parse_json,
};
use tollgate_api_service::ApiService;
use tollgate_config::document_from_provider;

use super::forms::{done, or_default};
use super::provider_config::ProviderConfig;
use super::warnings::Warnings;
use crate::jobs::authorized_jobs::AuthorizedJobs;
use crate::jobs::problems::refused;

/// Default `time_window`, in seconds.
const DEFAULT_WINDOW_S: u64 = 60;

/// Maximum length of an ID derived from a name. Leaves space for a numeric suffix.
const MAX_ID_CHARACTERS: usize = 28;

/// Keys that store legacy fields in a provider's `config`.
const NAME: &str = "provider_name";
const QUEUE: &str = "queue_id";

/// A provider in the legacy format.
#[derive(Clone, Debug, Deserialize)]
#[serde(expecting = "an object with `provider_name` and `provider_type`")]
pub(super) struct LegacyProvider {
    provider_name: String,
    #[serde(default, deserialize_with = "or_default")]
    provider_type: String,
    #[serde(default)]
    api_key: Option<Secret>,
    /// Requests in each `time_window`, which is in seconds.
    #[serde(default)]
    limit: Option<u64>,
    #[serde(default)]
    time_window: Option<u64>,
    #[serde(default, deserialize_with = "or_default")]
    config: ProviderConfig,
    #[serde(default)]
    queue_id: Option<String>,
}

impl LegacyProvider {
    /// Returns the default model.
    pub(super) fn model(&self) -> Option<&str> {
        self.config.model()
    }

    /// Returns the system prompt. That of a queue's first provider becomes the queue's.
    pub(super) fn system_prompt(&self) -> Option<&str> {
        self.config.system_prompt()
    }

    /// Names the `sent` fields that have no effect in a queue with this system prompt.
    pub(super) fn warn(&self, warnings: &mut Warnings, place: &str, sent: &RawObject, system_prompt: Option<&str>) {
        let known = [NAME, QUEUE, "api_key", "config", "limit", "provider_type"];
        warnings.check(place, sent, |name| known.contains(&name) || name == "time_window" && self.limit.is_some());
        let config = sent.get("config").and_then(|config| config.parse()).unwrap_or_default();
        warnings.check(&format!("{place}config."), &config, |name| self.config.uses(name, system_prompt));
    }

    /// Converts to a native provider document. `model` is the queue's model name, which becomes an alias for this
    /// provider's model.
    fn document(&self, id: String, queue: &str, model: Option<&str>) -> Result<ProviderDocument, ProblemResponse> {
        let endpoint = self.config.endpoint();
        let kind = kind_of(&self.provider_type, endpoint.is_some()).ok_or_else(|| {
            bad_field("provider_type", "is unknown: for an OpenAI-compatible provider, set `config.endpoint`")
        })?;
        let own = |name: &str| ModelDocument { name: name.to_owned(), ..ModelDocument::default() };
        let models = match (model, self.model()) {
            (Some(asked), Some(name)) if asked != name => {
                BTreeMap::from([(asked.to_owned(), own(name)), (name.to_owned(), own(name))])
            }
            _ => BTreeMap::new(),
        };
        let mut notes = self.config.stored();
        let key_in_notes = notes.remove("api_key").and_then(|key| serde_json::from_value(key).ok());
        notes.insert(NAME.to_owned(), self.provider_name.as_str().into());
        notes.insert(QUEUE.to_owned(), queue.into());
        Ok(ProviderDocument {
            id,
            base_url: endpoint.map(|endpoint| base_url(kind, endpoint)),
            api_key: self.api_key.clone().or(key_in_notes),
            models,
            timeout_ms: self.config.timeout_ms(),
            headers: self.config.headers(),
            limits: limits(self.limit, self.time_window),
            // Keep this provider from capturing the model names that clients of other APIs use.
            private: true,
            config: Some(notes.into()),
            ..ProviderDocument::new(kind)
        })
    }
}

fn limits(limit: Option<u64>, time_window: Option<u64>) -> ProviderLimitsDocument {
    let time_window = limit.map(|_| time_window.unwrap_or(DEFAULT_WINDOW_S));
    ProviderLimitsDocument { limit, time_window, ..ProviderLimitsDocument::default() }
}

/// Maps a legacy provider type to its kind. Returns `None` for an unknown type without an endpoint.
fn kind_of(provider_type: &str, has_endpoint: bool) -> Option<ProviderKind> {
    Some(match provider_type.to_ascii_lowercase().as_str() {
        "openai" | "" => ProviderKind::OpenAi,
        "azure" | "azure_openai" | "azureopenai" => ProviderKind::AzureOpenAi,
        "anthropic" | "claude" => ProviderKind::Anthropic,
        "gemini" | "google" => ProviderKind::Gemini,
        "deepseek" => ProviderKind::DeepSeek,
        _ if has_endpoint => ProviderKind::OpenAiCompatible,
        _ => return None,
    })
}

/// Converts a legacy endpoint, which omits the API version, to the base URL that the provider's SDK uses.
fn base_url(kind: ProviderKind, endpoint: &str) -> String {
    let endpoint = endpoint.trim_end_matches('/');
    let version = match kind {
        ProviderKind::AzureOpenAi => "/openai/v1",
        ProviderKind::Anthropic | ProviderKind::Gemini => "",
        ProviderKind::OpenAi | ProviderKind::DeepSeek | ProviderKind::OpenAiCompatible => "/v1",
    };
    if endpoint.ends_with("/v1") { endpoint.to_owned() } else { format!("{endpoint}{version}") }
}

/// Derives an unused provider ID from a name.
fn new_id(api_service: &ApiService, name: &str) -> String {
    let fits = |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | '-');
    let id = name.chars().take(MAX_ID_CHARACTERS).map(|character| if fits(character) { character } else { '-' });
    let id = id.collect::<String>().to_ascii_lowercase();
    let id = if id.is_empty() { "provider".to_owned() } else { id };
    let catalog = api_service.node().catalog();
    let numbered = (2..).map(|number| format!("{id}-{number}"));
    let mut ids = [id.clone()].into_iter().chain(numbered);
    ids.find(|id| !catalog.providers().contains_key(id)).expect("there are fewer providers than numbers")
}

/// Adds a provider for a queue whose messages request `model`. Returns the provider ID.
pub(super) async fn add(
    api_service: &ApiService,
    provider: &LegacyProvider,
    queue: &str,
    model: Option<&str>,
) -> Result<String, ProblemResponse> {
    let document = provider.document(new_id(api_service, &provider.provider_name), queue, model)?;
    add_provider(api_service, &document).await
}

/// Deletes providers and logs any failure. An operator can delete the remaining ones later.
pub(super) async fn remove(api_service: &ApiService, ids: &[String]) {
    for id in ids {
        if let Err(error) = api_service.node().providers().delete(id.clone()).await {
            tracing::warn!(provider = id, %error, "failed to delete orphaned provider");
        }
    }
}

fn shown(api_service: &ApiService, id: &str) -> Option<Value> {
    let catalog = api_service.node().catalog();
    let document = document_from_provider(id, catalog.provider(id)?);
    let mut config = ProviderConfig::of(catalog.provider(id)?).shown();
    let (name, queue) = (config.remove(NAME), config.remove(QUEUE));
    Some(json!({
        "provider_id": id,
        "provider_name": name.unwrap_or_else(|| id.into()),
        "provider_type": document.kind,
        "queue_id": queue,
        "limit": document.limits.limit,
        "time_window": document.limits.time_window,
        "config": config,
    }))
}

/// True if a queue has this provider.
pub(super) fn has(queue: &QueueAnswer, id: &str) -> bool {
    queue.settings.providers.iter().flatten().any(|other| other == id)
}

/// The providers of a queue.
pub(super) fn of_queue(api_service: &ApiService, queue: &QueueAnswer) -> Vec<Value> {
    queue.settings.providers.iter().flatten().filter_map(|id| shown(api_service, id)).collect()
}

/// Ids of the providers that were made for a queue.
pub(super) fn made_for(api_service: &ApiService, queue: &str) -> Vec<String> {
    let catalog = api_service.node().catalog();
    let is_of_queue = |id: &&String| shown(api_service, id).is_some_and(|provider| provider[QUEUE] == queue);
    catalog.providers().keys().filter(is_of_queue).cloned().collect()
}

/// All providers.
pub(super) async fn list(State(api_service): State<Arc<ApiService>>) -> Json<Value> {
    let catalog = api_service.node().catalog();
    let providers: Vec<Value> = catalog.providers().keys().filter_map(|id| shown(&api_service, id)).collect();
    done("", json!({"providers": providers}))
}

/// Adds a provider, to a queue if one is named.
pub(super) async fn create(
    State(api_service): State<Arc<ApiService>>,
    AuthorizedJobs(jobs): AuthorizedJobs,
    Raw(body): Raw,
) -> Result<Response, ProblemResponse> {
    let provider: LegacyProvider = parse_json(&body).map_err(Problem::from)?;
    let queue = match &provider.queue_id {
        Some(queue) => Some(jobs.queue(queue).await.map_err(refused)?),
        None => None,
    };
    let model = queue.as_ref().and_then(|queue| queue.settings.model.as_deref());
    let is_first = queue.as_ref().is_some_and(|queue| queue.settings.providers.is_none());
    let system_prompt = provider.system_prompt().filter(|_| is_first).map(str::to_owned);
    let applied = system_prompt.as_deref().or_else(|| queue.as_ref()?.settings.system_prompt.as_deref());
    let mut warnings = Warnings::default();
    provider.warn(&mut warnings, "", &parse_json(&body).map_err(Problem::from)?, applied);

    let id = add(&api_service, &provider, provider.queue_id.as_deref().unwrap_or_default(), model).await?;
    if let Some((queue, name)) = queue.zip(provider.queue_id.as_deref()) {
        let catalog = api_service.node().catalog();
        let others = queue.settings.providers.into_iter().flatten().filter(|id| catalog.provider(id).is_some());
        let providers = others.chain([id.clone()]).collect();
        let model = queue.settings.model.or_else(|| provider.model().map(str::to_owned));
        let change = QueueChange { providers: Some(providers), model, system_prompt, ..QueueChange::default() };
        if let Err(error) = jobs.change_queue(name, &change).await {
            remove(&api_service, &[id]).await;
            return Err(refused(error));
        }
    }
    let provider = shown(&api_service, &id).unwrap_or_default();
    Ok((StatusCode::CREATED, done("provider created", warnings.attach(provider))).into_response())
}

/// Changes the given fields of a provider.
pub(super) async fn update(
    State(api_service): State<Arc<ApiService>>,
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(id): Name,
    Raw(body): Raw,
) -> Result<Json<Value>, ProblemResponse> {
    let change: RawObject = parse_json(&body).map_err(Problem::from)?;
    let after = changed(&api_service, &id, &change)?;

    // A queue's first provider determines its model name. The other providers use that name as an alias.
    let queue = match after.queue_id.as_deref() {
        Some("") | None => None,
        Some(name) => jobs.queue(name).await.ok().filter(|queue| has(queue, &id)),
    };
    let name = after.queue_id.clone().unwrap_or_default();
    let of_queue: Vec<String> = queue.iter().flat_map(|queue| queue.settings.providers.clone()).flatten().collect();
    let mut applied = queue.as_ref().and_then(|queue| queue.settings.system_prompt.clone());
    let before = queue.and_then(|queue| queue.settings.model);
    let model = if of_queue.first() == Some(&id) {
        after.model().map(str::to_owned).or(before.clone())
    } else {
        before.clone()
    };
    let keeps_key = change.get("api_key").is_none() && !after.config.settings.contains_key("api_key");
    replace(&api_service, after.document(id.clone(), &name, model.as_deref())?, keeps_key).await?;
    if model != before {
        for other in of_queue.iter().filter(|other| **other != id) {
            let document = changed(&api_service, other, &RawObject::default())?.document(
                other.clone(),
                &name,
                model.as_deref(),
            )?;
            replace(&api_service, document, true).await?;
        }
        jobs.change_queue(&name, &QueueChange { model, ..QueueChange::default() }).await.map_err(refused)?;
    }

    let config: RawObject = change.get("config").and_then(|config| config.parse()).unwrap_or_default();
    if of_queue.first() == Some(&id) && config.get("system_prompt").is_some() {
        applied = Some(after.system_prompt().unwrap_or_default().to_owned());
        let change = QueueChange { system_prompt: applied.clone(), ..QueueChange::default() };
        jobs.change_queue(&name, &change).await.map_err(refused)?;
    }
    let mut warnings = Warnings::default();
    after.warn(&mut warnings, "", &change, applied.as_deref());
    if change.get(QUEUE).and_then(|queue| queue.parse::<String>()).is_some_and(|queue| queue != name) {
        warnings.ignore("", QUEUE);
    }
    Ok(done("provider updated", warnings.attach(shown(&api_service, &id).unwrap_or_default())))
}

/// Replaces a provider, but keeps its prices, proxy and stream settings, which the legacy format lacks.
async fn replace(
    api_service: &ApiService,
    mut document: ProviderDocument,
    keeps_key: bool,
) -> Result<(), ProblemResponse> {
    if let Some(before) = api_service.node().catalog().provider(&document.id) {
        let ProviderDocument { prices, stream_usage, idle_timeout_ms, .. } =
            document_from_provider(&document.id, before);
        document = ProviderDocument { prices, stream_usage, idle_timeout_ms, ..document };
    }
    replace_provider(api_service, &document.id, &document, Kept { api_key: keeps_key, proxy: true }).await
}

/// Returns the provider with `change` applied. `config` is merged instead of replaced.
fn changed(api_service: &ApiService, id: &str, change: &RawObject) -> Result<LegacyProvider, ProblemResponse> {
    let before = shown(api_service, id).ok_or_else(|| not_found(format!("provider {id:?} not found")))?;
    let mut fields = before.as_object().cloned().unwrap_or_default();
    fields.extend(change.iter().map(|(name, value)| (name.to_owned(), value.parse().unwrap_or_default())));
    fields.insert(QUEUE.to_owned(), before[QUEUE].clone());
    fields.remove("config");
    let after: LegacyProvider = parse_json(Value::Object(fields).to_string().as_bytes()).map_err(Problem::from)?;

    let mut config = api_service.node().catalog().provider(id).map(ProviderConfig::of).unwrap_or_default();
    if let Some(change) = change.get("config").filter(|config| !config.is_null()) {
        let change = change.parse().ok_or_else(|| bad_field("config", "must be a JSON object"))?;
        config = config.merged(&change).map_err(|error| Problem::from(error.within("config")))?;
    }
    Ok(LegacyProvider { config, ..after })
}

/// Removes a provider, unless it is the only one of a queue.
pub(super) async fn delete(
    State(api_service): State<Arc<ApiService>>,
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(id): Name,
) -> Result<Json<Value>, ProblemResponse> {
    for queue in jobs.queues().await.map_err(refused)?.into_iter().filter(|queue| has(queue, &id)) {
        let name = queue.settings.name.unwrap_or_default();
        let others: Vec<_> = queue.settings.providers.into_iter().flatten().filter(|other| *other != id).collect();
        if others.is_empty() {
            let detail = format!("cannot delete the only provider of queue {name}; add another or delete the queue");
            return Err(problem(StatusCode::CONFLICT, detail).into());
        }
        let change = QueueChange { providers: Some(others), ..QueueChange::default() };
        jobs.change_queue(&name, &change).await.map_err(refused)?;
    }
    api_service.node().providers().delete(id.clone()).await.map_err(|error| change_problem(&error))?;
    Ok(done("provider deleted", json!({"provider_id": id})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_the_version_that_they_were_given_without() {
        for (provider_type, endpoint, expected) in [
            ("OpenAI", "http://gateway:9080", Some("http://gateway:9080/v1")),
            ("openai", "http://gateway:9080/v1/", Some("http://gateway:9080/v1")),
            ("azure", "https://me.openai.azure.com/", Some("https://me.openai.azure.com/openai/v1")),
            ("anthropic", "https://api.anthropic.com", Some("https://api.anthropic.com")),
            ("ollama", "http://localhost:11434", Some("http://localhost:11434/v1")),
        ] {
            let url = kind_of(provider_type, true).map(|kind| base_url(kind, endpoint));
            assert_eq!(url.as_deref(), expected, "{provider_type}");
        }
        assert_eq!(kind_of("ollama", false), None);
    }
}
