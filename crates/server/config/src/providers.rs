//! Validates provider and route documents, and converts them to and from their runtime types.

use std::collections::BTreeMap;
use std::time::Duration;

use tollgate_api::{
    FieldError, ModelDocument, ProviderDocument, ProviderKind, ProviderLimitsDocument, RouteDocument, RouteJitter,
    RouteOnLimit, RouteProviderDocument, RouteStrategy, Secret, validate_url,
};
use tollgate_llm as llm;
use tollgate_llm::{
    Jitter, Model, OnLimit, PriceOverride, Prices, Provider, ProviderLimits, Route, RouteProvider, Strategy,
};
use tollgate_text::{HIDDEN, is_secret_header};

use super::checks::in_range;
use super::outbound_proxy::{proxy_credentials, proxy_from_url};
use super::prices::{documents_from_prices, dollars, like_from_documents, micros, price_from_document};

/// Default timeout of a provider call.
const DEFAULT_TIMEOUT_MS: u64 = 600_000;
/// Maximum configurable timeout.
const MAX_TIMEOUT_MS: u64 = 3_600_000;

const MAX_ID_BYTES: usize = 32;
const MAX_MODELS: usize = 500;
const MAX_MODEL_BYTES: usize = 256;
const MAX_KEY_BYTES: usize = 4_096;
const MAX_HEADERS: usize = 16;
const MAX_CONFIG_BYTES: usize = 16 * 1024;
const MAX_ROUTE_PROVIDERS: usize = 32;

/// Reserved headers. They carry credentials, which must be stored encrypted, or are set on every call.
const OWN_HEADERS: [&str; 9] = [
    "api-key",
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "host",
    "proxy-authorization",
    "x-api-key",
    "x-goog-api-key",
];

/// Validates a provider document. Returns the ID and the provider, without its secrets.
///
/// # Errors
/// Reports the first invalid field.
pub fn provider_from_document(document: &ProviderDocument) -> Result<(String, Provider), FieldError> {
    let kind = kind_of(document.kind);
    let id = if document.id.is_empty() { tollgate_api::json_name(document.kind) } else { document.id.clone() };
    check_name("id", &id)?;
    let base_url = match (&document.base_url, kind.base_url()) {
        (Some(url), _) => checked_url(url)?,
        (None, Some(url)) => url.to_owned(),
        (None, None) => {
            return Err(FieldError::new("base_url", "is required: this provider kind has no default URL"));
        }
    };
    if document.models.len() > MAX_MODELS {
        return Err(FieldError::new("models", format!("must have at most {MAX_MODELS} entries")));
    }
    let models = document.models.iter().map(|(name, model)| {
        let model = model_from_document(name, model).map_err(|error| error.within(format!("models.{name}")))?;
        Ok((name.clone(), model))
    });
    let timeout_ms = document.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS);
    in_range("timeout_ms", &timeout_ms, &(1_000..=MAX_TIMEOUT_MS))?;
    document.idle_timeout_ms.map_or(Ok(()), |idle| in_range("idle_timeout_ms", &idle, &(100..=MAX_TIMEOUT_MS)))?;
    if document.other_models == Some(false) && document.models.is_empty() {
        return Err(FieldError::new("other_models", "cannot be false without `models`"));
    }
    check_headers(&document.headers)?;
    let is_key =
        |key: &str| !key.is_empty() && key.len() <= MAX_KEY_BYTES && key.bytes().all(|byte| byte.is_ascii_graphic());
    if document.api_key.as_ref().is_some_and(|key| !is_key(key.expose())) {
        return Err(FieldError::new(
            "api_key",
            "must be 1 to 4096 printable characters, without spaces or line breaks",
        ));
    }
    if document.config.as_ref().is_some_and(|config| config.get("api_key").is_some()) {
        return Err(FieldError::new(
            "config.api_key",
            "would be stored unencrypted: use the provider's `api_key` field",
        ));
    }
    let config = document.config.as_ref().map(ToString::to_string).unwrap_or_default();
    if config.len() > MAX_CONFIG_BYTES {
        return Err(FieldError::new("config", format!("must be at most {MAX_CONFIG_BYTES} bytes long")));
    }

    let provider = Provider {
        kind,
        base_url,
        api_key: None,
        models: models.collect::<Result<_, FieldError>>()?,
        limits: limits_from_document(document.limits)?,
        told_limits: BTreeMap::new(),
        timeout: Duration::from_millis(timeout_ms),
        headers: document.headers.clone(),
        is_private: document.private,
        config,
        prices: prices_from_document(document)?,
        other_models: document.other_models,
        proxy: document.proxy.as_ref().map(proxy_from_url).transpose()?,
        stream_usage: document.stream_usage,
        idle_timeout: document.idle_timeout_ms.map(Duration::from_millis),
        sealed_headers: BTreeMap::new(),
        like: like_from_documents(kind, &document.prices)?,
    };
    provider.limits(&id).map_err(|error| FieldError::new("limits", error.problem))?;
    Ok((id, provider))
}

