//! Counts the requests and denials of the busiest keys in bounded memory.
//!
//! Under load, most decisions only advance their thread's sampling counter. Sampled ones update a table whose text
//! buffers are reused.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

use tollgate_alerts::traffic::{TrafficKey, TrafficReport};
use tollgate_limiter::{Grouping, Limit};
use tollgate_node::{Request, VerdictView};

use crate::denials::append;
use crate::key_sampling::{KeySampling, SampledBatch};
use crate::key_table::KeyTable;
use crate::packed_key::unpack;

/// Keys counted by requests, and by denials. Beyond these, the most frequent are retained.
const KEYS: usize = 4_096;
const DENIED_KEYS: usize = 512;

/// The traffic by key since the last report.
pub(super) struct KeyCounts {
    sampling: KeySampling,
    requests: KeyTable<TrafficKey>,
    denials: KeyTable<TrafficKey>,
}

impl KeyCounts {
    pub(super) fn new() -> Self {
        Self { sampling: KeySampling::default(), requests: KeyTable::new(KEYS), denials: KeyTable::new(DENIED_KEYS) }
    }

    /// Returns the calling thread's handle for counting a batch of decisions.
    #[inline]
    pub(super) fn writer(&self) -> KeyWriter<'_> {
        KeyWriter { counts: self, batch: self.sampling.batch() }
    }

    #[cold]
    fn count(&self, request: &Request<'_>, verdict: VerdictView<'_>, weight: u64) {
        for (index, decided) in verdict.limits.iter().enumerate() {
            let key = RequestKey { request, limit: decided.limit };
            let Some(hash) = key.fingerprint() else { continue };

            // Inline limits may share a name and a key, for which the request counts once.
            let earlier = verdict.limits[..index].iter();
            let mut twins =
                earlier.filter(|other| other.limit.name == key.limit.name && other.limit.by == key.limit.by);
            if twins.clone().next().is_none() {
                self.requests.offer(hash, weight, |slot| key.write(slot));
            }
            if !decided.allowed && !key.limit.shadow && twins.all(|twin| twin.allowed || twin.limit.shadow) {
                self.denials.offer(hash, weight, |slot| key.write(slot));
            }
        }
    }

    /// Moves the counts into `report`.
    pub(super) fn take(&self, report: &mut TrafficReport) {
        let sampling_error = self.sampling.restart();
        (report.keys, report.error) = self.requests.take();
        report.error = report.error.max(sampling_error);
        (report.denied_keys, _) = self.denials.take();
    }
}

/// Counts a batch of decisions.
pub(super) struct KeyWriter<'a> {
    counts: &'a KeyCounts,
    batch: SampledBatch<'a>,
}

impl KeyWriter<'_> {
    #[inline]
    pub(super) fn decided(&self, request: &Request<'_>, verdict: &VerdictView<'_>) {
        let weight = self.batch.next_weight();
        if weight > 0 {
            self.counts.count(request, *verdict, weight);
        }
    }
}

/// A request's key under one limit.
#[derive(Clone, Copy)]
pub(super) struct RequestKey<'a> {
    pub(super) request: &'a Request<'a>,
    pub(super) limit: &'a Limit,
}

