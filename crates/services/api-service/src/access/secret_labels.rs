//! Hides the secrets among label values, in limit definitions and in the keys of buckets.

use std::borrow::Cow;

use tollgate_auth::Tokens;
use tollgate_limiter::{Limit, Limits, Pattern, RateBy, Selector};

use super::{Permissions, TOKEN_LABEL, is_llm_endpoint};
use crate::ApiService;

/// Returns a label's value for display, if the endpoint of its request is unknown. See [`tollgate_text::redact`].
///
/// The label `token` holds the name of one of the cluster's `tokens` on LLM calls, and may hold a secret elsewhere.
pub fn shown_label<'a>(tokens: &Tokens, name: &str, value: &'a str, is_key: bool) -> Cow<'a, str> {
    if name == TOKEN_LABEL && tokens.iter().any(|(_, token)| token.name == value) {
        value.into()
    } else {
        tollgate_text::redact("", name, value, is_key)
    }
}

impl ApiService {
    /// Returns the caller's [view](Permissions::view_of) of a limit, without the secrets that it may not read.
    pub fn shown_limit(&self, permissions: &Permissions, limit: &Limit, limits: &Limits) -> Option<Limit> {
        permissions.view_of(limit, limits).map(|view| self.hide_secrets(permissions, view))
    }

    /// Replaces each secret in `match`, `except` and `rate_by` by its hash, unless the caller is an admin.
    pub(crate) fn hide_secrets(&self, permissions: &Permissions, mut limit: Limit) -> Limit {
        if self.is_admin(permissions) {
            return limit;
        }

        // Every key has limits on `llm/` endpoints, and a list of them must not search the tokens for each.
        let selects_calls = |selector: &Selector| {
            selector.label == "endpoint" && selector.any_of.iter().all(|pattern| is_llm_endpoint(pattern.as_str()))
        };
        let (is_for_calls, tokens) = (limit.selectors.iter().any(selects_calls), self.node.tokens());
        for Selector { label, any_of } in limit.selectors.iter_mut().chain(limit.exceptions.iter_mut().flatten()) {
            let shown = |pattern: &Pattern| match pattern.as_str() {
                "*" => pattern.clone(),
                text if is_for_calls => Pattern::new(tollgate_text::redact("llm/", label, text, true)),
                text => Pattern::new(shown_label(&tokens, label, text, true)),
            };
            let patterns: Vec<Pattern> = any_of.iter().map(shown).collect();
            if !patterns.iter().eq(any_of.iter()) {
                *any_of = patterns.into();
            }
        }
        if let Some(RateBy { label, values: Some(values), .. }) = limit.rate_by.as_deref_mut() {
            let shown =
                |(value, quota): (&String, &u64)| (shown_label(&tokens, label, value, true).to_string(), *quota);
            *values = values.iter().map(shown).collect();
        }
        limit
    }
}