/// A provider defined in the configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfiguredProvider {
    /// The provider ID.
    pub id: String,
    /// The provider, without its secrets.
    pub provider: Provider,
    /// The API key. `None` if the key is set through the HTTP API instead.
    pub api_key: Option<Secret>,
    /// The `user:password` of the provider's proxy.
    pub proxy_credentials: Option<Secret>,
}

/// The LLM providers and routes defined in the configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfiguredCatalog {
    /// The providers. IDs are unique.
    pub providers: Vec<ConfiguredProvider>,
    /// The routes and their names.
    pub routes: Vec<(String, Route)>,
}

impl ConfiguredCatalog {
    /// Returns the number of limits that the providers define.
    pub(crate) fn limit_count(&self) -> usize {
        self.providers.iter().map(|entry| entry.provider.limits(&entry.id).map_or(0, |limits| limits.len())).sum()
    }
}

/// Validates and converts the configured providers and routes.
///
/// # Errors
/// Reports the first invalid field.
pub(super) fn read_catalog(
    providers: &[ProviderDocument],
    routes: &[RouteDocument],
) -> Result<ConfiguredCatalog, FieldError> {
    let mut read: Vec<ConfiguredProvider> = Vec::new();
    for (index, document) in providers.iter().enumerate() {
        let within = |error: FieldError| error.within(format!("providers[{index}]"));
        let (id, provider) = provider_from_document(document).map_err(within)?;
        if read.iter().any(|other| other.id == id) {
            return Err(within(FieldError::new("id", "is already used by another provider")));
        }
        read.push(ConfiguredProvider {
            id,
            provider,
            api_key: document.api_key.clone(),
            proxy_credentials: proxy_credentials(document),
        });
    }

    let mut read_routes: Vec<(String, Route)> = Vec::new();
    for (index, document) in routes.iter().enumerate() {
        let within = |error: FieldError| error.within(format!("routes[{index}]"));
        let (name, route) = route_from_document(document).map_err(within)?;
        if read_routes.iter().any(|(other, _)| *other == name) {
            return Err(within(FieldError::new("name", "is already used by another route")));
        }
        let unknown = route.providers.iter().position(|wanted| read.iter().all(|provider| provider.id != wanted.id));
        if let Some(place) = unknown {
            return Err(within(FieldError::new(format!("providers[{place}].id"), "is not defined in `providers`")));
        }
        let provider = |id: &str| read.iter().find(|known| known.id == id).map(|known| &known.provider);
        check_route_models(&route, provider).map_err(within)?;
        read_routes.push((name, route));
    }
    Ok(ConfiguredCatalog { providers: read, routes: read_routes })
}

