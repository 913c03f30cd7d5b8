//! Protects against cross-site request forgery and DNS rebinding.
//!
//! Any web page can make a browser send a request. The page cannot read the response, but the request takes effect.
//! Unsafe methods therefore require the same origin or a configured one, according to `Sec-Fetch-Site` or else `Origin`
//! (RFC 6454). DNS rebinding makes a foreign page appear same-origin, so `Host` must also be a known name.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_SECURITY_POLICY, HOST, ORIGIN, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use tollgate_api::Problem;
use tollgate_api_service::ApiService;
use tower_http::cors::{AllowHeaders, AllowMethods, CorsLayer};

use crate::respond::{ProblemResponse, problem};

/// The header in which a browser reports whether a request is cross-site.
const FETCH_SITE: &str = "sec-fetch-site";

/// The header that a change needs for its session cookie to apply. A form or a link cannot send it.
pub(crate) const CONSOLE_HEADER: &str = "tollgate-console";

/// Headers that prevent browsers from executing or framing a response.
const POLICY: HeaderValue = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
const NOSNIFF: HeaderValue = HeaderValue::from_static("nosniff");

/// The rules for browsers: allowed host names and CORS origins, and the web console.
#[derive(Clone, Debug, Default)]
pub struct BrowserPolicy {
    hosts: Vec<String>,
    origins: Vec<HeaderValue>,
    pub(crate) console: Console,
}

/// The settings of the web console.
#[derive(Clone, Copy, Debug, Default)]
pub struct Console {
    /// Whether the node serves the console and accepts session cookies.
    pub is_enabled: bool,
    /// Whether the node serves HTTPS.
    pub uses_tls: bool,
}

impl BrowserPolicy {
    /// Allows host names such as `tollgate.internal`, and origins such as `https://console.example`.
    pub fn new(hosts: impl IntoIterator<Item = String>, origins: &[String]) -> Self {
        let origins = origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok());
        Self { hosts: hosts.into_iter().collect(), origins: origins.collect(), console: Console::default() }
    }

    /// Configures the web console, which is otherwise disabled.
    #[must_use]
    pub fn with_console(self, console: Console) -> Self {
        Self { console, ..self }
    }

    /// True if a `Host` is an IP address, `localhost`, or a name of this node; its port does not matter.
    pub(crate) fn know_host(&self, host: &[u8]) -> bool {
        let Ok(host) = str::from_utf8(host) else { return false };
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
            _ => host,
        };
        let address = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
        let is_name = |other: &str| name.eq_ignore_ascii_case(other);
        address.parse::<IpAddr>().is_ok() || is_name("localhost") || self.hosts.iter().any(|other| is_name(other))
    }

    /// Returns the error if the request must be rejected. Checks `Host` only if anonymous access is enabled, because a
    /// foreign page has no token.
    fn refusal(&self, method: &Method, uri: &Uri, headers: &HeaderMap, is_open: bool) -> Option<Problem> {
        let checks_host = is_open && !takes_any_host(method, uri, headers);
        if let Some(host) = host_of(uri, headers).filter(|host| checks_host && !self.know_host(host)) {
            let detail =
                format!("unknown host {}; add it to `hosts` to allow it", String::from_utf8_lossy(host).escape_debug());
            return Some(problem(StatusCode::MISDIRECTED_REQUEST, detail));
        }

        let is_allowed = |origin| self.origins.contains(origin);
        if method.is_safe() || is_same_origin(uri, headers) || headers.get(ORIGIN).is_some_and(is_allowed) {
            return None;
        }
        let detail = "cross-origin request rejected; add the origin to `cors` to allow it";
        Some(problem(StatusCode::FORBIDDEN, detail))
    }
}

/// Clients of envoyproxy/ratelimit call its routes by that service's name. The health check reveals nothing, and a
/// browser sends `Origin` with every POST.
fn takes_any_host(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    match uri.path() {
        "/healthcheck" => true,
        "/json" => method == Method::POST && !headers.contains_key(ORIGIN) && !headers.contains_key(FETCH_SITE),
        _ => false,
    }
}

fn host_of<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Option<&'a [u8]> {
    let host = uri.authority().map(|authority| authority.as_str().as_bytes());
    host.or_else(|| headers.get(HOST).map(HeaderValue::as_bytes))
}

