//! Matches the requests of a list once for each shape.

use std::array::from_fn;
use std::ops::Range;

use smallvec::SmallVec;
use tollgate_limiter::{BucketId, LANES, Limits, Selected};

use crate::request::{Request, Resolved};

/// Fewer requests than this are hashed faster one by one.
const MIN_LANES: usize = LANES / 2;

/// The configured limits that the last request of a list matched. They also match each following request that differs
/// only in label values that no selector reads, such as the user.
pub(crate) struct Plan<'a> {
    limits: &'a Limits,
    /// The request for which `selected` was computed.
    matched: Option<&'a Request<'a>>,
    selected: SmallVec<[Selected<'a>; 4]>,
    /// One bit for each label of `matched` that is known not to affect matching.
    unread_labels: u64,
    /// For each of `selected`, the buckets of several requests. `lanes` are those of the requests that follow.
    ahead: Vec<[BucketId; LANES]>,
    lanes: Range<usize>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(limits: &'a Limits) -> Self {
        Self { limits, matched: None, selected: SmallVec::new(), unread_labels: 0, ahead: Vec::new(), lanes: 0..0 }
    }

    /// Visits the same buckets as [`Request::resolve`] for the first of `requests`. The following calls must continue
    /// with the rest of the list, because their keys may be derived in advance.
    #[inline]
    pub(crate) fn resolve(&mut self, requests: &'a [Request<'a>], mut visit: impl FnMut(Resolved<'a>)) {
        let request = &requests[0];
        if self.lanes.is_empty() {
            if !is_planned(request) {
                return request.resolve(self.limits, visit);
            }
            if !self.fits(request) {
                (self.matched, self.unread_labels) = (Some(request), 0);
                self.selected.clear();
                request.select(self.limits, |selected| self.selected.push(selected));
            } else if requests.len() >= MIN_LANES {
                self.derive_ahead(requests);
            }
        }

        match self.lanes.next() {
            Some(lane) => {
                for (selected, buckets) in self.selected.iter().zip(&self.ahead) {
                    visit(Resolved { bucket: buckets[lane], limit: selected.limit(), cost: selected.cost, base: None });
                }
            }
            None => self.selected.iter().for_each(|selected| visit(request.resolved(self.limits, *selected))),
        }
        request.resolve_inline(visit);
    }

    /// Derives the buckets of the leading requests together, if enough of them fit. The first one does.
    fn derive_ahead(&mut self, requests: &'a [Request<'a>]) {
        let following = requests.iter().take(LANES).skip(1);
        let alike = &requests[..=following.take_while(|request| is_planned(request) && self.fits(request)).count()];
        if alike.len() < MIN_LANES {
            return;
        }

        // These requests have the same labels in the same places. Spare lanes repeat the first request.
        let column = |name: &str| match alike[0].labels.iter().position(|(other, _)| other == name) {
            Some(place) if name != "endpoint" => {
                from_fn(|lane| Some(&*alike.get(lane).unwrap_or(&alike[0]).labels[place].1))
            }
            _ => [alike[0].label(name); LANES],
        };
        self.ahead.clear();
        self.ahead.extend(self.selected.iter().map(|selected| self.limits.buckets(*selected, alike[0].prefix, column)));
        self.lanes = 0..alike.len();
    }

    #[inline]
    fn fits(&mut self, request: &Request<'_>) -> bool {
        let Some(matched) = self.matched else { return false };
        let is_alike = same(matched.prefix, request.prefix)
            && same(matched.endpoint, request.endpoint)
            && matched.costs == request.costs
            && matched.labels.len() == request.labels.len();
        let mut labels = matched.labels.iter().zip(request.labels).zip(0..);
        is_alike
            && labels.all(|(((name, value), (other_name, other_value)), place)| {
                same(name, other_name) && (self.is_unread(place, name) || same(value, other_value))
            })
    }

    #[inline]
    fn is_unread(&mut self, place: u32, name: &str) -> bool {
        let bit = 1_u64.unbounded_shl(place);
        if self.unread_labels & bit == 0 && !self.limits.selects_by(name) {
            self.unread_labels |= bit;
        }
        self.unread_labels & bit != 0
    }
}

/// Returns whether the shape of a request alone selects its limits.
#[inline]
fn is_planned(request: &Request<'_>) -> bool {
    request.keyed.is_empty() && request.reserve.is_none()
}

