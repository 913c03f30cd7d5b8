//! Proxies LLM calls in the providers' own API formats, so that a client only has to change its base URL.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Extension, Path, Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};
use tollgate_api::headers::retry_after;
use tollgate_api::{FieldError, Labels, LlmCacheWishes, LlmCallKind, LlmCallRequest, Problem, validate_labels};
use tollgate_gateway::{Grant, TOKEN_LABEL};
use tollgate_llm::{CacheControl, Operation, WireForm};
use tollgate_llm_proxy::{Answer, AnswerBody, Attempts, Call, CallError, LlmProxy};

use crate::access::refusal;
use crate::body::Raw;
use crate::render::verdict_response;
use crate::respond::{FullResponse, JSON, ProblemResponse, RETRY_AFTER, acquire_problem, problem};

/// Path prefix of each API format.
const OPENAI: &str = "/openai/";
const ANTHROPIC: &str = "/anthropic/";

/// The header for labels, such as `user=42, tier=pro`. Provider formats have no field for them.
const LABELS: &str = "x-tollgate-labels";

/// Headers for the call's context, such as the calling function, and for cache directives, such as `ttl=600`.
const CONTEXT: &str = "x-tollgate-context";
const CACHE: &str = "x-tollgate-cache";

/// Request headers that are forwarded to providers.
const PASSED_ON: [&str; 3] = ["anthropic-beta", "anthropic-version", "openai-beta"];

const DAY: Duration = Duration::from_secs(86_400);

/// Maximum size of an error body to translate.
const MAX_PROBLEM_BYTES: usize = 1 << 20;

/// The paths of the calls.
pub(crate) const OPERATIONS: [(&str, Operation); 6] = [
    ("/openai/v1/chat/completions", Operation::ChatCompletions),
    ("/openai/v1/completions", Operation::Completions),
    ("/openai/v1/responses", Operation::Responses),
    ("/openai/v1/embeddings", Operation::Embeddings),
    ("/anthropic/v1/messages", Operation::Messages),
    ("/anthropic/v1/messages/count_tokens", Operation::CountTokens),
];