/// Converts a provider to its document, without its secrets.
pub fn document_from_provider(id: &str, provider: &Provider) -> ProviderDocument {
    let ProviderLimits { rpm, tpm, itpm, otpm, concurrency, per_window } = provider.limits;
    let (limit, time_window) = per_window.unzip();
    ProviderDocument {
        id: id.to_owned(),
        kind: document_kind(provider.kind),
        base_url: Some(provider.base_url.clone()),
        api_key: None,
        models: provider.models.iter().map(|(name, model)| (name.clone(), document_from_model(model))).collect(),
        limits: ProviderLimitsDocument { rpm, tpm, itpm, otpm, concurrency, limit, time_window },
        timeout_ms: Some(u64::try_from(provider.timeout.as_millis()).unwrap_or(MAX_TIMEOUT_MS)),
        headers: shown_headers(provider),
        private: provider.is_private,
        config: serde_json::from_str(&provider.config).ok(),
        prices: documents_from_prices(provider),
        other_models: provider.other_models,
        proxy: provider.proxy.as_ref().map(|proxy| Secret::new(&proxy.url)),
        stream_usage: provider.stream_usage,
        idle_timeout_ms: provider.idle_timeout.map(|idle| u64::try_from(idle.as_millis()).unwrap_or(MAX_TIMEOUT_MS)),
    }
}

fn shown_headers(provider: &Provider) -> BTreeMap<String, String> {
    let plain = provider.headers.iter().map(|(name, value)| {
        let shown = if is_secret_header(name, value) { HIDDEN } else { value };
        (name.clone(), shown.to_owned())
    });
    plain.chain(provider.sealed_headers.keys().map(|name| (name.clone(), HIDDEN.to_owned()))).collect()
}

/// Validates a route document. Returns the name and the route.
///
/// # Errors
/// Reports the first invalid field.
pub fn route_from_document(document: &RouteDocument) -> Result<(String, Route), FieldError> {
    check_name("name", &document.name)?;
    if !(1..=MAX_ROUTE_PROVIDERS).contains(&document.providers.len()) {
        return Err(FieldError::new("providers", format!("must have 1 to {MAX_ROUTE_PROVIDERS} entries")));
    }
    for (index, provider) in document.providers.iter().enumerate() {
        if document.providers[..index].iter().any(|other| other.id == provider.id) {
            return Err(FieldError::new(format!("providers[{index}].id"), "is listed twice"));
        }
    }
    if document.models.len() > MAX_MODELS {
        return Err(FieldError::new("models", format!("must have at most {MAX_MODELS} entries")));
    }
    if document
        .larger_model
        .as_ref()
        .is_some_and(|larger| !document.models.is_empty() && !document.models.contains(larger))
    {
        return Err(FieldError::new("larger_model", "must be one of `models`"));
    }
    check_provider_models(document)?;
    document.attempts.map_or(Ok(()), |attempts| in_range("attempts", &attempts, &(1..=10)))?;
    document.deadline_ms.map_or(Ok(()), |deadline| in_range("deadline_ms", &deadline, &(100..=MAX_TIMEOUT_MS)))?;

    let provider = |RouteProviderDocument { id, priority, weight, model }: &RouteProviderDocument| RouteProvider {
        id: id.clone(),
        priority: *priority,
        weight: *weight,
        model: model.clone(),
    };
    let route = Route {
        providers: document.providers.iter().map(provider).collect(),
        models: document.models.clone(),
        strategy: match document.strategy {
            RouteStrategy::Priority => Strategy::Priority,
            RouteStrategy::Weighted => Strategy::Weighted,
            RouteStrategy::LeastLoaded => Strategy::LeastLoaded,
            RouteStrategy::LowestCost => Strategy::LowestCost,
        },
        on_limit: match document.on_limit {
            RouteOnLimit::Wait => OnLimit::Wait,
            RouteOnLimit::Fallback => OnLimit::Fallback,
            RouteOnLimit::Fail => OnLimit::Fail,
        },
        attempts: document.attempts,
        deadline: document.deadline_ms.map(Duration::from_millis),
        jitter: match document.jitter {
            RouteJitter::Full => Jitter::Full,
            RouteJitter::Decorrelated => Jitter::Decorrelated,
        },
        cache: document.cache,
        deduplication: document.deduplication,
        larger_model: document.larger_model.clone(),
        hedge: document.hedge,
        translate: document.translate,
    };
    Ok((document.name.clone(), route))
}

