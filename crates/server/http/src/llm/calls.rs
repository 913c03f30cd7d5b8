//! Proxies LLM calls in the providers' own API formats, so that a client only has to change its base URL.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::header::{ALLOW, CONTENT_TYPE, UPGRADE};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use futures::StreamExt;
use percent_encoding::percent_decode_str;
use tollgate_api::MAX_LABEL_VALUE_BYTES;
use tollgate_api_service::Permissions;
use tollgate_llm::{CallBodyError, Operation, WireForm};
use tollgate_llm_proxy::{Call, ClientResponse, LlmProxy, ResponseBody};

use crate::body::Raw;
use crate::llm::call_errors::ErrorFormat;
use crate::llm::call_headers::{Headers, read_call};
use crate::llm::call_paths::{DEPLOYMENTS, deployment_of, operation_of, roots, split};
use crate::llm::{models, stored};
use crate::respond::{FullResponse, not_found};

/// Returns whether a path belongs to the LLM proxy.
pub(crate) fn is_call(path: &str) -> bool {
    path == "/v1/llm/call" || split(path).is_some()
}

/// Returns the routes for LLM calls, stored responses and model lists.
pub(crate) fn router(proxy: Arc<LlmProxy>) -> Router {
    let mut router = models::router().merge(stored::router()).route(&[DEPLOYMENTS, "{*rest}"].concat(), post(handle));
    for operation in Operation::ALL {
        for root in roots(operation.form()) {
            let methods = if operation == Operation::Responses { post(handle).get(no_websocket) } else { post(handle) };
            router = router.route(&[root, operation.path()].concat(), methods);
        }
    }
    router.with_state(proxy)
}

/// Rejects the WebSocket of the Responses API. Codex falls back to HTTP immediately on 426, and retries any other status.
async fn no_websocket(headers: HeaderMap) -> Response {
    let (status, message) = if headers.contains_key(UPGRADE) {
        (StatusCode::UPGRADE_REQUIRED, "WebSockets are not served; send the request with POST")
    } else {
        (StatusCode::METHOD_NOT_ALLOWED, "this route takes only POST")
    };
    let body = WireForm::OpenAi.error(status.as_u16(), message, None);
    (status, [(ALLOW, "POST"), (CONTENT_TYPE, "application/json")], body).into_response()
}

async fn handle(
    State(proxy): State<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    uri: Uri,
    headers: HeaderMap,
    Raw(body): Raw,
) -> Result<Response, FullResponse> {
    let (model, operation) = deployment_of(uri.path()).unzip();
    let unknown = || not_found(format!("no such route; use a path such as {DEPLOYMENTS}MODEL/chat/completions")).0;
    let operation = operation.or_else(|| operation_of(uri.path())).ok_or_else(unknown)?;
    let model = model.map(|model| percent_decode_str(model).decode_utf8_lossy());
    let header = |name: &str| Some(headers.get(name)?.as_bytes());
    call(&proxy, &permissions, operation, model.as_deref(), &header, &body).await.map(response)
}

/// Handles a call in a provider's format. `model` is the one that the path names, if any.
pub(crate) async fn call<'a>(
    proxy: &LlmProxy,
    permissions: &Permissions,
    operation: Operation,
    model: Option<&'a str>,
    headers: Headers<'a>,
    body: &'a [u8],
) -> Result<ClientResponse, FullResponse> {
    let format = ErrorFormat::Provider(operation.form());
    if model
        .is_some_and(|model| !(1..=MAX_LABEL_VALUE_BYTES).contains(&model.len()) || model.contains(char::is_control))
    {
        return Err(format.render(proxy, CallBodyError::NoModel.into()));
    }
    let call = Call {
        model,
        ..read_call(proxy, permissions, operation, headers, body).map_err(|error| format.render(proxy, error))?
    };
    proxy.call(&call).await.map_err(|error| format.render(proxy, error))
}

/// Converts the proxy's response for axum.
pub(super) fn response(client_response: ClientResponse) -> Response {
    let body = match client_response.body {
        ResponseBody::Whole(body) => Body::from(body),
        ResponseBody::Events(events) => {
            Body::from_stream(events.map(|part| Ok::<_, Infallible>(part.unwrap_or_else(|error| error))))
        }
    };
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(client_response.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(client_response.content_type));
    for (name, value) in response_headers(&client_response.headers) {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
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
