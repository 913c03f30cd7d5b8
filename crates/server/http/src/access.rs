//! Middleware that authenticates and authorizes requests.

use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::Arc;

pub(crate) use crate::confirmation::refusal;
use crate::confirmation::{Confirmation, unauthorized};
use crate::jobs::paths::{self, has_messages, is_upload};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::Version;
use axum::http::header::CONNECTION;
use axum::http::{HeaderMap, Method};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use tollgate_api::Problem;
use tollgate_api_service::{AccessError, ApiService, Caller, unless_revoked};
use tollgate_auth::{Credential, Scope};
use tollgate_node::acting_for;
use tollgate_rls::Rls;

use crate::admin::cluster::asks_for_routing;
use crate::body;
use crate::llm::call_paths::missing_root;
use crate::llm::calls;
use crate::proxies::{FORWARDED_FOR, TrustedProxies};
use crate::respond::{ProblemResponse, memory_exhausted};
use crate::upload_meter::UploadMeter;

/// Headers that can carry a token, including those that the providers' SDKs use.
const CREDENTIAL_HEADERS: [&str; 4] = ["authorization", "x-api-key", "api-key", "x-goog-api-key"];

/// Maximum length of a credential, in bytes. Longer ones are ignored.
const MAX_CREDENTIAL_BYTES: usize = 4_096;

/// The source of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    /// The admin socket in the data directory.
    Operator,
    /// A TCP peer with this address.
    Client(IpAddr),
}

/// Extracts the credential from a header. Use [`Credential::is_claimed`] to check whether it is a Tollgate token.
fn credential<'a>(name: &str, value: &'a [u8]) -> Option<&'a str> {
    if !CREDENTIAL_HEADERS.iter().any(|header| name.eq_ignore_ascii_case(header)) || value.len() > MAX_CREDENTIAL_BYTES
    {
        return None;
    }
    tollgate_listener::bearer_token(value)
}

pub(crate) fn credential_of(headers: &HeaderMap) -> Option<&str> {
    credential_among(headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())))
}

/// Finds the credential in the request headers, preferring a Tollgate token.
pub(crate) fn credential_among<'a>(headers: impl Iterator<Item = (&'a str, &'a [u8])>) -> Option<&'a str> {
    let mut first = None;
    for text in headers.filter_map(|(name, value)| credential(name, value)) {
        if Credential::is_claimed(text) {
            return Some(text);
        }
        first = first.or(Some(text));
    }
    first
}

/// Returns the scope that a request requires, or `None` for a public route.
pub(crate) fn scope_of(method: &Method, path: &str) -> Option<Scope> {
    if let Some(scope) = paths::scope_of(method, path).filter(|_| method != Method::OPTIONS) {
        return Some(scope);
    }
    match (method, path) {
        (&Method::OPTIONS, _) | (_, "/health" | "/healthcheck" | "/ready" | "/v1/session") => None,
        (
            &Method::POST,
            "/v1/acquire" | "/v1/acquire_many" | "/v1/acquire_batch" | "/v1/pipeline" | "/v1/report" | "/v1/reserve"
            | "/v1/renew" | "/v1/settle" | "/v1/explain" | "/v1/outcomes" | "/v1/reset" | "/v1/counters" | "/json",
        ) => Some(Scope::Acquire),
        (&Method::POST, "/v1/llm/programs" | "/v1/llm/programs/check")
        | (&Method::DELETE, "/v1/llm/programs/cache") => Some(Scope::Acquire),
        // The 404 names the right base URL, and a missing scope would mislead.
        _ if missing_root(path).is_some() => None,
        _ if calls::is_call(path) => Some(Scope::Llm),
        (&Method::GET | &Method::HEAD, "/v1/budget") => Some(Scope::Llm),
        // These routes expose identities or secrets.
        _ if path == "/v1/keys" || path.starts_with("/v1/keys/") => Some(Scope::Admin),
        (_, "/v1/tokens" | "/v1/audit" | "/v1/backup" | "/v1/backup/full" | "/v1/webhooks/secret") => {
            Some(Scope::Admin)
        }
        (&Method::GET | &Method::HEAD, _) => Some(Scope::Read),
        _ => Some(Scope::Admin),
    }
}

/// True for the routes of limit definitions, program statistics and spend, whose handlers filter by the token.
fn filters_by_token(path: &str) -> bool {
    matches!(path, "/v1/limits" | "/v1/limit_search")
        || path.starts_with("/v1/limits/")
        || path == "/v1/llm/programs"
        || path == "/v1/spend"
}