/// Looks up the first value of a request header.
type Headers<'a> = &'a (dyn Fn(&str) -> Option<&'a [u8]> + Sync);

/// Returns whether a path belongs to the LLM proxy.
pub(crate) fn is_call(path: &str) -> bool {
    path == "/v1/llm/call" || form_of(path).is_some()
}

fn form_of(path: &str) -> Option<WireForm> {
    if path.starts_with(OPENAI) {
        Some(WireForm::OpenAi)
    } else {
        path.starts_with(ANTHROPIC).then_some(WireForm::Anthropic)
    }
}

/// Returns the routes for LLM calls and model lists.
pub(crate) fn router(proxy: Arc<LlmProxy>) -> Router {
    let router = OPERATIONS.into_iter().fold(Router::new(), |router, (path, operation)| {
        let handler = async move |State(proxy): State<Arc<_>>, Extension(grant), headers: HeaderMap, Raw(body)| {
            let header = |name: &str| Some(headers.get(name)?.as_bytes());
            call(&proxy, &grant, operation, &header, &body).await.map(response)
        };
        router.route(path, post(handler))
    });
    let router =
        router.route("/openai/v1/models", get(openai_models)).route("/openai/v1/models/{*model}", get(openai_model));
    router.route("/anthropic/v1/models", get(anthropic_models)).with_state(proxy)
}

/// Adds middleware that rewrites errors on provider routes in the provider's format.
pub(crate) fn with_errors_of_providers(router: Router) -> Router {
    router.layer(from_fn(translate_errors))
}

async fn translate_errors(request: Request, next: Next) -> Response {
    let Some(form) = form_of(request.uri().path()) else { return next.run(request).await };
    let (mut head, body) = next.run(request).await.into_parts();
    if head.headers.get(CONTENT_TYPE).is_none_or(|media_type| media_type != Problem::MEDIA_TYPE) {
        return Response::from_parts(head, body);
    }

    let body = to_bytes(body, MAX_PROBLEM_BYTES).await.unwrap_or_default();

    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    head.headers.remove(CONTENT_LENGTH);
    let error = error_in_form(form, head.status, &body);
    Response::from_parts(head, error.into())
}

/// Rewrites a problem response in a provider's error format.
pub(crate) fn translate_error(form: WireForm, problem: &mut FullResponse) {
    (problem.media_type, problem.body) = (JSON, error_in_form(form, problem.status, &problem.body));
}

fn error_in_form(form: WireForm, status: StatusCode, problem: &[u8]) -> Vec<u8> {
    /// The fields that problem and denial responses share.
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Fields {
        detail: String,
        field: Option<String>,
    }
    let Fields { detail, field } = serde_json::from_slice(problem).unwrap_or_default();
    form.error(status.as_u16(), &detail, field.as_deref())
}

/// Handles a call in a provider's format.
pub(crate) async fn call(
    proxy: &LlmProxy,
    grant: &Grant,
    operation: Operation,
    headers: Headers<'_>,
    body: &[u8],
) -> Result<Answer, FullResponse> {
    let directives = String::from_utf8_lossy(headers(CACHE).unwrap_or_default());
    let cache =
        CacheControl::parse(&directives).map_err(|error| Problem::from(FieldError::new(CACHE, error.to_string())))?;
    let context = text(headers, CONTEXT).unwrap_or_default();
    let terms = Terms { context, tags: Vec::new(), cache, priority: None, patience: None };
    answer_call(proxy, grant, headers, (operation, body), terms).await
}

/// Call options for Tollgate, which are not sent to the provider.
struct Terms {
    context: String,
    tags: Vec<String>,
    cache: CacheControl,
    priority: Option<u8>,
    patience: Option<Duration>,
}

async fn answer_call(
    proxy: &LlmProxy,
    grant: &Grant,
    headers: Headers<'_>,
    (operation, body): (Operation, &[u8]),
    Terms { context, tags, cache, priority, patience }: Terms,
) -> Result<Answer, FullResponse> {
    let mut labels = headers(LABELS).map_or(Ok(Labels::default()), labels).map_err(Problem::from)?;
    if let Some(name) = grant.token_name() {
        labels.set(TOKEN_LABEL, name);
    }
    let prefix = grant.prefix().to_owned();
    proxy.gateway().bind(grant, &prefix, &mut labels).map_err(|error| refusal(&error))?;
    let tenant = format!("{prefix}/{}", grant.token_name().unwrap_or_default());
    let headers = PASSED_ON.into_iter().filter_map(|name| Some((name, text(headers, name)?))).collect();
    let is_bound = grant.is_bound();
    let call = Call {
        operation,
        body,
        among: None,
        headers,
        prefix,
        labels,
        tenant,
        owner: grant.token_fingerprint(),
        context,
        tags,
        cache,
        is_bound,
        priority,
        patience,
        attempts: Attempts::OfRoute,
    };
    proxy.call(&call).await.map_err(refused)
}

fn text(headers: Headers<'_>, name: &str) -> Option<String> {
    Some(ascii(headers(name)?)?.to_owned())
}

fn ascii(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok().filter(|text| text.is_ascii())
}

/// Calls an LLM provider.
///
/// Returns the provider's response in OpenAI's format, with the headers `x-tollgate-provider`, `x-tollgate-attempts`
/// and `x-tollgate-cache`.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/llm/call", request_body = LlmCallRequest,
    responses(
        (status = 200, description = "The provider's response", body = Object),
        (status = 400, description = "The request is invalid, or the provider rejected it"),
        (status = 404, description = "No provider serves the model"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The call's cost exceeds the capacity of a limit"),
        (status = 429, description = "A limit denied the call"),
        (status = 502, description = "The provider is unreachable or returned an invalid response"),
        (status = 503, description = "The provider's circuit breaker is open, or the cluster could not decide the call"),
        (status = 504, description = "The provider timed out"),
    )
))]
pub(crate) async fn call_neutrally(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(grant): Extension<Grant>,
    headers: HeaderMap,
    crate::body::Json(call): crate::body::Json<LlmCallRequest>,
) -> Result<Response, ProblemResponse> {
    call.validate().map_err(Problem::from)?;
    let operation = match call.kind().map_err(Problem::from)? {
        LlmCallKind::Chat => Operation::ChatCompletions,
        LlmCallKind::Completion => Operation::Completions,
        LlmCallKind::Response => Operation::Responses,
        LlmCallKind::Embedding => Operation::Embeddings,
    };
    let mut request = call.request;
    let model = match request.get("model").and_then(Value::as_str) {
        Some(model) => format!("{}/{model}", call.route),
        None => call.route,
    };
    request.insert("model".to_owned(), model.into());

    let LlmCacheWishes { ttl, s_maxage, no_cache, no_store, namespace } = call.cache;
    let mut cache = CacheControl {
        ttl: ttl.map(Duration::from_secs),
        max_age: s_maxage.map(Duration::from_secs),
        no_cache,
        no_store,
        namespace,
    };

    // With an idempotency key, cache the response for a day regardless of the temperature.
    if let Some(key) = call.idempotency_key {
        cache = CacheControl {
            ttl: Some(DAY),
            namespace: format!("{}\n{key}", cache.namespace),
            ..CacheControl::default()
        };
    }
    let terms = Terms {
        context: call.context,
        tags: call.context_tags,
        cache,
        priority: call.priority,
        patience: call.deadline_ms.map(Duration::from_millis),
    };
    let body = Value::Object(request).to_string();
    let header = |name: &str| Some(headers.get(name)?.as_bytes());
    Ok(answer_call(&proxy, &grant, &header, (operation, body.as_bytes()), terms).await.map(response).into_response())
}

