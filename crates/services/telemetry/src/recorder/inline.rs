//! Distinguishes inline limits by their route and rate, because many share a name.
//!
//! The names and labels that the middlewares send select buckets, so they cannot change. Reports interpret them instead.

use std::collections::BTreeMap;

use serde_json::Value;
use tollgate_api::{InlineActivity, LimitDocument};
use tollgate_limit_spec::document_from_limit;
use tollgate_limiter::{Algorithm, Key, Limit, Unit};
use tollgate_node::Request;
use tollgate_text::hide_credential;

use super::record::{LimitRecord, Outcome, Record};
use crate::packed_key::PackedKey;

/// The start of the `by` entry with which the Rust middleware separates its declarations.
const MARKER_START: &str = "limit-";

/// The starts of the units in which the middlewares count requests apart from other limits.
const REQUEST_UNITS: [&str; 2] = ["cost.", STORE_UNIT];

/// The start of the units of a Node.js store's limits, and the unit of the one that admits its hits. Only packages that
/// predate `POST /v1/counters` send them.
const STORE_UNIT: &str = "layer.";
const STORE_HITS: &str = "layer.hits";

/// The endpoints of the Node.js stores.
const STORES: [&str; 3] = ["express-rate-limit", "fastify-rate-limit", "rate-limiter-flexible"];

/// The part of an inline limit's definition that reports need.
#[derive(Clone, Debug)]
pub(super) struct InlineRecord {
    /// The algorithm at its full rate.
    algorithm: Algorithm,
    is_ban: bool,
    unit: Unit,
    /// The limit's marker, or else its `by`.
    declaration: Box<str>,
    pub(super) spans_endpoints: bool,
    /// False if the request only checked the bucket.
    has_cost: bool,
}

impl InlineRecord {
    /// Returns `None` unless `limit` is one of the request's inline limits.
    pub(super) fn new(request: &Request<'_>, limit: &Limit) -> Option<Self> {
        let inline = request.inline.iter().find(|inline| ***inline == *limit)?;
        // Beside its marker, the Rust middleware lists the labels of each caller, which may vary.
        let marker = limit.by.last().filter(|label| label.starts_with(MARKER_START));
        Some(Self {
            algorithm: limit.adaptive.as_deref().copied().unwrap_or(limit.algorithm),
            is_ban: limit.is_ban,
            unit: limit.unit.clone(),
            declaration: marker.cloned().unwrap_or_else(|| limit.by.join(",")).into(),
            spans_endpoints: inline.spans_endpoints(),
            has_cost: request.costs.of(&limit.unit) != Some(0),
        })
    }

    /// Estimates its memory use, including the allocator's rounding.
    pub(super) fn bytes(&self) -> usize {
        let texts = [&*self.declaration, self.unit.as_str()];
        size_of::<Self>() + texts.iter().map(|text| text.len().next_multiple_of(16)).sum::<usize>()
    }
}

/// One verdict of an inline limit, in the terms of the application that declared it.
pub(super) struct InlineVerdict<'a> {
    record: &'a Record,
    limit: &'a LimitRecord,
    inline: &'a InlineRecord,
    place: Place<'a>,
}

/// Where a limit is declared.
enum Place<'a> {
    /// In the Python middleware.
    Packed(PackedKey),
    /// In a Node.js store, with this `limiter` label.
    Store(&'a str),
    /// In any other request.
    Request,
}

impl<'a> InlineVerdict<'a> {
    /// Returns `None` if `limit` is not inline.
    pub(super) fn new(record: &'a Record, limit: &'a LimitRecord) -> Option<Self> {
        let inline = limit.inline.as_deref()?;
        let is_store = STORES.contains(&record.endpoint());
        let packed = || limit.labels().find_map(|(name, value)| PackedKey::parse(name, value));
        let place = match record.label("limiter").filter(|_| is_store) {
            Some(limiter) => Place::Store(limiter),
            None => packed().map_or(Place::Request, Place::Packed),
        };
        Some(Self { record, limit, inline, place })
    }

