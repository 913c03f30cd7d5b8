//! Derives endpoint names from HTTP routes and gRPC methods.

use http::request::Parts;

/// Endpoint of requests without a route. They share one, so that a scanner cannot create one per path.
pub(crate) const UNMATCHED: &str = "unmatched";
/// Maximum endpoint length that a node accepts, in bytes.
const MAX_BYTES: usize = 128;

/// Derives the endpoint from the request's axum route: `/users/{id}` becomes `users/_id`. This is the default.
///
/// Returns `unmatched` if no route matches, the layer is not on a `Router`, or the `axum` feature is disabled.
pub fn route_template(request: &Parts) -> String {
    matched_path(request).map_or_else(|| UNMATCHED.to_owned(), endpoint_of)
}

#[cfg(feature = "axum")]
fn matched_path(request: &Parts) -> Option<&str> {
    request.extensions.get::<axum::extract::MatchedPath>().map(axum::extract::MatchedPath::as_str)
}

#[cfg(not(feature = "axum"))]
fn matched_path(_request: &Parts) -> Option<&str> {
    None
}

/// Derives the endpoint from a gRPC method: `/shop.v1.Orders/Create` becomes `shop.v1.Orders/Create`.
///
/// Pass this to [`RateLimitLayer::endpoint`](crate::RateLimitLayer::endpoint) for tonic services. It uses the raw path,
/// so callers of other services could create arbitrary endpoints.
pub fn grpc_method(request: &Parts) -> String {
    endpoint_of(request.uri.path())
}

/// Converts a route template to an endpoint. Strips the leading `/`, rewrites `{id}` as `_id`, and replaces invalid
/// characters with `_`. The root stays `/`.
pub(crate) fn endpoint_of(template: &str) -> String {
    let named = template.trim_start_matches('/').replace("{*", "_").replace('{', "_").replace('}', "");
    let is_valid = |character: char| character.is_ascii_alphanumeric() || "._/-".contains(character);
    let valid = named.chars().map(|character| if is_valid(character) { character } else { '_' });
    let endpoint: String = valid.take(MAX_BYTES).collect();
    if endpoint.is_empty() { "/".to_owned() } else { endpoint }
}

#[cfg(test)]
mod tests {
    use tollgate_api::validate_endpoint;

    use super::*;

    #[test]
    fn templates_become_endpoints_that_a_node_takes() {
        for (template, expected) in [
            ("/", "/"),
            ("", "/"),
            ("/users", "users"),
            ("/users/{id}", "users/_id"),
            ("/users/{user_id}/orders/{order}", "users/_user_id/orders/_order"),
            ("/files/{*path}", "files/_path"),
            ("//a b/ü:x", "a_b/__x"),
            ("/shop.v1.Orders/Create", "shop.v1.Orders/Create"),
            (&format!("/{}", "é".repeat(200)), &"_".repeat(128)),
        ] {
            let endpoint = endpoint_of(template);
            assert_eq!(endpoint, expected, "{template}");
            assert_eq!(validate_endpoint(&endpoint), Ok(()), "{template}");
        }
    }
}
