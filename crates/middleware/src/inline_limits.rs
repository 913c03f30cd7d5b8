//! Inline limits, which a service defines in code and sends with each acquire request.

use std::collections::BTreeMap;

use tollgate_api::{AcquireRequest, FieldError, LimitDocument};
use tollgate_limit_spec::inline_limit_from_document;

/// Inline limits keyed by request selector: a method and endpoint, an endpoint, a method, or `*`.
#[derive(Clone, Debug, Default)]
pub(crate) struct InlineLimits(BTreeMap<String, LimitDocument>);

impl InlineLimits {
    /// Sets the limit for the selector `requests`.
    pub(crate) fn set(&mut self, requests: &str, limit: LimitDocument) {
        self.0.insert(requests.to_owned(), limit);
    }

    /// The most specific limit for a request.
    pub(crate) fn get(&self, method: &str, endpoint: &str) -> Option<&LimitDocument> {
        if self.0.is_empty() {
            return None;
        }
        let both = format!("{method} {endpoint}");
        [&both, endpoint, method, "*"].into_iter().find_map(|requests| self.0.get(requests))
    }
}

/// Validates an inline limit with the same rules as a node.
///
/// # Errors
/// Returns the first field that is missing, out of range, or in conflict with another.
pub(crate) fn check_inline_limit(limit: &LimitDocument) -> Result<(), FieldError> {
    AcquireRequest { limit: Some(Box::new(limit.clone())), ..AcquireRequest::new("any") }.validate()?;
    inline_limit_from_document(limit).map(drop).map_err(|error| error.within("limit"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn per_minute(rate: u64) -> LimitDocument {
        LimitDocument { requests_per_minute: Some(rate), ..LimitDocument::default() }
    }

    #[test]
    fn the_most_specific_limit_applies() {
        let mut limits = InlineLimits::default();
        assert_eq!(limits.get("GET", "users/_id"), None);
        for (rate, requests) in [(1, "GET users/_id"), (2, "users/_id"), (3, "POST"), (4, "*")] {
            limits.set(requests, per_minute(rate));
        }
        for (method, endpoint, expected) in [
            ("GET", "users/_id", 1),
            ("POST", "users/_id", 2),
            ("POST", "orders", 3),
            ("GET", "orders", 4),
            ("GET", "users", 4),
        ] {
            assert_eq!(limits.get(method, endpoint), Some(&per_minute(expected)), "{method} {endpoint}");
        }
    }

    #[test]
    fn a_mistake_in_a_limit_is_told_before_it_counts() {
        let named = LimitDocument { name: "pro".to_owned(), ..per_minute(5) };
        let without_burst = LimitDocument { burst_limit: Some(0), ..per_minute(5) };
        for (limit, expected) in [
            (per_minute(5), None),
            (per_minute(0), None),
            (LimitDocument::default(), Some("limit.rate")),
            (named, None),
            (without_burst, Some("limit.burst_limit")),
        ] {
            let field = check_inline_limit(&limit).err().map(|error| error.field);
            assert_eq!(field.as_deref(), expected, "{limit:?}");
        }
    }
}
