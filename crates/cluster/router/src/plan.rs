//! Matches the requests of a list once for each shape.

use smallvec::SmallVec;
use tollgate_limiter::{Limits, Selected};

use crate::request::{Request, Resolved};

/// The configured limits that the last request of a list matched. They also match each following request that differs
/// only in label values that no selector reads, such as the user.
pub(crate) struct Plan<'a> {
    limits: &'a Limits,
    /// The request for which `selected` was computed.
    matched: Option<&'a Request<'a>>,
    selected: SmallVec<[Selected<'a>; 4]>,
    /// One bit for each label of `matched` that is known not to affect matching.
    unread_labels: u64,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(limits: &'a Limits) -> Self {
        Self { limits, matched: None, selected: SmallVec::new(), unread_labels: 0 }
    }

    /// Visits the same buckets as [`Request::resolve`].
    #[inline]
    pub(crate) fn resolve(&mut self, request: &'a Request<'a>, mut visit: impl FnMut(Resolved<'a>)) {
        if !request.keyed.is_empty() || request.reserve.is_some() {
            return request.resolve(self.limits, visit);
        }

        if !self.fits(request) {
            (self.matched, self.unread_labels) = (Some(request), 0);
            self.selected.clear();
            request.select(self.limits, |selected| self.selected.push(selected));
        }
        self.selected.iter().for_each(|selected| visit(request.resolved(self.limits, *selected)));
        request.resolve_inline(visit);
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

        let count = requests.len();
        for number in 0..count.pow(4) {
            let list = [0, 1, 2, 3].map(|digit| &requests[number / count.pow(digit) % count]);
            let mut plan = Plan::new(&limits);
            for request in list {
                let (mut planned, mut expected) = (Vec::new(), Vec::new());
                plan.resolve(request, |resolved| planned.push((resolved.bucket, resolved.cost)));
                request.resolve(&limits, |resolved| expected.push((resolved.bucket, resolved.cost)));
                assert_eq!(planned, expected, "{request:?} in {list:?}");
            }
        }
    }
}