/// True for the routes that require the scope `read`, and whose handlers restrict a bound token to its own data.
fn checks_binding(path: &str) -> bool {
    path.starts_with("/v1/buckets")
        || path.starts_with("/v1/usage/")
        || matches!(path, "/v1/activity" | "/v1/decisions" | "/v1/counters" | "/v1/counter")
}

/// Returns whether an `admin` request changes the cluster. The other requests affect only this node, and must work
/// during a partition for troubleshooting.
fn changes_cluster(method: &Method, path: &str) -> bool {
    !matches!((method, path), (&Method::GET | &Method::HEAD, _) | (_, "/v1/alerts/test" | "/v1/drain"))
}

/// Adds authorization to a router. Handlers find the [`Permissions`](tollgate_api_service::Permissions) in the request extensions.
pub(crate) fn guard(router: Router, api_service: Arc<ApiService>, proxies: Arc<TrustedProxies>) -> Router {
    router.layer(from_fn_with_state((api_service, proxies), check))
}

async fn check(
    State((api_service, proxies)): State<(Arc<ApiService>, Arc<TrustedProxies>)>,
    request: Request,
    next: Next,
) -> Response {
    let Some(scope) = scope_of(request.method(), request.uri().path()) else { return next.run(request).await };
    let credential = credential_of(request.headers()).map(str::to_owned);
    let caller = caller_of(&request, credential.as_deref(), &proxies);
    let is_for_rls = request.uri().path() == "/json";
    let rls = is_for_rls.then(|| request.extensions().get::<Arc<Rls>>().cloned()).flatten();
    answer(&api_service, (caller, scope), request, next).await.unwrap_or_else(|error| {
        // Callers of `/json` take 429 for a request that is over its limit.
        let is_ambiguous = is_for_rls && matches!(error, AccessError::TooManyFailures(_));
        let response = if is_ambiguous { unauthorized(&error) } else { refusal(&error) };
        if let Some(rls) = rls {
            rls.count_rejection(error);
        }
        response.into_response()
    })
}

/// Returns the sender of a request.
pub(crate) fn caller_of<'a>(request: &Request, credential: Option<&'a str>, proxies: &TrustedProxies) -> Caller<'a> {
    let peer = match request.extensions().get() {
        Some(Origin::Operator) => return Caller::Operator,
        Some(Origin::Client(address)) => *address,
        None => Ipv4Addr::UNSPECIFIED.into(),
    };
    let forwarded = request.headers().get_all(FORWARDED_FOR).iter().next_back().and_then(|value| value.to_str().ok());
    Caller::Client { credential, address: proxies.client(peer, forwarded) }
}