/// Returns `false` if a request comes from a page of another origin. Clients other than browsers send neither header.
pub(crate) fn is_same_origin(uri: &Uri, headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get(FETCH_SITE) {
        return site == "same-origin" || site == "none";
    }
    let Some(origin) = headers.get(ORIGIN) else { return true };
    let parts = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    parts.is_some_and(|(_, host)| Some(host.as_bytes()) == host_of(uri, headers))
}

/// Adds the host and origin checks, and CORS, to a router.
pub(crate) fn guard(router: Router, browser_policy: Arc<BrowserPolicy>, api_service: Arc<ApiService>) -> Router {
    let origins = browser_policy.origins.clone();
    let router = router.layer(from_fn_with_state((browser_policy, api_service), check));
    if origins.is_empty() {
        return router;
    }
    let cors = CorsLayer::new().allow_origin(origins);
    router.layer(cors.allow_methods(AllowMethods::mirror_request()).allow_headers(AllowHeaders::mirror_request()))
}

async fn check(
    State((browser_policy, api_service)): State<(Arc<BrowserPolicy>, Arc<ApiService>)>,
    request: Request,
    next: Next,
) -> Response {
    let (method, headers) = (request.method(), request.headers());
    let may_be_shown = method.is_safe() || headers.contains_key(ORIGIN) || headers.contains_key(FETCH_SITE);
    let refusal = browser_policy.refusal(method, request.uri(), headers, !api_service.open_scopes().is_empty());
    let mut response = match refusal {
        Some(problem) => ProblemResponse(problem).into_response(),
        None => next.run(request).await,
    };
    if may_be_shown {
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, NOSNIFF);
        // The console's page has its own policy.
        response.headers_mut().entry(CONTENT_SECURITY_POLICY).or_insert(POLICY);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_another_site_can_do_nothing() {
        let browser_policy =
            BrowserPolicy::new(["tollgate.internal".to_owned()], &["https://console.example".to_owned()]);
        for (method, headers, expected) in [
            ("POST", &[][..], 200),
            ("POST", &[("host", "127.0.0.1:8080")], 200),
            ("POST", &[("host", "[::1]:8080")], 200),
            ("POST", &[("host", "LocalHost")], 200),
            ("POST", &[("host", "tollgate.internal:80")], 200),
            ("GET", &[("host", "evil.example")], 421),
            ("GET", &[("host", "127.0.0.1.evil.example")], 421),
            ("GET", &[("host", "")], 421),
            ("POST", &[("host", "a"), ("origin", "http://a")], 421),
            ("POST", &[("host", "localhost"), ("origin", "http://localhost")], 200),
            ("POST", &[("host", "localhost:1"), ("origin", "http://localhost:2")], 403),
            ("POST", &[("host", "localhost"), ("origin", "https://evil.example")], 403),
            ("POST", &[("host", "localhost"), ("origin", "null")], 403),
            ("POST", &[("host", "localhost"), ("origin", "https://console.example")], 200),
            ("GET", &[("host", "localhost"), ("origin", "https://evil.example")], 200),
            ("DELETE", &[("sec-fetch-site", "cross-site")], 403),
            ("PUT", &[("sec-fetch-site", "same-site")], 403),
            ("PUT", &[("sec-fetch-site", "same-origin"), ("origin", "http://localhost")], 200),
            ("PUT", &[("sec-fetch-site", "none")], 200),
            ("PUT", &[("sec-fetch-site", "cross-site"), ("origin", "https://console.example")], 200),
        ] {
            let pairs = headers.iter().map(|(name, value)| {
                let name = axum::http::HeaderName::from_static(name);
                (name, HeaderValue::from_static(value))
            });
            let method: Method = method.parse().expect("it is a method");
            let refusal = browser_policy.refusal(&method, &Uri::from_static("/v1/mode"), &pairs.collect(), true);
            assert_eq!(refusal.map_or(200, |problem| problem.status), expected, "{method} {headers:?}");
        }
        let absolute = Uri::from_static("http://evil.example/v1/mode");
        let host = HeaderMap::from_iter([(HOST, HeaderValue::from_static("localhost"))]);
        let refusal = |is_open| browser_policy.refusal(&Method::GET, &absolute, &host, is_open);
        assert!(refusal(true).is_some(), "the address in the request line counts");
        assert!(refusal(false).is_none(), "a page has no token");
    }
}