impl<'a> RequestKey<'a> {
    fn prefix(self) -> &'a str {
        if self.limit.spans_prefixes { "*" } else { self.request.prefix }
    }

    /// Returns the labels that select the bucket. No other label may appear in an alert.
    pub(super) fn labels(self) -> impl Iterator<Item = (&'a str, Cow<'a, str>)> {
        let Self { request, limit } = self;
        let by = limit.groupings().filter_map(move |by| Some((by.label, by.value(request.labels_for(limit))?)));

        // An inline limit is also keyed by the labels of a bound token, or by all labels if it has no `by`.
        let is_inline = request.inline.iter().any(|inline| **inline == *limit);
        let implied = request.labels.iter().filter(move |(name, _)| {
            is_inline && (limit.by.is_empty() || limit.selectors.iter().any(|selector| selector.label == **name))
        });
        by.chain(implied.map(|(name, value)| (&**name, Grouping::new(name).normalised(value))))
    }

    /// Returns the key's hash, or `None` if no label selects the bucket.
    fn fingerprint(self) -> Option<u64> {
        let mut labels = self.labels().peekable();
        labels.peek()?;
        let mut hasher = DefaultHasher::new();
        (self.prefix(), self.limit.name.as_str()).hash(&mut hasher);
        labels.for_each(|label| label.hash(&mut hasher));
        Some(hasher.finish())
    }

    fn write(self, slot: &mut TrafficKey) {
        self.prefix().clone_into(&mut slot.prefix);
        self.limit.name.as_str().clone_into(&mut slot.limit);
        slot.key.clear();
        for (name, value) in self.labels() {
            unpack(name, &value, |name, value| {
                let separator = if slot.key.is_empty() { "" } else { " " };
                let shown = tollgate_text::redact(self.request.endpoint, name, value, true);
                append(&mut slot.key, &[separator, name, "=", &shown]);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tollgate_alerts::traffic::KeySpikes;
    use tollgate_api::LimitDocument;
    use tollgate_limiter::{BucketStatus, Costs};
    use tollgate_node::{InlineLimit, LimitVerdict, Verdict};

    use super::*;
    use crate::key_table::REPORTED_ONE_IN;

    fn limit(by: &[&str]) -> Limit {
        let by = by.iter().map(|label| (*label).to_owned()).collect();
        let document = LimitDocument { name: "api".to_owned(), by, requests_per_minute: Some(1), ..Default::default() };
        tollgate_config::limit_from_document(&document).expect("a valid limit")
    }

    fn verdict(limits: &[Limit], allowed: bool) -> Verdict {
        let status = BucketStatus { limit: 1, remaining: 0, retry_after_ns: 1, reset_after_ns: 1 };
        let decided = |limit| LimitVerdict { limit: Arc::new(limit), allowed, status, is_undecided: false, shard: 0 };
        Verdict::new(allowed, limits.iter().cloned().map(decided).collect())
    }

    fn decide(counts: &KeyCounts, user: &str, verdict: &Verdict, inline: &[InlineLimit]) {
        let labels = &[("plan".into(), "pro".into()), ("user".into(), user.into())];
        let (costs, max_wait) = (Costs::of_requests(1), Duration::ZERO);
        let request = Request {
            prefix: "app",
            endpoint: "e",
            labels,
            costs,
            inline,
            keyed: &[],
            alias: None,
            tenant: None,
            max_wait,
            reserve: None,
        };
        verdict.view(|verdict| counts.writer().decided(&request, &verdict));
    }

    fn take(counts: &KeyCounts) -> TrafficReport {
        let mut report = TrafficReport { span_ms: 10_000, ..TrafficReport::default() };
        counts.take(&mut report);
        report
    }

    #[test]
    fn key_has_only_the_labels_of_its_bucket() {
        let counts = KeyCounts::new();
        for (limits, is_inline, user, expected) in [
            (vec![limit(&["user"])], false, "42", Some("user=42")),
            (vec![limit(&["user"])], false, "a\nb", Some("user=a\u{fffd}b")),
            (vec![limit(&[])], false, "42", None),
            (vec![limit(&[])], true, "42", Some("plan=pro user=42")),
            (vec![limit(&["user"]); 2], true, "42", Some("user=42")),
        ] {
            let inline: Vec<InlineLimit> = limits.iter().filter(|_| is_inline).cloned().map(Into::into).collect();
            for allowed in [true, true, false] {
                decide(&counts, user, &verdict(&limits, allowed), &inline);
            }
            let key = |key: &str| TrafficKey { prefix: "app".to_owned(), limit: "api".to_owned(), key: key.to_owned() };
            let counted = |count| Vec::from_iter(expected.map(|text| (key(text), count)));
            let report = take(&counts);
            assert_eq!((report.keys, report.denied_keys, report.error), (counted(3), counted(1), 0));
        }
    }

    #[test]
    fn only_the_spiking_key_fires_among_a_million_one_off_keys() {
        let (counts, mut spikes) = (KeyCounts::new(), KeySpikes::default());
        let allowed = verdict(&[limit(&["user"])], true);
        let mut fired = Vec::new();
        for step in 0..22 {
            let is_flood = step >= 12;
            for number in (0..112_000).step_by(if is_flood { 1 } else { 10 }) {
                let user = match number % 100 {
                    1 if step >= 17 => "42".to_owned(),
                    rest if rest % 10 == 0 => "heavy".to_owned(),
                    _ => format!("{step}-{number}"),
                };
                decide(&counts, &user, &allowed, &[]);
            }
            (0..400).for_each(|number| decide(&counts, &(40 + number % 20).to_string(), &allowed, &[]));

            let report = take(&counts);
            assert!(report.keys.len() <= KEYS / REPORTED_ONE_IN);
            spikes.record(1, report);
            let firing = spikes.step().into_iter().filter(|(_, score)| *score > Some(20.0));
            fired.extend(firing.map(|(labels, _)| labels["key"].clone()));
        }
        fired.dedup();
        assert_eq!(fired, ["user=42"]);
    }
}