fn check_provider_models(route: &RouteDocument) -> Result<(), FieldError> {
    if route.providers.iter().all(|provider| provider.model.is_none()) {
        return Ok(());
    }
    if route.larger_model.is_some() {
        return Err(FieldError::new("larger_model", "cannot be combined with a provider's `model`"));
    }
    for (index, provider) in route.providers.iter().enumerate() {
        let field = format!("providers[{index}].model");
        match &provider.model {
            Some(model) => check_model_name(&field, model)?,
            None if route.models.is_empty() => {
                return Err(FieldError::new(field, "is required if another provider has one and `models` is empty"));
            }
            None => {}
        }
    }
    Ok(())
}

/// Checks that each provider serves the model that the route names for it. `find` looks up a provider by ID.
///
/// # Errors
/// Reports the first model that is not served.
pub fn check_route_models<'a>(route: &Route, find: impl Fn(&str) -> Option<&'a Provider>) -> Result<(), FieldError> {
    for (index, RouteProvider { id, model, .. }) in route.providers.iter().enumerate() {
        if find(id).zip(model.as_ref()).is_some_and(|(provider, model)| provider.model(model).is_none()) {
            let problem = format!("is not among the `models` of provider {id}");
            return Err(FieldError::new(format!("providers[{index}].model"), problem));
        }
    }
    Ok(())
}

/// Converts a route to its document.
pub fn document_from_route(name: &str, route: &Route) -> RouteDocument {
    let provider = |RouteProvider { id, priority, weight, model }: &RouteProvider| RouteProviderDocument {
        id: id.clone(),
        priority: *priority,
        weight: *weight,
        model: model.clone(),
    };
    RouteDocument {
        name: name.to_owned(),
        providers: route.providers.iter().map(provider).collect(),
        models: route.models.clone(),
        strategy: match route.strategy {
            Strategy::Priority => RouteStrategy::Priority,
            Strategy::Weighted => RouteStrategy::Weighted,
            Strategy::LeastLoaded => RouteStrategy::LeastLoaded,
            Strategy::LowestCost => RouteStrategy::LowestCost,
        },
        on_limit: match route.on_limit {
            OnLimit::Wait => RouteOnLimit::Wait,
            OnLimit::Fallback => RouteOnLimit::Fallback,
            OnLimit::Fail => RouteOnLimit::Fail,
        },
        attempts: route.attempts,
        deadline_ms: route.deadline.map(|deadline| u64::try_from(deadline.as_millis()).unwrap_or(MAX_TIMEOUT_MS)),
        jitter: match route.jitter {
            Jitter::Full => RouteJitter::Full,
            Jitter::Decorrelated => RouteJitter::Decorrelated,
        },
        cache: route.cache,
        deduplication: route.deduplication,
        larger_model: route.larger_model.clone(),
        hedge: route.hedge,
        translate: route.translate,
    }
}

fn check_name(field: &str, name: &str) -> Result<(), FieldError> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    if (1..=MAX_ID_BYTES).contains(&name.len()) && name.bytes().all(fits) && !name.starts_with('.') {
        return Ok(());
    }
    Err(FieldError::new(field, "must be 1 to 32 characters of A-Z a-z 0-9 _ . - and not start with a dot"))
}