/// Serves a request if its caller has `scope`, and checks again after steps that may be slow.
async fn answer(
    api_service: &Arc<ApiService>,
    (caller, scope): (Caller<'_>, Scope),
    request: Request,
    next: Next,
) -> Result<Response, AccessError> {
    // Authorize from the head, so that the body of an unauthorized request is never buffered.
    let is_routing = scope == Scope::Read && asks_for_routing(request.uri());
    let is_filtered = is_routing || scope == Scope::Read && filters_by_token(request.uri().path());
    let (permissions, scope) = match api_service.authorize(caller, scope) {
        // A token that can spend can read its own budget and spend.
        Err(error @ AccessError::Scope(Scope::Read | Scope::Llm))
            if matches!(request.uri().path(), "/v1/budget" | "/v1/spend") =>
        {
            let authorize = |scope| Some((api_service.authorize(caller, scope).ok()?, scope));
            [Scope::Llm, Scope::Jobs].into_iter().find_map(authorize).ok_or(error)?
        }
        // A client that may acquire without a token needs the other nodes too.
        Err(AccessError::TokenRequired { .. }) if is_routing => {
            (api_service.authorize(caller, Scope::Acquire)?, Scope::Acquire)
        }
        // A client needs the nodes, the limits for its local fallback, and the statistics that it reported.
        Err(error @ AccessError::Scope(_)) if is_filtered => {
            (api_service.authorize(caller, Scope::Acquire).map_err(|_| error)?, Scope::Acquire)
        }
        authorized => (authorized?, scope),
    };

    if scope == Scope::Admin && changes_cluster(request.method(), request.uri().path()) {
        api_service.check_contact(caller)?;
    }

    // A bound token must not read data that covers other prefixes or labels.
    if scope == Scope::Read && permissions.is_bound() && !is_filtered && !checks_binding(request.uri().path()) {
        return Err(AccessError::Bound);
    }

    let (path, version) = (request.uri().path(), request.version());
    let is_large = calls::is_call(path)
        || has_messages(path)
        || matches!(path, "/v1/restore" | "/v1/replay" | "/v1/limit_review" | "/v1/limit_sync");
    let largest_body = if is_large { body::MAX_CALL_BYTES } else { body::MAX_BYTES };

    let confirmation = Confirmation::new(api_service, &permissions, caller, scope, request.extensions().get().cloned());

    // The body may take seconds to arrive, and the token may be revoked in that time.
    let (mut request, meter, _held) = if is_upload(request.method(), path) {
        let (mut request, meter) = UploadMeter::attach(request, api_service.in_flight());
        request.extensions_mut().insert(confirmation.clone());
        (request, Some(meter), None)
    } else {
        match body::receive(request, largest_body, api_service.in_flight()).await {
            Ok((request, held)) => (request, None, Some(held)),
            Err(problem) => return Ok(unread(version, problem)),
        }
    };
    confirmation.confirm()?;
    request.extensions_mut().insert(permissions.clone());
    if is_filtered {
        request.extensions_mut().insert(scope);
    }
    let handling = pin!(acting_for(permissions.author(caller), next.run(request)));

    // A change can revoke its own author, and the LLM proxy checks the token before each attempt.
    let response = if scope == Scope::Acquire {
        unless_revoked(|| confirmation.confirm(), handling).await?
    } else {
        handling.await
    };
    if !response.status().is_success()
        && let Some(Err(error)) = meter.as_ref().map(UploadMeter::outcome)
    {
        return Ok(unread(version, memory_exhausted(error)));
    }

    Ok(confirmation.guard_response(response))
}

/// Responds to a request whose body could not be received.
fn unread(version: Version, problem: Problem) -> Response {
    let close = body::must_close(version, &problem).then_some([(CONNECTION, "close")]);
    (close, ProblemResponse(problem)).into_response()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn a_token_is_found_in_whichever_header_a_client_has_for_it() {
        for (headers, expected) in [
            (&[("authorization", "Bearer tg_1")][..], Some("tg_1")),
            (&[("authorization", "bearer  tg_1 ")], Some("tg_1")),
            (&[("authorization", "Basic tg_1")], None),
            (&[("x-api-key", "tg_1")], Some("tg_1")),
            (&[("api-key", "sk-1"), ("x-goog-api-key", "tg_1")], Some("tg_1")),
            (&[("api-key", "sk-1")], Some("sk-1")),
            (&[("cookie", "tg_1")], None),
            (&[], None),
        ] {
            let pairs = headers
                .iter()
                .map(|(name, value)| (axum::http::HeaderName::from_static(name), HeaderValue::from_static(value)));
            assert_eq!(credential_of(&pairs.collect()), expected, "{headers:?}");
        }
    }

    #[test]
    fn a_request_that_changes_something_needs_the_scope_for_it() {
        for (method, path, expected) in [
            (Method::GET, "/health", None),
            (Method::GET, "/metrics", Some(Scope::Read)),
            (Method::HEAD, "/v1/limits", Some(Scope::Read)),
            (Method::POST, "/v1/settle", Some(Scope::Acquire)),
            (Method::POST, "/v1/pipeline", Some(Scope::Acquire)),
            (Method::GET, "/v1/acquire", Some(Scope::Read)),
            (Method::POST, "/v1/tokens", Some(Scope::Admin)),
            (Method::GET, "/v1/audit", Some(Scope::Admin)),
            (Method::GET, "/v1/backup/full", Some(Scope::Admin)),
            (Method::POST, "/openai/v1/chat/completions", Some(Scope::Llm)),
            (Method::GET, "/anthropic/v1/models", Some(Scope::Llm)),
            (Method::GET, "/v1/queues", Some(Scope::Jobs)),
            (Method::GET, "/v1/webhooks/secret", Some(Scope::Admin)),
            (Method::POST, "/v1/queues/mail/batches", Some(Scope::Jobs)),
            (Method::DELETE, "/v1/messages/msg_1", Some(Scope::Jobs)),
            (Method::DELETE, "/v1/buckets/a", Some(Scope::Admin)),
            (Method::POST, "/whatever/comes", Some(Scope::Admin)),
        ] {
            assert_eq!(scope_of(&method, path), expected, "{method} {path}");
        }
    }
}
