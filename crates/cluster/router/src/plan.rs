//! Matches the requests of a list once for each shape.

use std::array::from_fn;

use smallvec::SmallVec;
use tollgate_limiter::{BucketId, LANES, Limits, Selected};

use crate::request::{Request, Resolved, same_text};

/// Fewer requests than this are hashed faster one by one.
const MIN_LANES: usize = LANES / 2;

/// Bounds a group, so that the caller can reject it before it resolves more.
pub(crate) const MAX_GROUP_BUCKETS: usize = 1_024;

/// The configured limits that the last request of a list matched. They also match each following request that differs
/// only in label values that no selector reads, such as the user.
pub(crate) struct Plan<'a> {
    limits: &'a Limits,
    /// The request for which `selected` was computed.
    matched: Option<&'a Request<'a>>,
    selected: SmallVec<[Selected<'a>; 4]>,
    /// One bit for each label of `matched` whose value no selector reads. Computed when a request resembles it.
    unread_labels: Option<u64>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(limits: &'a Limits) -> Self {
        Self { limits, matched: None, selected: SmallVec::new(), unread_labels: None }
    }

    /// Visits the same buckets as [`Request::resolve`] for one or more leading requests, and returns their number. These
    /// requests have the same limits and costs.
    #[inline]
    pub(crate) fn resolve(&mut self, requests: &'a [Request<'a>], mut visit: impl FnMut(Resolved<'a>)) -> usize {
        let request = &requests[0];
        if !is_planned(request) {
            request.resolve(self.limits, visit);
            return 1;
        }
        if !self.fits(request) {
            (self.matched, self.unread_labels) = (Some(request), None);
            self.selected.clear();
            request.select(self.limits, |selected| self.selected.push(selected));
        }

        let group = self.leading_group(requests);
        if !group.is_empty() {
            self.resolve_group(group, visit);
            return group.len();
        }
        self.selected.iter().for_each(|selected| visit(request.resolved(self.limits, *selected)));
        request.resolve_inline(visit);
        1
    }

    /// Returns the leading requests whose keys are worth deriving together. The first one fits the plan.
    #[inline]
    fn leading_group(&mut self, requests: &'a [Request<'a>]) -> &'a [Request<'a>] {
        if requests.len() < MIN_LANES
            || self.selected.len() * LANES > MAX_GROUP_BUCKETS
            || !requests[0].inline.is_empty()
        {
            return &[];
        }
        let first = &requests[0];
        if !is_alike(first, &requests[1]) {
            return &[];
        }
        let unread = self.unread_labels(first);
        let joins = |request: &&Request<'_>| {
            is_planned(request)
                && request.inline.is_empty()
                && is_alike(first, request)
                && labels_fit(first, request, unread)
        };
        let most = requests.len().min(MAX_GROUP_BUCKETS / self.selected.len().max(1));
        let alike = 1 + requests[1..most].iter().take_while(joins).count();
        &requests[..if alike % LANES < MIN_LANES { alike - alike % LANES } else { alike }]
    }

    fn resolve_group(&self, group: &'a [Request<'a>], mut visit: impl FnMut(Resolved<'a>)) {
        let (first, selected) = (&group[0], &*self.selected);
        let mut columns = SmallVec::<[[BucketId; LANES]; 4]>::new();
        for lanes in group.chunks(LANES) {
            // These requests have the same labels in the same places. Spare lanes repeat the first request.
            let column = |name: &str| match first.labels.iter().position(|(other, _)| other == name) {
                Some(place) if name != "endpoint" => {
                    from_fn(|lane| Some(&*lanes.get(lane).unwrap_or(first).labels[place].1))
                }
                _ => [first.label(name); LANES],
            };
            columns.clear();
            columns.extend(selected.iter().map(|selected| self.limits.buckets(*selected, first.prefix, column)));

            for lane in 0..lanes.len() {
                for (selected, buckets) in selected.iter().zip(&columns) {
                    visit(Resolved { bucket: buckets[lane], limit: selected.limit(), cost: selected.cost, base: None });
                }
            }
        }
    }

    #[inline]
    fn fits(&mut self, request: &Request<'_>) -> bool {
        let Some(matched) = self.matched else { return false };
        is_alike(matched, request) && labels_fit(matched, request, self.unread_labels(matched))
    }

    /// `request` must fit the plan.
    fn unread_labels(&mut self, request: &Request<'_>) -> u64 {
        let unread = request.labels.iter().zip(0..u64::BITS).filter(|((name, _), _)| !self.limits.selects_by(name));
        *self.unread_labels.get_or_insert_with(|| unread.map(|(_, place)| 1 << place).sum())
    }
}

/// Returns whether two requests can differ only in the names and values of their labels.
#[inline(always)]
fn is_alike(left: &Request<'_>, right: &Request<'_>) -> bool {
    same_text(left.prefix, right.prefix)
        && same_text(left.endpoint, right.endpoint)
        && left.costs == right.costs
        && left.labels.len() == right.labels.len()
}

/// Returns whether two requests have the same labels, apart from the values whose bits are set in `unread`.
#[inline(always)]
fn labels_fit(left: &Request<'_>, right: &Request<'_>, unread: u64) -> bool {
    left.labels.iter().zip(right.labels).zip(0..).all(|(((name, value), (other_name, other_value)), place)| {
        same_text(name, other_name) && (unread.unbounded_shr(place) & 1 == 1 || same_text(value, other_value))
    })
}

/// Returns whether the shape of a request alone selects its limits.
#[inline]
fn is_planned(request: &Request<'_>) -> bool {
    request.keyed.is_empty() && request.reserve.is_none()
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
            let (mut plan, mut rest) = (Plan::new(&limits), list);
            while !rest.is_empty() {
                let (mut planned, mut expected) = (Vec::new(), Vec::new());
                let count = plan.resolve(rest, |resolved| planned.push((resolved.bucket, resolved.cost)));
                for request in rest.split_off(..count).unwrap() {
                    request.resolve(&limits, |resolved| expected.push((resolved.bucket, resolved.cost)));
                }
                assert_eq!(planned, expected, "{} from the end of {list:?}", rest.len());

                let shape: Vec<_> = planned.iter().map(|(bucket, cost)| (bucket.limit, *cost)).collect();
                assert_eq!(shape, shape[..shape.len() / count].repeat(count), "a group is mixed in {list:?}");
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
