//! Validates the URL of a provider's proxy, and separates its credentials.

use tollgate_api::{FieldError, ProviderDocument, Secret, validate_url};
use tollgate_llm::OutboundProxy;

/// Leaves space for a long token as the password.
const MAX_URL_BYTES: usize = 4_096;

/// Returns the proxy without its credentials. Errors never quote the URL.
pub(super) fn proxy_from_url(url: &Secret) -> Result<OutboundProxy, FieldError> {
    let url = url.expose();
    validate_url("proxy", url, &["http://", "https://"])?;
    if url.len() > MAX_URL_BYTES {
        return Err(FieldError::new("proxy", format!("must be at most {MAX_URL_BYTES} bytes long")));
    }

    let (scheme, credentials, host) = split(url);
    let is_host = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    if !is_host || host.starts_with(':') || !credentials.is_ascii() || credentials.contains(['/', '?', '#']) {
        let problem = "must have the form http://[USER:PASSWORD@]HOST[:PORT], with percent-encoded credentials";
        return Err(FieldError::new("proxy", problem));
    }
    Ok(OutboundProxy { url: format!("{scheme}://{host}"), credentials: None })
}

/// Returns the percent-encoded `user:password` in the URL of a provider's proxy.
pub fn proxy_credentials(document: &ProviderDocument) -> Option<Secret> {
    let (_, credentials, _) = split(document.proxy.as_ref()?.expose());
    (!credentials.is_empty()).then(|| Secret::new(credentials))
}

/// Splits a URL into its scheme, credentials and the rest.
fn split(url: &str) -> (&str, &str, &str) {
    let (scheme, rest) = url.trim_end_matches('/').split_once("://").unwrap_or_default();
    let (credentials, host) = rest.rsplit_once('@').unwrap_or(("", rest));
    (scheme, credentials, host)
}
