//! Inline limits, which a service defines in code and sends with each acquire request.

use sha2::{Digest, Sha256};
use tollgate_api::{AcquireRequest, FieldError, LimitDocument};
use tollgate_limit_spec::inline_limit_from_document;
use tollgate_limiter::{Key, Limit};

use crate::identity::Labels;
use crate::request_selector::{Destination, RequestSelector};

/// Maximum number of limits for one selector. A node accepts this many in a request.
const MAX_LIMITS: usize = 16;

/// The limits of a layer, grouped by the requests that they apply to.
#[derive(Clone, Debug, Default)]
pub(crate) struct InlineLimits(Vec<Group>);

/// The limits that are declared for one selector.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) selector: RequestSelector,
    limits: Vec<Declared>,
}

#[derive(Clone, Debug)]
struct Declared {
    document: LimitDocument,
    limit: Limit,
    /// A label that no request has. Its name in `by` separates this limit's buckets from those of other declarations.
    marker: String,
}

impl InlineLimits {
    /// Adds a limit for `requests`. It replaces one with the same name, or one that differs only in rate and burst.
    ///
    /// # Errors
    /// Returns the first field that is missing, out of range, or in conflict with another.
    pub(crate) fn add(&mut self, requests: &str, document: LimitDocument) -> Result<(), FieldError> {
        let selector = RequestSelector::parse(requests)?;
        let declared = Declared::new(&selector, document)?;
        let Some(group) = self.0.iter_mut().find(|group| group.selector == selector) else {
            self.0.push(Group { selector, limits: vec![declared] });
            return Ok(());
        };

        group.limits.retain(|earlier| !declared.replaces(earlier));
        if group.limits.len() == MAX_LIMITS {
            return Err(FieldError::new("requests", format!("must have at most {MAX_LIMITS} limits")));
        }
        group.limits.push(declared);
        Ok(())
    }

    /// The group with the most specific selector for a request.
    pub(crate) fn get(&self, request: Destination<'_>) -> Option<&Group> {
        let matching = self.0.iter().filter_map(|group| Some((group.selector.specificity(request)?, group)));
        matching.max_by_key(|(specificity, _)| *specificity).map(|(_, group)| group)
    }
}

impl Group {
    /// The limits to send for a caller. Their buckets are keyed by the caller's labels, and not by the method.
    pub(crate) fn documents(&self, caller: &Labels) -> Vec<LimitDocument> {
        let document = |(index, declared): (usize, &Declared)| {
            let mut document = declared.keyed(caller);
            // Responses identify limits by name.
            if index > 0 && document.name.is_empty() {
                document.name = declared.marker.clone();
            }
            document
        };
        self.limits.iter().enumerate().map(document).collect()
    }
}

impl Declared {
    fn new(selector: &RequestSelector, document: LimitDocument) -> Result<Self, FieldError> {
        let limit = inline_limit_from_document(&document).map_err(|error| error.within("limit"))?;
        if limit.unit.shared().is_some() {
            return Err(FieldError::new("limit.unit", "must be `requests`: the layer counts no other unit"));
        }

        let declared = Self { marker: marker(selector, &document, &limit), document, limit };
        let sent = Some(Box::new(declared.keyed(&Labels::new())));
        AcquireRequest { limit: sent, ..AcquireRequest::new("any") }.validate()?;
        Ok(declared)
    }

    fn keyed(&self, caller: &Labels) -> LimitDocument {
        let mut document = self.document.clone();
        if document.by.is_empty() {
            document.by.extend(caller.keys().cloned());
        }
        document.by.push(self.marker.clone());
        document
    }

    fn replaces(&self, earlier: &Self) -> bool {
        let bucket = |limit: &Limit| (limit.algorithm.kind(), limit.toggle_variant(Key::default()));
        let has_same_bucket = bucket(&self.limit) == bucket(&earlier.limit) && self.limit.by == earlier.limit.by;
        self.document.name == earlier.document.name && (has_same_bucket || !self.document.name.is_empty())
    }
}

/// Identifies a declaration in every process: by its method and name, or else by its selector and parameters.
fn marker(selector: &RequestSelector, document: &LimitDocument, limit: &Limit) -> String {
    let identity = if document.name.is_empty() {
        let (kind, capacity, window_ns) =
            (limit.algorithm.kind(), limit.algorithm.capacity(), limit.algorithm.window_ns());
        let variant = limit.toggle_variant(Key::default()).bits();
        format!("{} {kind} {capacity} {window_ns} {variant} {}", selector.canonical(), document.by.join(","))
    } else {
        selector.method.unwrap_or("*").to_owned()
    };
    let digest: String = Sha256::digest(identity).iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    format!("limit-{digest}")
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
        let declared = [(9, "*"), (1, "GET users/_id"), (2, "users/_id"), (3, "POST"), (4, "*"), (5, "/users/*")];
        for (rate, requests) in declared {
            limits.add(requests, per_minute(rate)).expect("a valid limit");
        }
        for (method, endpoint, expected) in [
            ("GET", "users/_id", 1),
            ("HEAD", "users/_id", 1),
            ("POST", "users/_id", 2),
            ("POST", "orders", 3),
            ("GET", "orders", 4),
            ("GET", "users", 4),
            ("POST", "users/import", 5),
        ] {
            let group = limits.get(Destination { method, endpoint, path: "/" }).expect("a match");
            let rates: Vec<_> = group.documents(&Labels::new()).iter().map(|limit| limit.requests_per_minute).collect();
            assert_eq!(rates, [Some(expected)], "{method} {endpoint}");
        }
    }

    #[test]
    fn invalid_limits_are_rejected_when_declared() {
        for (limit, expected) in [
            (per_minute(5), None),
            (per_minute(0), None),
            (LimitDocument::default(), Some("limit.rate")),
            (LimitDocument { name: "pro".to_owned(), ..per_minute(5) }, None),
            (LimitDocument { burst_limit: Some(0), ..per_minute(5) }, Some("limit.burst_limit")),
            (LimitDocument { unit: Some("tokens".to_owned()), ..per_minute(5) }, Some("limit.unit")),
            (LimitDocument { prefix: Some("shop".to_owned()), ..per_minute(5) }, Some("limit.prefix")),
        ] {
            let field = InlineLimits::default().add("*", limit.clone()).err().map(|error| error.field);
            assert_eq!(field.as_deref(), expected, "{limit:?}");
        }
    }
}
