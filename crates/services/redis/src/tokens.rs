//! Mirrors each bucket's remaining units to a Redis string, for legacy limiters that decrement it.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::Pipeline;
use tokio::time::Instant;
use tollgate_limiter::Unit;
use tollgate_node::{Request, Verdict};

use crate::schema::set_string;

/// The most buckets that wait to be written, which takes milliseconds. Others are left out.
const MAX_BUCKETS: usize = 100_000;

/// The most commands that Redis is sent before it answers.
const MOST_COMMANDS: usize = 5_000;

/// Time for which the least that a bucket had left counts: requests that are decided at once may be noted in another order.
const ORDERED_AFTER: Duration = Duration::from_secs(1);

/// Units that buckets have left, by the keys of the buckets.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    changed: BTreeMap<String, Left>,
    /// Those that were taken within the last second or two.
    taken: BTreeMap<String, Left>,
    /// When all that is older was forgotten.
    forgot: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Left {
    units: u64,
    noted: Instant,
    /// Time until the bucket is full, in nanoseconds. Before, a key that is gone would say that it is.
    full_after_ns: i64,
}

impl Tokens {
    /// Notes what a request has left in the buckets that it met.
    pub(crate) fn note(&mut self, request: &Request<'_>, verdict: &Verdict) {
        // A degraded decision does not know the bucket's state.
        if verdict.degraded {
            return;
        }

        let now = Instant::now();
        let counted =
            verdict.limits.iter().filter(|limit| !limit.is_undecided && limit.limit.unit.as_str() == Unit::REQUESTS);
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
        if self.changed.len() < MAX_BUCKETS || self.changed.contains_key(&key) {
            self.changed.insert(key, least);
        }
    }

    /// Takes all that has changed.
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

/// Units that buckets have left, of those that have changed.
#[derive(Debug, Default)]
pub(crate) struct Changed(BTreeMap<String, Left>);

impl Changed {
    /// Commands that write what was noted, with their keys, in parts that Redis takes at once. Each key lives for `expiry` at least. One that holds no
    /// string is left alone.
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

/// Key of a bucket: the prefix, the limit, and the values of the labels that it counts by, in which a colon is written as `%3A`. No other key of ours ends
/// like it.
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
