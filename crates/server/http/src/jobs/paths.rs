//! Paths of the batch service, and their scopes.

use axum::http::Method;
use tollgate_auth::Scope;

/// Path prefixes that belong to the batch service.
const ROOTS: [&str; 9] = [
    "/v1/queues",
    "/v1/batches",
    "/v1/messages/",
    "/v1/workers/",
    "/openai/v1/files",
    "/openai/v1/batches",
    "/openai/files",
    "/openai/batches",
    "/anthropic/v1/messages/batches",
];

/// Returns the scope that a batch service request requires, or `None` for other paths.
pub(crate) fn scope_of(method: &Method, path: &str) -> Option<Scope> {
    if ROOTS.iter().any(|root| path.starts_with(root)) {
        return Some(Scope::Jobs);
    }

    // Paths of the legacy API.
    let path = path.strip_prefix("/api/v1").unwrap_or(path);
    let is_below = |root: &str| path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let makes_providers = is_below("/queue/create") || is_below("/queue/delete") || is_below("/provider");
    if makes_providers || (is_below("/providers") && method != Method::GET) {
        return Some(Scope::Admin);
    }
    if is_below("/providers") {
        return Some(Scope::Read);
    }
    let roots = ["/message", "/batch", "/queues", "/queue", "/worker"];
    roots.into_iter().any(is_below).then_some(Scope::Jobs)
}

/// Returns whether the request body is streamed instead of buffered.
pub(crate) fn is_upload(method: &Method, path: &str) -> bool {
    let is_batch = path.starts_with("/v1/queues/")
        && ["/batches", "/batches/estimate", "/batches/preview"].iter().any(|end| path.ends_with(end));
    method == Method::POST
        && (is_batch || matches!(path, "/openai/v1/files" | "/openai/files" | "/anthropic/v1/messages/batches"))
}

/// True if a request has messages in its body, which may be large.
pub(crate) fn has_messages(path: &str) -> bool {
    let is_single = path.starts_with("/v1/queues/") && path.ends_with("/messages");
    is_single || path.ends_with("/message/batch") || path.ends_with("/message/create")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn providers_and_their_keys_are_for_administrators() {
        for (method, path, expected) in [
            (Method::POST, "/openai/v1/files", Some(Scope::Jobs)),
            (Method::POST, "/openai/files", Some(Scope::Jobs)),
            (Method::GET, "/openai/batches/batch_1", Some(Scope::Jobs)),
            (Method::GET, "/anthropic/v1/messages/batches/batch_1", Some(Scope::Jobs)),
            (Method::POST, "/api/v1/message/batch", Some(Scope::Jobs)),
            (Method::POST, "/message/batch", Some(Scope::Jobs)),
            (Method::GET, "/queues/", Some(Scope::Jobs)),
            (Method::POST, "/api/v1/queue/create", Some(Scope::Admin)),
            (Method::DELETE, "/provider/delete/a", Some(Scope::Admin)),
            (Method::GET, "/api/v1/providers", Some(Scope::Read)),
            (Method::GET, "/v1/providers", None),
            (Method::GET, "/messages", None),
            (Method::POST, "/openai/v1/chat/completions", None),
        ] {
            assert_eq!(scope_of(&method, path), expected, "{method} {path}");
        }
    }
}