/// Compares two strings. The requests of a list usually share them, which saves reading the bytes.
#[inline]
fn same(left: &str, right: &str) -> bool {
    std::ptr::eq(left, right) || left == right
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tollgate_limiter::{Algorithm, Costs, Limit, LimitName, Pace, Pattern, Selector, Unit};

    use super::*;
    use crate::request::{InlineLimit, Label, ReserveOptions};

    fn limit(name: &str, selector: Option<(&str, &str)>) -> Limit {
        let selector =
            selector.map(|(label, value)| Selector { label: label.into(), any_of: vec![Pattern::new(value)].into() });
        let algorithm = Algorithm::TokenBucket(Pace::new(1, 1_000, 1).unwrap());
        let limit = Limit::new(LimitName::new(name).unwrap(), algorithm);
        Limit { selectors: selector.into_iter().collect(), by: vec!["user".into()], ..limit }
    }

    #[test]
    fn a_request_gets_its_own_buckets_whatever_precedes_it() {
        let mut limits = Limits::default();
        limits.put(limit("all", None));
        limits.put(Limit { by: Vec::new(), ..limit("global", None) });
        limits.put(Limit { by: ["endpoint", "org", "team"].map(Into::into).into(), ..limit("orgs", None) });
        limits.put(limit("pro", Some(("tier", "pro"))));
        limits.put(limit("reports", Some(("endpoint", "reports"))));
        limits.put(Limit { prefix: Some("batch".into()), ..limit("batch", None) });
        limits.put(Limit { unit: Unit::new("tokens").unwrap(), ..limit("tokens", None) });

        let labels: [&[(&str, &str)]; 7] = [
            &[("org", "a"), ("user", "1")],
            &[("org", "pro"), ("user", "2")],
            &[("tier", "pro"), ("user", "1")],
            &[("tier", "pro"), ("user", "2")],
            &[("tier", "free"), ("user", "2")],
            &[("org", "a"), ("tier", "pro")],
            &[("org", "a")],
        ];
        let labels: [Vec<Label<'_>>; 7] =
            labels.map(|labels| labels.iter().map(|&(name, value)| (name.into(), value.into())).collect());
        let (tokens, inline) = ([("tokens".into(), 5)], [InlineLimit::from(limit("inline", None))]);
        let base = Request {
            prefix: "app",
            endpoint: "e",
            labels: &labels[0],
            costs: Costs::of_requests(1),
            inline: &[],
            keyed: &[],
            tenant: None,
            patience: Duration::ZERO,
            reserve: None,
        };
        let mut requests = vec![
            Request { prefix: "batch", ..base },
            Request { endpoint: "reports", ..base },
            Request { costs: Costs::of_requests(2), ..base },
            Request { costs: Costs::new(Some(1), &tokens), ..base },
            Request { inline: &inline, ..base },
            Request { reserve: Some(ReserveOptions { only: Some(|_| false), ..ReserveOptions::default() }), ..base },
        ];
        requests.extend(labels.iter().map(|labels| Request { labels, ..base }));

        let check = |list: &[Request<'_>]| {
            let mut plan = Plan::new(&limits);
            for (place, request) in list.iter().enumerate() {
                let (mut planned, mut expected) = (Vec::new(), Vec::new());
                plan.resolve(&list[place..], |resolved| planned.push((resolved.bucket, resolved.cost)));
                request.resolve(&limits, |resolved| expected.push((resolved.bucket, resolved.cost)));
                assert_eq!(planned, expected, "{request:?} in {list:?}");
            }
        };
        let count = requests.len();
        for number in 0..count.pow(4) {
            check(&[0, 1, 2, 3].map(|digit| requests[number / count.pow(digit) % count]));
        }

        // Any request may interrupt a run of different users at any place.
        let users: Vec<[Label<'_>; 2]> = (0..2 * LANES + 3)
            .map(|user| [("org".into(), "a".into()), ("user".into(), user.to_string().into())])
            .collect();
        for (other, place) in requests.iter().flat_map(|other| (0..=users.len()).map(move |place| (other, place))) {
            let mut list: Vec<_> = users.iter().map(|labels| Request { labels, ..base }).collect();
            list.insert(place, *other);
            check(&list);
        }
    }
}
