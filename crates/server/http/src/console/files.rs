//! Responds with the console's page and assets. They are public, because they contain no data.

use axum::extract::Request;
use axum::http::header::{
    ACCEPT, ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    IF_NONE_MATCH, REFERRER_POLICY, VARY,
};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use tollgate_console::Asset;

use crate::respond::not_found;

/// The page's content security policy. The other directives do not fall back to `default-src`.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// Returns the response if the request is for the console. `origins` lists the other nodes that the page may contact.
pub(super) fn respond(request: &Request, origins: &dyn Fn() -> Vec<String>) -> Option<Response> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let (path, headers) = (request.uri().path(), request.headers());
    if let Some(name) = path.strip_prefix("/console/assets/") {
        let missing = || not_found(format!("no such file: {path}")).into_response();
        return Some(Asset::find(name).map_or_else(missing, |asset| revalidated(asset, headers)));
    }

    let is_page =
        path == "/console" || path.starts_with("/console/") || path == "/" && accepts(headers, ACCEPT, "text/html");
    if !is_page {
        return None;
    }
    // The policy depends on the caller, so the page must not be cached.
    let policy = policy(&origins());
    let own = [(CONTENT_SECURITY_POLICY, &*policy), (CACHE_CONTROL, "no-store"), (REFERRER_POLICY, "same-origin")];
    Some((own, encoded(Asset::find("index.html")?, headers)).into_response())
}

fn policy(origins: &[String]) -> String {
    // The grammar of a host source has no IPv6 addresses (CSP Level 3, section 2.3.1).
    let is_source = |origin: &&str| origin.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.:/".contains(&byte));
    let sources: Vec<&str> = origins.iter().map(String::as_str).filter(is_source).collect();
    if sources.is_empty() { POLICY.to_owned() } else { format!("{POLICY}; connect-src 'self' {}", sources.join(" ")) }
}

/// Browsers revalidate every asset, so that an upgrade takes effect with the next load.
fn revalidated(asset: &'static Asset, headers: &HeaderMap) -> Response {
    // The tag is weak, because both encodings have it.
    let tag = format!("W/{}", asset.entity_tag());
    let own = [(ETAG, tag.as_str()), (CACHE_CONTROL, "no-cache"), (VARY, "accept-encoding")];
    if elements(headers, IF_NONE_MATCH).any(|sent| sent == "*" || sent.trim_start_matches("W/") == asset.entity_tag()) {
        (StatusCode::NOT_MODIFIED, own).into_response()
    } else {
        (own, encoded(asset, headers)).into_response()
    }
}

fn encoded(asset: &'static Asset, headers: &HeaderMap) -> Response {
    let media_type = (CONTENT_TYPE, asset.media_type());
    if accepts(headers, ACCEPT_ENCODING, "gzip") {
        ([media_type, (CONTENT_ENCODING, "gzip")], asset.gzipped()).into_response()
    } else {
        ([media_type], asset.bytes()).into_response()
    }
}

/// Returns whether a header names `wanted` with a weight above zero. Wildcards do not count.
fn accepts(headers: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    let is_zero_weight = |parameter: &str| matches!(parameter.trim_end_matches(['0', '.']), "q=" | "Q=");
    elements(headers, name).any(|element| {
        let mut parts = element.split(';').map(str::trim);
        parts.next().is_some_and(|value| value.eq_ignore_ascii_case(wanted)) && !parts.any(is_zero_weight)
    })
}

fn elements(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn an_encoding_is_accepted_only_by_name_and_with_a_weight() {
        for (value, expected) in [
            ("br, GZIP", true),
            ("gzip;q=1.0", true),
            ("gzip; q=0.010", true),
            ("gzip;q=0", false),
            ("br, gzip; q=0.000", false),
            ("*", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(value))]);
            assert_eq!(accepts(&headers, ACCEPT_ENCODING, "gzip"), expected, "{value}");
        }
    }

    #[test]
    fn an_address_cannot_add_a_directive() {
        let origins = ["http://a-1.example:80", "http://b; script-src *", "http://[::1]:80"].map(str::to_owned);
        assert_eq!(policy(&origins), format!("{POLICY}; connect-src 'self' http://a-1.example:80"));
        assert_eq!(policy(&origins[1..]), POLICY);
    }
}