fn checked_url(url: &str) -> Result<String, FieldError> {
    validate_url("base_url", url, &["https://", "http://"])?;
    let authority = url.split('/').nth(2).unwrap_or_default();
    if authority.contains('@') {
        return Err(FieldError::new(
            "base_url",
            "must not contain credentials: use `api_key`, which is stored encrypted",
        ));
    }
    if url.contains(['?', '#']) {
        return Err(FieldError::new("base_url", "must have neither a query nor a fragment"));
    }
    Ok(url.trim_end_matches('/').to_owned())
}

fn check_headers(headers: &BTreeMap<String, String>) -> Result<(), FieldError> {
    if headers.len() > MAX_HEADERS {
        return Err(FieldError::new("headers", format!("must have at most {MAX_HEADERS} entries")));
    }
    for (name, value) in headers {
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if !is_name || OWN_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
            let problem = "names must use only A-Z a-z 0-9 - and not be reserved: put credentials in `api_key`";
            return Err(FieldError::new("headers", problem));
        }
        if value.len() > 1_024 || value.bytes().any(|byte| !(b' '..=b'~').contains(&byte)) {
            return Err(FieldError::new(format!("headers.{name}"), "must be at most 1024 printable ASCII characters"));
        }
    }
    Ok(())
}

fn limits_from_document(document: ProviderLimitsDocument) -> Result<ProviderLimits, FieldError> {
    let ProviderLimitsDocument { rpm, tpm, itpm, otpm, concurrency, limit, time_window } = document;
    let per_window = match (limit, time_window) {
        (Some(limit), Some(seconds)) => Some((limit, seconds)),
        (None, None) => None,
        (Some(_), None) => return Err(FieldError::new("limits.time_window", "is required with `limit`")),
        (None, Some(_)) => return Err(FieldError::new("limits.limit", "is required with `time_window`")),
    };
    let named = [("rpm", rpm), ("tpm", tpm), ("itpm", itpm), ("otpm", otpm), ("concurrency", concurrency)];
    match named.into_iter().find(|(_, limit)| *limit == Some(0)) {
        Some((name, _)) => Err(FieldError::new(format!("limits.{name}"), "must be at least 1; omit it for no limit")),
        None => Ok(ProviderLimits { rpm, tpm, itpm, otpm, concurrency, per_window }),
    }
}

fn check_model_name(field: &str, name: &str) -> Result<(), FieldError> {
    if !(1..=MAX_MODEL_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
        return Err(FieldError::new(field, format!("must be 1 to {MAX_MODEL_BYTES} printable bytes")));
    }
    Ok(())
}

fn prices_from_document(document: &ProviderDocument) -> Result<BTreeMap<String, PriceOverride>, FieldError> {
    let mut prices = BTreeMap::new();
    for (model, price) in &document.prices {
        let field = format!("prices.{model}");
        check_model_name(&field, model)?;
        prices.insert(model.clone(), price_from_document(price).map_err(|error| error.within(field))?);
    }

    // A stored model cannot hold a cache price without the other two.
    for model in document.models.values() {
        if let (None, Some(_), None) = (model.input_price, model.cached_input_price, model.output_price) {
            prices.entry(model.name.clone()).or_default().cached_input = micros("models", model.cached_input_price)?;
        }
    }
    if prices.len() > MAX_MODELS {
        return Err(FieldError::new("prices", format!("must have at most {MAX_MODELS} entries")));
    }
    Ok(prices)
}

fn model_from_document(name: &str, document: &ModelDocument) -> Result<Model, FieldError> {
    check_model_name("name", name)?;
    check_model_name("name", &document.name)?;
    let input = micros("input_price", document.input_price)?;
    let cached_input = micros("cached_input_price", document.cached_input_price)?;
    let output = micros("output_price", document.output_price)?;
    Ok(Model {
        name: document.name.clone(),
        context_window: document.context_window,
        prices: Prices::new(input, cached_input, output),
    })
}

