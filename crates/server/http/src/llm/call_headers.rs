//! Builds an LLM call from a request's token and headers.

use tollgate_api::{FieldError, Labels, validate_labels};
use tollgate_api_service::{NotDecided, Permissions, TOKEN_LABEL};
use tollgate_llm::{CacheControl, Operation, WireForm};
use tollgate_llm_proxy::{Attempts, Call, CallError, FORWARDED_HEADERS, LlmProxy, may_forward, response_owner};

use crate::respond::JSON;

/// The header for labels, such as `user=42, tier=pro`. Provider formats have no field for them.
const LABELS: &str = "x-tollgate-labels";

/// Headers for the call's context, such as the calling function, and for cache directives, such as `ttl=600`.
const CONTEXT: &str = "x-tollgate-context";
const CACHE: &str = "x-tollgate-cache";

/// The header that overrides `llm.cap_output`.
const CAP_OUTPUT: &str = "x-tollgate-cap-output";

/// It identifies one call, so a batch does not forward it.
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Looks up the first value of a request header.
pub(crate) type Headers<'a> = &'a (dyn Fn(&str) -> Option<&'a [u8]> + Sync);

/// Builds a call with the route's default behavior.
///
/// # Errors
/// Fails if the caller needs a key, or if a header is invalid, or sets a label that the caller may not set.
pub(super) fn read_call<'a>(
    proxy: &LlmProxy,
    permissions: &Permissions,
    operation: Operation,
    headers: Headers<'a>,
    body: &'a [u8],
) -> Result<Call<'a>, CallError> {
    let invalid = |error| CallError::NotDecided(NotDecided::Invalid(error));
    let text = |name: &str| ascii(headers(name)?);

    let spending = proxy.api_service().check_spending(permissions);
    spending.map_err(|error| CallError::Rejected { status: 401, field: None, message: error.to_string() })?;

    let mut labels = headers(LABELS).map_or(Ok(Labels::default()), labels).map_err(invalid)?;
    if let Some(name) = permissions.token_name() {
        labels.set(TOKEN_LABEL, name);
    }
    let prefix = permissions.prefix();
    let bound = proxy.api_service().bind(permissions, prefix, operation.endpoint(), &mut labels);
    bound.map_err(|error| CallError::Rejected { status: 403, field: None, message: error.to_string() })?;

    let cache = CacheControl::parse(&String::from_utf8_lossy(headers(CACHE).unwrap_or_default()));
    let idempotency_key = headers(IDEMPOTENCY_KEY).filter(|key| !key.is_empty());
    let stores = operation.uses_responses() || operation.form() == WireForm::Anthropic;
    let owner = || response_owner(prefix, &permissions.labels());
    Ok(Call {
        operation,
        body,
        content_type: if operation.takes_files() { text("content-type").unwrap_or(JSON) } else { JSON },
        model: None,
        among: None,
        headers: FORWARDED_HEADERS
            .into_iter()
            .filter(|name| may_forward(name, permissions.is_bound()))
            .filter_map(|name| Some((name, text(name)?.to_owned())))
            .chain(idempotency_key.map(|key| (IDEMPOTENCY_KEY, owned_key(&owner(), key))))
            .collect(),
        prefix: prefix.to_owned(),
        labels,
        tenant: format!("{prefix}/{}", permissions.token_name().unwrap_or_default()),
        owner: permissions.token_fingerprint(),
        response_owner: if stores { owner() } else { String::new() },
        context: text(CONTEXT).unwrap_or_default().to_owned(),
        tags: Vec::new(),
        cache: cache.map_err(|error| invalid(FieldError::new(CACHE, error.to_string())))?,
        cap_output: headers(CAP_OUTPUT).map(cap_output).transpose().map_err(invalid)?,
        traceparent: text("traceparent"),
        is_bound: permissions.is_bound(),
        priority: None,
        patience: None,
        attempts: Attempts::OfRoute,
    })
}

/// Derives the idempotency key for the provider. All callers share its account, so it would replay one caller's response
/// to another who sends the same key. Owners have a fixed length, which keeps the two parts apart.
fn owned_key(owner: &str, key: &[u8]) -> String {
    blake3::Hasher::new().update(owner.as_bytes()).update(key).finalize().to_string()
}

fn ascii(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok().filter(|text| text.is_ascii())
}

fn cap_output(header: &[u8]) -> Result<bool, FieldError> {
    let parsed = ascii(header).and_then(|text| text.to_ascii_lowercase().parse().ok());
    parsed.ok_or_else(|| FieldError::new(CAP_OUTPUT, "must be `true` or `false`"))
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