    /// Returns the outcome that the application sees, or `None` if the verdict is only its bookkeeping.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        let unit = self.inline.unit.as_str();
        match self.place {
            Place::Store(_) if unit.starts_with(STORE_UNIT) && unit != STORE_HITS => None,
            // Another of the store's limits denies the hits of a blocked key.
            Place::Store(_) if !self.record.allowed => Some(Outcome::Denied),
            _ => Some(self.limit.outcome).filter(|outcome| self.inline.has_cost || *outcome != Outcome::Allowed),
        }
    }

    /// Identifies the limit in the same way on every node.
    pub(super) fn id(&self) -> String {
        let InlineRecord { algorithm, is_ban, unit, declaration, .. } = self.inline;
        let rate =
            if let Algorithm::TokenBucket(pace) | Algorithm::LeakyBucket(pace) = algorithm { pace.rate() } else { 0 };
        let parameters =
            format!("{} {rate} {} {is_ban} {}", algorithm.capacity(), algorithm.window_ns(), self.limit.shadow);
        let owner = match &self.place {
            Place::Packed(key) => &key.owner,
            Place::Store(limiter) => *limiter,
            Place::Request => "",
        };
        let route = self.route().unwrap_or_default();
        let parts = [owner, &route, algorithm.kind(), &parameters, unit.as_str(), declaration];
        format!("{:016x}", Key::of_bucket("", &self.limit.name, parts.map(Some)).bits() >> 64)
    }

    /// Returns the request's method, unless the route makes it redundant.
    pub(super) fn method(&self) -> Option<&'a str> {
        self.record.label("method").filter(|_| self.is_named_by_endpoint())
    }

    /// Describes the limit, without `methods`.
    pub(super) fn document(&self) -> InlineActivity {
        let InlineRecord { algorithm, is_ban, unit, .. } = self.inline;
        let counts_requests = REQUEST_UNITS.iter().any(|start| unit.as_str().starts_with(start));
        let limit = Limit {
            is_ban: *is_ban,
            unit: if counts_requests { Unit::default() } else { unit.clone() },
            shadow: self.limit.shadow,
            ..Limit::new(self.limit.name.clone(), *algorithm)
        };
        InlineActivity {
            id: self.id(),
            route: self.route().map(|route| hide_credential(&route).into_owned()),
            methods: Vec::new(),
            definition: LimitDocument { ttl: None, ..document_from_limit(&limit) },
        }
    }

    /// Returns the labels that select the caller's bucket. `with_route` adds the one that stands for the route.
    pub(super) fn key(&self, with_route: bool) -> BTreeMap<String, String> {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let is_plain = |(name, value): &(&str, &str)| PackedKey::parse(name, value).is_none();
        let mut key: BTreeMap<_, _> = self.limit.labels().filter(is_plain).map(owned).collect();
        match &self.place {
            Place::Packed(PackedKey { caller: Some(caller), .. }) => key.extend(caller.clone()),
            // The request has the labels that were hashed.
            Place::Packed(_) => {
                let is_of_caller = |(name, _): &(&str, &str)| !matches!(*name, "endpoint" | "method");
                key.extend(self.record.own_labels().filter(is_of_caller).map(owned));
            }
            Place::Store(_) if !with_route => drop(key.remove("limiter")),
            Place::Store(_) | Place::Request => {}
        }
        if with_route && !matches!(self.place, Place::Store(_)) && self.route().is_some() {
            key.insert("endpoint".to_owned(), self.record.endpoint().to_owned());
        }
        key
    }

    fn is_named_by_endpoint(&self) -> bool {
        match &self.place {
            // Flask's owner is the name of a view function, which says less than the endpoint.
            Place::Packed(key) => !key.is_shared && !key.owner.contains('/'),
            Place::Store(_) => false,
            Place::Request => !self.inline.spans_endpoints,
        }
    }

    fn route(&self) -> Option<String> {
        let route = match &self.place {
            _ if self.is_named_by_endpoint() => self.record.endpoint(),
            Place::Packed(key) if !key.is_shared => &key.owner,
            Place::Store(limiter) => return Some(limiter_name(limiter)),
            Place::Packed(_) | Place::Request => return None,
        };
        let is_unreached = matches!(&self.place, Place::Packed(key) if key.is_unreached);
        Some(if is_unreached { format!("{route} (ended early)") } else { route.to_owned() })
    }
}

/// Reads a store's `limiter` label: `name limit/window`, or `[name, [method, url, …], …]` from the Fastify store.
fn limiter_name(label: &str) -> String {
    let parsed: Value = serde_json::from_str(label).unwrap_or_default();
    let Some(application) = parsed[0].as_str() else {
        return label.rsplit_once(' ').map_or(label, |(name, _)| name).to_owned();
    };
    let (method, url) = (&parsed[1][0], parsed[1][1].as_str());
    let methods = method.as_array().map_or(std::slice::from_ref(method), Vec::as_slice);
    let methods: Vec<_> = methods.iter().filter_map(Value::as_str).collect();
    url.map_or_else(|| application.to_owned(), |url| format!("{} {url} ({application})", methods.join(",")))
}
