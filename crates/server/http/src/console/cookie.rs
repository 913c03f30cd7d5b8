//! The session cookie (RFC 6265), and the requests that it may authenticate.

use axum::extract::Request;
use axum::http::header::COOKIE;
use axum::http::{HeaderMap, HeaderValue};
use tollgate_api_service::ApiService;
use tollgate_auth::{SESSION_LIFETIME_MS, Session};

use crate::browser_policy::{CONSOLE_HEADER, is_same_origin};

/// Maximum number of session cookies that are tried. Another site of the domain can add one with the same name.
const MAX_CANDIDATES: usize = 4;

/// Cookies are not isolated by port, so each cluster needs its own name.
fn name(api_service: &ApiService) -> String {
    format!("tollgate_session_{:08x}", api_service.node().token_key().fingerprint(b"cookie name") >> 96)
}

/// Builds the `Set-Cookie` value that stores `session`, or that removes the cookie for `None`.
pub(super) fn set(api_service: &ApiService, session: Option<&str>, is_secure: bool) -> HeaderValue {
    let (value, seconds) = session.map_or(("", 0), |session| (session, SESSION_LIFETIME_MS / 1_000));
    let secure = if is_secure { "; Secure" } else { "" };
    // With `Strict`, a page that is opened from a shared link would get the security policy of an anonymous caller.
    let cookie = format!("{}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}", name(api_service));
    HeaderValue::try_from(cookie).expect("a session is hexadecimal")
}

/// Returns the request's session, if it has a valid one.
pub(super) fn session(api_service: &ApiService, headers: &HeaderMap) -> Option<Session> {
    let name = name(api_service);
    // Other applications' cookies need not be text.
    let pairs = headers.get_all(COOKIE).iter().flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    let sessions = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().strip_prefix(&name)?.strip_prefix('='));
    sessions.take(MAX_CANDIDATES).find_map(|session| api_service.resume_session(session))
}

/// Returns whether a cookie may authenticate the request. Reads need no extra header, so that download links work.
pub(super) fn applies_to(request: &Request) -> bool {
    let headers = request.headers();
    headers.contains_key(COOKIE)
        && is_same_origin(request.uri(), headers)
        && (request.method().is_safe() || headers.get(CONSOLE_HEADER).is_some_and(|value| value == "1"))
}