fn document_from_model(model: &Model) -> ModelDocument {
    let prices = model.prices.map(Prices::to_override).unwrap_or_default();
    ModelDocument {
        name: model.name.clone(),
        context_window: model.context_window,
        input_price: prices.input.map(dollars),
        cached_input_price: prices.cached_input.map(dollars),
        output_price: prices.output.map(dollars),
    }
}

fn kind_of(written: ProviderKind) -> llm::ProviderKind {
    match written {
        ProviderKind::OpenAi => llm::ProviderKind::OpenAi,
        ProviderKind::AzureOpenAi => llm::ProviderKind::AzureOpenAi,
        ProviderKind::Anthropic => llm::ProviderKind::Anthropic,
        ProviderKind::Gemini => llm::ProviderKind::Gemini,
        ProviderKind::DeepSeek => llm::ProviderKind::DeepSeek,
        ProviderKind::OpenAiCompatible => llm::ProviderKind::OpenAiCompatible,
    }
}

/// Converts a provider kind to its wire type.
pub fn document_kind(kind: llm::ProviderKind) -> ProviderKind {
    match kind {
        llm::ProviderKind::OpenAi => ProviderKind::OpenAi,
        llm::ProviderKind::AzureOpenAi => ProviderKind::AzureOpenAi,
        llm::ProviderKind::Anthropic => ProviderKind::Anthropic,
        llm::ProviderKind::Gemini => ProviderKind::Gemini,
        llm::ProviderKind::DeepSeek => ProviderKind::DeepSeek,
        llm::ProviderKind::OpenAiCompatible => ProviderKind::OpenAiCompatible,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(json: &str) -> ProviderDocument {
        serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"))
    }

    #[test]
    fn a_provider_is_shown_as_it_was_written() {
        let all = r#"{
            "id": "main", "kind": "azure_openai", "base_url": "https://a.example/openai/v1/",
            "models": {"gpt": {"name": "gpt-4o", "context_window": 128000, "input_price": 2.5, "output_price": 10.0}},
            "limits": {"rpm": 500, "tpm": 90000, "limit": 7, "time_window": 10}, "timeout_ms": 60000,
            "headers": {"OpenAI-Organization": "org-1"}, "config": {"region": "eu"},
            "prices": {"o*": {"input": 0.075, "cache_read": 0, "max_output_tokens": 9}}, "other_models": true,
            "proxy": "http://[::1]:3128", "stream_usage": false, "idle_timeout_ms": 500
        }"#;
        let (id, provider) = provider_from_document(&document(all)).expect("it is one");
        let shown = document_from_provider(&id, &provider);
        assert_eq!(
            shown,
            ProviderDocument { base_url: Some("https://a.example/openai/v1".to_owned()), ..document(all) }
        );
        assert_eq!(
            provider.models["gpt"].prices.map(|prices| (prices.input, prices.output)),
            Some((2_500_000, 10_000_000))
        );

        let (id, provider) = provider_from_document(&document(r#"{"kind": "openai"}"#)).expect("it needs no more");
        assert_eq!((id.as_str(), provider.base_url.as_str()), ("openai", "https://api.openai.com/v1"));
    }

    #[test]
    fn a_lone_cache_price_becomes_an_override() {
        let lone = document(r#"{"kind": "openai", "models": {"a": {"name": "b", "cached_input_price": 0.5}}}"#);
        let (_, provider) = provider_from_document(&lone).expect("the provider is valid");
        assert_eq!(provider.prices["b"], PriceOverride { cached_input: Some(500_000), ..PriceOverride::default() });
    }

    #[test]
    fn a_provider_that_cannot_be_names_the_field() {
        for (fields, expected) in [
            (r#""kind": "openai_compatible""#, "base_url"),
            (r#""kind": "openai", "base_url": "ftp://a""#, "base_url"),
            (r#""kind": "openai", "base_url": "https://user:key@a.example/v1""#, "base_url"),
            (r#""kind": "openai", "base_url": "https://a.example/v1?key=1""#, "base_url"),
            (r#""kind": "openai", "id": "a/b""#, "id"),
            (r#""kind": "openai", "limits": {"tpm": 0}"#, "limits.tpm"),
            (r#""kind": "openai", "limits": {"limit": 5}"#, "limits.time_window"),
            (r#""kind": "openai", "limits": {"tpm": 18446744073709551615}"#, "limits"),
            (r#""kind": "openai", "headers": {"Authorization": "Bearer sk"}"#, "headers"),
            (r#""kind": "openai", "headers": {"X-A": "a\nb"}"#, "headers.X-A"),
            (r#""kind": "openai", "models": {"a": {"name": ""}}"#, "models.a.name"),
            (r#""kind": "openai", "models": {"a": {"name": "a", "input_price": -1}}"#, "models.a.input_price"),
            (r#""kind": "openai", "timeout_ms": 1"#, "timeout_ms"),
            (r#""kind": "openai", "idle_timeout_ms": 0"#, "idle_timeout_ms"),
            (r#""kind": "openai", "other_models": false"#, "other_models"),
            (r#""kind": "openai", "prices": {"a": {}}"#, "prices.a"),
            (r#""kind": "openai", "prices": {"a": {"input": -1}}"#, "prices.a.input"),
            (r#""kind": "openai", "prices": {"a": {"output": 1e-7}}"#, "prices.a.output"),
            (r#""kind": "openai", "prices": {"a": {"max_output_tokens": 0}}"#, "prices.a.max_output_tokens"),
            (r#""kind": "openai", "proxy": "socks5://a:1""#, "proxy"),
            (r#""kind": "openai", "proxy": "http://a/path""#, "proxy"),
            (r#""kind": "openai", "proxy": "http://:1""#, "proxy"),
            (r#""kind": "openai", "proxy": "http://user:1/2@a""#, "proxy"),
            (r#""kind": "openai", "proxy": "http://…@a""#, "proxy"),
            (r#""kind": "openai", "api_key": "sk-1\n""#, "api_key"),
            (r#""kind": "openai", "api_key": """#, "api_key"),
        ] {
            let error = provider_from_document(&document(&format!("{{{fields}}}"))).expect_err(fields);
            assert_eq!(error.field, expected, "{fields}");
        }
    }

    #[test]
    fn a_route_is_shown_as_it_was_written_or_names_the_field_that_cannot_be() {
        let document = |json: &str| serde_json::from_str::<RouteDocument>(json).expect("it has the shape of a route");
        let all = document(
            r#"{"name": "chat", "providers": [{"id": "a", "priority": 1, "weight": 2}, {"id": "b"}], "models": ["m"],
            "strategy": "lowest_cost", "on_limit": "fallback", "attempts": 2, "deadline_ms": 5000}"#,
        );
        let (name, route) = route_from_document(&all).expect("it is one");
        assert_eq!(document_from_route(&name, &route), all);
        for (json, expected) in [
            (r#"{"name": "", "providers": [{"id": "a"}]}"#, "name"),
            (r#"{"name": "a", "providers": []}"#, "providers"),
            (r#"{"name": "a", "providers": [{"id": "a", "model": ""}]}"#, "providers[0].model"),
            (r#"{"name": "a", "providers": [{"id": "a", "model": "m"}, {"id": "b"}]}"#, "providers[1].model"),
            (r#"{"name": "a", "providers": [{"id": "a", "model": "m"}], "larger_model": "n"}"#, "larger_model"),
            (r#"{"name": "a", "providers": [{"id": "a"}, {"id": "a"}]}"#, "providers[1].id"),
            (r#"{"name": "a", "providers": [{"id": "a"}], "attempts": 0}"#, "attempts"),
            (r#"{"name": "a", "providers": [{"id": "a"}], "deadline_ms": 1}"#, "deadline_ms"),
        ] {
            assert_eq!(route_from_document(&document(json)).expect_err(json).field, expected, "{json}");
        }
    }
}