/// Parses comma-separated `name=value` pairs.
fn labels(header: &[u8]) -> Result<Labels<'static>, FieldError> {
    let wrong = || FieldError::new(LABELS, "must be labels such as `user=42, tier=pro`");
    let text = ascii(header).ok_or_else(wrong)?;
    let mut labels = Labels::default();
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').ok_or_else(wrong)?;
        if labels.iter().any(|(known, _)| known == name.trim()) {
            return Err(FieldError::new(LABELS, format!("must have one value for each label, got two for {name:?}")));
        }
        labels.set(name.trim(), value.trim());
    }
    validate_labels(labels.iter().map(|(name, value)| (name, value)))?;
    Ok(labels)
}

fn response(answer: Answer) -> Response {
    let body = match answer.body {
        AnswerBody::Whole(body) => Body::from(body),
        AnswerBody::Events(events) => {
            Body::from_stream(events.map(|part| Ok::<_, Infallible>(part.unwrap_or_else(|error| error))))
        }
    };
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(answer.content_type));
    for (name, value) in response_headers(&answer.headers) {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(name, value);
        }
    }
    response
}

/// The headers of a response, without values that a header cannot hold.
pub(crate) fn response_headers<'a>(own: &'a [(&'static str, String)]) -> impl Iterator<Item = (&'static str, &'a str)> {
    let valid = own.iter().filter(|(_, value)| value.bytes().all(|byte| byte == b'\t' || !byte.is_ascii_control()));
    valid.map(|(name, value)| (*name, value.as_str())).chain([("cache-control", "no-cache")])
}

fn refused(error: CallError) -> FullResponse {
    let status = match error {
        CallError::Denied(verdict) => return verdict_response(&verdict, None),
        CallError::NotDecided(error) => return acquire_problem(error).into(),
        CallError::Body(_) | CallError::Form(_) => StatusCode::BAD_REQUEST,
        CallError::Model(_) => StatusCode::NOT_FOUND,
        CallError::Paused(_, left) => return paused(StatusCode::TOO_MANY_REQUESTS, left, &error),
        CallError::Open(_, left) => return paused(StatusCode::SERVICE_UNAVAILABLE, left, &error),
        CallError::Mode | CallError::Stopping | CallError::NeedsReconfiguration(_) => StatusCode::SERVICE_UNAVAILABLE,
        CallError::Timeout(_) => StatusCode::GATEWAY_TIMEOUT,
        CallError::KeyRefused(_)
        | CallError::Failing(_)
        | CallError::Unreachable(_)
        | CallError::Garbled(_)
        | CallError::Redirected(_) => StatusCode::BAD_GATEWAY,
    };
    let names_model = matches!(error, CallError::Model(_));
    let problem = problem(status, error.to_string());
    FullResponse::from(if names_model { problem.with_field("model") } else { problem })
}

/// Builds the error for a provider that is paused or has an open circuit, with `left` as `Retry-After`.
fn paused(status: StatusCode, left: Duration, error: &CallError) -> FullResponse {
    let left_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    let response = FullResponse::from(problem(status, error.to_string()));
    response.with_header(RETRY_AFTER, &retry_after(left_ms))
}

fn openai_entry((model, route): (String, String)) -> Value {
    json!({"id": model, "object": "model", "created": 0, "owned_by": route})
}

async fn openai_models(State(proxy): State<Arc<LlmProxy>>) -> Json<Value> {
    let models: Vec<Value> = proxy.models(WireForm::OpenAi).into_iter().map(openai_entry).collect();
    Json(json!({"object": "list", "data": models}))
}

async fn openai_model(State(proxy): State<Arc<LlmProxy>>, Path(wanted): Path<String>) -> Response {
    match proxy.models(WireForm::OpenAi).into_iter().find(|(model, _)| *model == wanted) {
        Some(model) => Json(openai_entry(model)).into_response(),
        None => {
            let detail = format!("model {wanted:?} not found");
            FullResponse::from(problem(StatusCode::NOT_FOUND, detail).with_field("model")).into_response()
        }
    }
}

async fn anthropic_models(State(proxy): State<Arc<LlmProxy>>) -> Json<Value> {
    let entry = |(model, _): &(String, String)| json!({"type": "model", "id": model, "display_name": model, "created_at": "1970-01-01T00:00:00Z"});
    let models = proxy.models(WireForm::Anthropic);
    let (first, last) = (models.first().map(|(model, _)| model), models.last().map(|(model, _)| model));
    let data: Vec<Value> = models.iter().map(entry).collect();
    Json(json!({"data": data, "has_more": false, "first_id": first, "last_id": last}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_of_a_call_stand_in_a_header() {
        let read = |text: &str| {
            let labels = labels(text.as_bytes()).map_err(|error| error.field)?;
            Ok::<_, String>(labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" "))
        };
        for (text, expected) in [
            ("", Ok("")),
            ("user=42, tier=pro,", Ok("tier=pro user=42")),
            ("query=a=b", Ok("query=a=b")),
            ("user", Err(LABELS)),
            ("user=1, user=2", Err(LABELS)),
            ("us er=1", Err("labels")),
        ] {
            assert_eq!(read(text), expected.map(str::to_owned).map_err(str::to_owned), "{text:?}");
        }
    }
}
