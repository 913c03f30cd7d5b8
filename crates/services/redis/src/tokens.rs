//! Mirrors each bucket's remaining units to a Redis string, for legacy limiters that decrement it.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::Pipeline;
use tokio::time::Instant;
use tollgate_node::{Request, Verdict};

use crate::schema::set_string;

/// Maximum number of buckets waiting to be written, which takes milliseconds. Further buckets are skipped.
const MAX_BUCKETS: usize = 100_000;

/// Maximum length of a key, enough for 16 labels of 256 bytes. Forward auth can exceed it; such a bucket is
/// skipped.
const MAX_KEY_BYTES: usize = 5_000;

/// Maximum number of commands per pipeline.
const MOST_COMMANDS: usize = 5_000;

/// How long a bucket's lowest value takes precedence, because concurrent decisions may be recorded out of order.
const ORDERED_AFTER: Duration = Duration::from_secs(1);

/// Remaining units, by each bucket's Redis key.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    changed: BTreeMap<String, Left>,
    /// Values drained within the last one or two seconds.
    taken: BTreeMap<String, Left>,
    /// When `taken` was last pruned.
    forgot: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Left {
    units: u64,
    noted: Instant,
    /// Time until the bucket is full, in nanoseconds. The key must live this long, because a missing key means full.
    full_after_ns: i64,
}

impl Tokens {
    /// Records the remaining units of the buckets that a request matched.
    pub(crate) fn note(&mut self, request: &Request<'_>, verdict: &Verdict) {
        // A degraded decision does not know the bucket's state.
        if verdict.degraded {
            return;
        }

        let now = Instant::now();
        let counted = verdict.limits.iter().filter(|limit| !limit.is_undecided && limit.limit.unit.is_requests());
        for limit in counted {
            let values = limit.limit.groupings().map(|by| by.value(|name| request.label(name)).unwrap_or_default());
            let key = key(request.prefix, &limit.limit.name.to_string(), values);
            let (units, full_after_ns) = (limit.status.remaining, limit.status.reset_after_ns);
            self.put(key, Left { units, noted: now, full_after_ns });
        }
    }

    fn put(&mut self, key: String, left: Left) {
        let before = self.changed.get(&key).or_else(|| self.taken.get(&key));
        let before = before.filter(|before| left.noted.duration_since(before.noted) < ORDERED_AFTER);
        let least = before.filter(|before| before.units < left.units).copied().unwrap_or(left);
        if key.len() <= MAX_KEY_BYTES && (self.changed.len() < MAX_BUCKETS || self.changed.contains_key(&key)) {
            self.changed.insert(key, least);
        }
    }

    /// Drains the changed values.
    pub(crate) fn take(&mut self) -> Changed {
        let now = Instant::now();
        if self.forgot.is_none_or(|forgot| now.duration_since(forgot) >= ORDERED_AFTER) {
            self.taken.retain(|_, left| now.duration_since(left.noted) < ORDERED_AFTER);
            self.forgot = Some(now);
        }
        let changed = std::mem::take(&mut self.changed);
        self.taken.extend(changed.iter().map(|(key, left)| (key.clone(), *left)));
        Changed(changed)
    }
}

/// The remaining units of the buckets that changed.
#[derive(Debug, Default)]
pub(crate) struct Changed(BTreeMap<String, Left>);

impl Changed {
    /// Builds bounded pipelines that write the values, each with its list of keys. The TTL is at least `expiry`.
    /// Non-string keys are not overwritten.
    pub(crate) fn write(self, expiry: Duration) -> impl Iterator<Item = (Vec<String>, Pipeline)> {
        let mut buckets = self.0.into_iter();
        let part = move || {
            let (mut keys, mut pipeline) = (Vec::new(), Pipeline::new());
            pipeline.ignore_errors();
            for (key, left) in buckets.by_ref().take(MOST_COMMANDS) {
                let full_after_s = Duration::from_nanos(left.full_after_ns.max(0).unsigned_abs()).as_secs() + 1;
                pipeline.add_command(set_string(&key, left.units, full_after_s.max(expiry.as_secs())));
                keys.push(key);
            }
            (!keys.is_empty()).then_some((keys, pipeline))
        };
        std::iter::from_fn(part)
    }
}

/// Builds a bucket's key from its prefix, limit and `by` values. Colons in values are escaped as `%3A`. No other
/// Tollgate key ends in `:tokens`.
fn key(prefix: &str, limit: &str, values: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut key = format!("{prefix}:{limit}");
    for value in values {
        key += ":";
        key += &value.as_ref().replace('%', "%25").replace(':', "%3A");
    }
    key + ":tokens"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_least_of_a_second_counts_whatever_the_order() {
        let mut tokens = Tokens::default();
        let mut note = |units| {
            tokens.put("a".to_owned(), Left { units, noted: Instant::now(), full_after_ns: 0 });
            tokens.take().0["a"].units
        };
        assert_eq!([note(7), note(5), note(6)], [7, 5, 5]);
        tokio::time::advance(ORDERED_AFTER).await;
        assert_eq!([note(8), note(9)], [8, 8]);
    }

    #[test]
    fn each_bucket_has_a_key_of_its_own() {
        for (values, expected) in [
            (&[][..], "app:day:tokens"),
            (&["42"], "app:day:42:tokens"),
            (&["requests"], "app:day:requests:tokens"),
            (&["a:b", "c%"], "app:day:a%3Ab:c%25:tokens"),
            (&["", "x"], "app:day::x:tokens"),
        ] {
            assert_eq!(key("app", "day", values.iter().copied()), expected);
        }
    }
}
