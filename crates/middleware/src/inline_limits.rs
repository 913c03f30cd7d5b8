//! Inline limits, which a service defines in code and sends with each acquire request.

use sha2::{Digest, Sha256};
use tollgate_api::{AcquireRequest, FieldError, LimitDocument};
use tollgate_limit_spec::inline_limit_from_document;
use tollgate_limiter::{Algorithm, Key, Limit};

use crate::identity::Labels;
use crate::request_selector::{Destination, RequestSelector};

/// Maximum number of limits for one selector. A node accepts this many in a request.
const MAX_LIMITS: usize = 16;

/// The entry of `by` for the label `ip`. A subscriber can use any IPv6 address of its /64 network.
const BY_NETWORK: &str = "ip/64";

/// The start of the units that the limits count. With them, an inner layer can charge its limits without charging the
/// configured ones again. A unit selects a bucket, so every layer uses them, whether or not it has an outer one.
const UNIT_START: &str = "layer.";

/// The units of the period in a limit's name, in nanoseconds.
const PERIOD_UNITS: [(i64, &str); 5] = [
    (86_400_000_000_000, "d"),
    (3_600_000_000_000, "h"),
    (60_000_000_000, "m"),
    (1_000_000_000, "s"),
    (1_000_000, "ms"),
];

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
    /// The definition, which always has a name.
    document: LimitDocument,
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

        group.limits.retain(|earlier| earlier.document.name != declared.document.name);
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

    /// Returns whether one of the limits could select the buckets of a limit of another layer.
    fn has_twin_of(&self, other: &Declared) -> bool {
        let mut limits = self.0.iter().flat_map(|group| &group.limits);
        limits.any(|own| own.marker == other.marker && own.document.name == other.document.name)
    }
}

impl Group {
    /// The limits to send for a caller. Their buckets are keyed by the caller's labels, and not by the method.
    ///
    /// A limit's unit counts its twins among the `outer` layers' limits, so no other limit affects its buckets.
    pub(crate) fn documents(&self, caller: &Labels, outer: &[&InlineLimits]) -> Vec<LimitDocument> {
        let document = |declared: &Declared| {
            let twins = outer.iter().filter(|limits| limits.has_twin_of(declared)).count();
            LimitDocument { unit: Some(format!("{UNIT_START}{twins}")), ..declared.keyed(caller) }
        };
        self.limits.iter().map(document).collect()
    }
}

impl Declared {
    fn new(selector: &RequestSelector, mut document: LimitDocument) -> Result<Self, FieldError> {
        let limit = inline_limit_from_document(&document).map_err(|error| error.within("limit"))?;
        if limit.unit.shared().is_some() {
            return Err(FieldError::new("limit.unit", "must be `requests`: the layer counts no other unit"));
        }

        // A node keys a bucket by the limit's name, so the marker has only to tell apart the selectors.
        let owner = if document.name.is_empty() {
            document.name = default_name(&limit);
            selector.canonical()
        } else {
            selector.method.unwrap_or("*").to_owned()
        };
        let declared = Self { document, marker: format!("limit-{}", digest(&owner)) };
        let sent = Some(Box::new(declared.keyed(&Labels::new())));
        AcquireRequest { limit: sent, ..AcquireRequest::new("any") }.validate()?;
        Ok(declared)
    }

    fn keyed(&self, caller: &Labels) -> LimitDocument {
        let mut document = self.document.clone();
        if document.by.is_empty() {
            document.by.extend(caller.keys().map(|label| if label == "ip" { BY_NETWORK } else { label }.to_owned()));
        }
        document.by.push(self.marker.clone());
        document
    }
}

/// Names a limit by its algorithm and period, and by a digest of any further options. Two limits get the same name only
/// if they differ in nothing but rate and burst. Bucket keys depend on it, so it must be the same in every version.
fn default_name(limit: &Limit) -> String {
    let (period_ns, plain) = match limit.algorithm {
        Algorithm::TokenBucket(pace) | Algorithm::LeakyBucket(pace) => (pace.per_ns(), limit.algorithm),
        Algorithm::SlidingWindow(quota) => (quota.window_ns(), limit.algorithm),
        Algorithm::FixedWindow(quota, _) => (quota.window_ns(), Algorithm::FixedWindow(quota, None)),
        Algorithm::Concurrency { ttl_ns, .. } => (ttl_ns, limit.algorithm),
    };
    let (unit_ns, unit) = PERIOD_UNITS.into_iter().find(|(unit_ns, _)| period_ns % unit_ns == 0).unwrap_or((1, "ns"));

    // A burst turns the default window into a token bucket, which must keep its name.
    let kind = if limit.key_kind() == "token_bucket" { "rate" } else { plain.kind() };
    let name = format!("{kind}.{}{unit}", period_ns / unit_ns);

    let mut plain = Limit::new(limit.name.clone(), plain);
    if plain.algorithm.is_of_permits() {
        plain.reservation_ttl_ns = period_ns;
    }
    let variant = limit.toggle_variant(Key::default());
    if variant == plain.toggle_variant(Key::default()) {
        return name;
    }
    let mut by = limit.by.clone();
    by.sort();
    format!("{name}.{}", digest(&format!("{} {}", variant.bits(), by.join(","))))
}

fn digest(text: &str) -> String {
    Sha256::digest(text).iter().take(4).map(|byte| format!("{byte:02x}")).collect()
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
            let rates: Vec<_> =
                group.documents(&Labels::new(), &[]).iter().map(|limit| limit.requests_per_minute).collect();
            assert_eq!(rates, [Some(expected)], "{method} {endpoint}");
        }
    }

    #[test]
    fn a_name_depends_on_everything_but_rate_and_burst() {
        let name = |algorithm: &str, fields: &str| {
            let document = serde_json::from_str(&format!(r#"{{"algorithm":"{algorithm}",{fields}}}"#)).expect(fields);
            default_name(&inline_limit_from_document(&document).expect(fields))
        };
        for (algorithm, fields, expected) in [
            ("token_bucket", r#""requests_per_minute":5"#, "rate.1m"),
            ("token_bucket", r#""rate":120,"per":"60s","burst_limit":7"#, "rate.1m"),
            ("token_bucket", r#""rate":0,"per":"1m""#, "rate.1m"),
            ("sliding_window", r#""rate":5,"per":"90m""#, "sliding_window.90m"),
            ("concurrency", r#""burst_limit":4,"ttl":"30s""#, "concurrency.30s"),
        ] {
            assert_eq!(name(algorithm, fields), expected, "{fields}");
        }
        assert_eq!(default_name(&inline_limit_from_document(&per_minute(5)).expect("a valid limit")), "rate.1m");

        let options = ["", r#","shadow":true"#, r#","by":["a"]"#, r#","by":["b"]"#, r#","match":{"endpoint":"*"}"#];
        let names = |rate| options.map(|option| name("fixed_window", &format!(r#""rate":{rate},"per":"1d"{option}"#)));
        assert_eq!(names(5), names(6));
        assert_eq!(std::collections::BTreeSet::from(names(5)).len(), options.len(), "{:?}", names(5));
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
