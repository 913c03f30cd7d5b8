//! Tracks the limits and keys with the most denials in the current second.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use parking_lot::Mutex;
use tollgate_alerts::sample::DeniedKey;
use tollgate_limiter::Limit;
use tollgate_node::Label;

use super::packed_key::unpack;
use super::space_saving::SpaceSaving;
use super::striped::Striped;

/// Limits tracked per stripe and second. Counts are exact up to this number; beyond it, the most frequent are retained.
const LIMITS: usize = 128;

/// Keys tracked per stripe and second. Any key with more than `1 / KEYS` of the stripe's denials is retained.
const KEYS: usize = 128;

/// Maximum number of limits in a sample.
pub(super) const MOST_LIMITS: usize = 100;

/// Maximum number of keys in a sample.
pub(super) const MOST_KEYS: usize = 64;

/// Denials recorded individually per stripe and second. After that, one in [`SAMPLING`] is recorded with that weight.
const ONE_BY_ONE: u64 = 1_000;
const SAMPLING: u64 = 8;

/// Maximum length of a key's text, in bytes.
const MAX_KEY_BYTES: usize = 256;

/// Text shown for a `by` label that the request lacks.
const ABSENT: &str = "-";

/// The current second's denials. Allowed requests cost nothing. With maximum-length keys, it uses a third of a
/// megabyte.
#[derive(Default)]
pub(super) struct Denials(Striped<Mutex<Stripe>>);

struct Stripe {
    limits: SpaceSaving<Option<Arc<Limit>>>,
    keys: SpaceSaving<Key>,
    /// Denials of keys since the second began.
    seen: u64,
}

#[derive(Default)]
struct Key {
    limit: Option<Arc<Limit>>,
    text: String,
}

/// The denials of a second.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Denied {
    pub(super) limits: BTreeMap<String, u64>,
    /// Sorted by denial count, highest first.
    pub(super) keys: Vec<DeniedKey>,
}

impl Default for Stripe {
    fn default() -> Self {
        Self { limits: SpaceSaving::new(LIMITS), keys: SpaceSaving::new(KEYS), seen: 0 }
    }
}

impl Denials {
    /// Records a limit's denial of a request with these labels. `implied` are those that key an inline limit without `by`.
    pub(super) fn denied<'a>(
        &self,
        limit: &Arc<Limit>,
        label: impl Fn(&str) -> Option<&'a str> + Copy,
        implied: &[Label<'_>],
    ) {
        self.0.mine().lock().denied(limit, label, implied);
    }

    /// Returns and resets the counts.
    pub(super) fn take(&self) -> Denied {
        let mut limits = BTreeMap::new();
        let mut keys = BTreeMap::new();
        for stripe in self.0.iter() {
            stripe.lock().take(&mut limits, &mut keys);
        }
        let keys = most(keys, MOST_KEYS).into_iter();
        let keys = keys.map(|((limit, key), denials)| DeniedKey { limit, key, denials }).collect();
        Denied { limits: most(limits, MOST_LIMITS).into_iter().collect(), keys }
    }
}

impl Stripe {
    fn denied<'a>(
        &mut self,
        limit: &Arc<Limit>,
        label: impl Fn(&str) -> Option<&'a str> + Copy,
        implied: &[Label<'_>],
    ) {
        // The counter keeps the limit alive, so no other limit can reuse its address.
        let address = Arc::as_ptr(limit).addr() as u64;
        self.limits.offer(address, 1, |place| *place = Some(Arc::clone(limit)));
        let weight = self.weight();
        if weight == 0 || caller(limit, label, implied).next().is_none() {
            return;
        }

        self.keys.offer(hash(limit, caller(limit, label, implied)), weight, |place| {
            place.limit = Some(Arc::clone(limit));
            write_key(&mut place.text, label("endpoint").unwrap_or_default(), caller(limit, label, implied));
        });
    }

    /// Returns the next denial's sampling weight, or 0 to skip it. Pseudorandom sampling avoids bias from patterns.
    fn weight(&mut self) -> u64 {
        self.seen += 1;
        if self.seen <= ONE_BY_ONE {
            return 1;
        }

        sampled_weight(self.seen, SAMPLING)
    }

    fn take(&mut self, limits: &mut BTreeMap<String, u64>, keys: &mut BTreeMap<(String, String), u64>) {
        self.seen = 0;
        for (limit, denials) in self.limits.take() {
            *limits.entry(name(limit.as_ref())).or_default() += denials;
        }
        for (key, denials) in self.keys.take() {
            *keys.entry((name(key.limit.as_ref()), key.text)).or_default() += denials;
        }
    }
}

/// Returns `one_in`, a power of two, for a pseudorandom one in that many sequence numbers, and 0 for the others.
#[inline]
pub(super) fn sampled_weight(sequence: u64, one_in: u64) -> u64 {
    // The finalizer of SplitMix64 (Steele, Lea, Flood 2014).
    let mut mixed = sequence;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    if (mixed ^ (mixed >> 31)) & (one_in - 1) == 0 { one_in } else { 0 }
}

fn name(limit: Option<&Arc<Limit>>) -> String {
    limit.map(|limit| limit.name.to_string()).unwrap_or_default()
}

/// Returns the labels that identify a denied caller: those that select its bucket, or else those that the limit matches.
/// A bucket that all callers of an endpoint share belongs to none of them.
fn caller<'a, 'value: 'a>(
    limit: &'a Limit,
    label: impl Fn(&str) -> Option<&'value str> + Copy + 'a,
    implied: &'a [Label<'_>],
) -> impl Iterator<Item = (&'a str, Cow<'a, str>)> {
    let by = limit.groupings().map(move |by| (by.label, by.value(label).unwrap_or(ABSENT.into())));
    let selects_callers = limit.by.is_empty()
        && implied.is_empty()
        && (limit.is_ban || limit.selectors.iter().any(|selector| selector.label != "endpoint"));
    let matched = limit.selectors.iter().filter(move |_| selects_callers).map(|selector| selector.label.as_str());
    let matched = matched.map(move |name| (name, label(name).unwrap_or(ABSENT).into()));
    by.chain(implied.iter().map(|(name, value)| (&**name, Cow::Borrowed(&**value)))).chain(matched)
}

fn hash<'a>(limit: &Limit, caller: impl Iterator<Item = (&'a str, Cow<'a, str>)>) -> u64 {
    let mut hasher = DefaultHasher::new();
    limit.name.as_str().hash(&mut hasher);
    caller.for_each(|(_, value)| value.hash(&mut hasher));
    hasher.finish()
}

/// Writes the values of a caller's labels in order, replacing unprintable characters.
fn write_key<'a>(text: &mut String, endpoint: &str, caller: impl Iterator<Item = (&'a str, Cow<'a, str>)>) {
    text.clear();
    let mut separator = "";
    for (name, value) in caller {
        unpack(name, &value, |name, value| {
            let shown = if value == ABSENT { value.into() } else { tollgate_text::redact(endpoint, name, value, true) };
            append(text, &[std::mem::replace(&mut separator, ", "), &shown]);
        });
    }
}

/// Appends the printable form of `parts` to a key's text, as far as it fits.
pub(super) fn append(text: &mut String, parts: &[&str]) {
    for character in parts.iter().flat_map(|part| part.chars()).map(printable) {
        if text.len() + character.len_utf8() > MAX_KEY_BYTES {
            return;
        }
        text.push(character);
    }
}

/// Replaces a character that is not printable.
pub(super) fn printable(character: char) -> char {
    // A character with a Unicode escape is unprintable, or combines with the preceding one.
    let is_odd = character.is_control() || character.escape_debug().len() > 2;
    if is_odd { char::REPLACEMENT_CHARACTER } else { character }
}

/// Returns the `at_most` highest counts in descending order. Ties keep their key order.
pub(super) fn most<K: Ord>(counts: BTreeMap<K, u64>, at_most: usize) -> Vec<(K, u64)> {
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    counts.truncate(at_most);
    counts
}

#[cfg(test)]
mod tests {
    use tollgate_api::LimitDocument;

    use super::*;
    use tollgate_config::limit_from_document;

    fn limit(name: &str, by: &[&str]) -> Arc<Limit> {
        let by = by.iter().map(|label| (*label).to_owned()).collect();
        let document = LimitDocument { name: name.to_owned(), by, requests_per_minute: Some(1), ..Default::default() };
        Arc::new(limit_from_document(&document).expect("a legal limit"))
    }

    fn key(limit: &str, key: &str, denials: u64) -> DeniedKey {
        DeniedKey { limit: limit.to_owned(), key: key.to_owned(), denials }
    }

    #[test]
    fn limits_and_keys_are_counted_and_then_forgotten() {
        let denials = Denials::default();
        let (search, global) = (limit("search", &["user", "plan"]), limit("global", &[]));
        for user in ["a", "b", "a"] {
            denials.denied(&search, |name| (name == "user").then_some(user), &[]);
            denials.denied(&global, |_| None, &[]);
        }
        let expected = Denied {
            limits: [("global".to_owned(), 3), ("search".to_owned(), 3)].into(),
            keys: vec![key("search", "a, -", 2), key("search", "b, -", 1)],
        };
        assert_eq!(denials.take(), expected);
        assert_eq!(denials.take(), Denied::default());
    }

    #[test]
    fn a_limit_without_by_ranks_the_callers_that_it_selects() {
        let user = [("user".into(), "ann".into())];
        for (definition, implied, expected) in [
            (r#""match": {"user": ["eve", "mallory"]}, "rate": 0"#, &[][..], Some("eve")),
            (r#""match": {"endpoint": "search"}, "rate": 0"#, &[], Some("search")),
            (r#""match": {"user": "eve"}, "rate": "1/day""#, &[], Some("eve")),
            (r#""match": {"api_key": "canary"}, "rate": 0"#, &[], Some(&*tollgate_text::hashed("canary"))),
            (r#""match": {"endpoint": "search"}, "rate": "1/day""#, &[], None),
            (r#""rate": "1/day""#, &user, Some("ann")),
        ] {
            let document = serde_json::from_str(&format!(r#"{{"name": "a", {definition}}}"#)).expect("a document");
            let limit = Arc::new(limit_from_document(&document).expect("a legal limit"));
            let labels = BTreeMap::from([("endpoint", "search"), ("user", "eve"), ("api_key", "canary")]);
            let denials = Denials::default();
            denials.denied(&limit, |name| labels.get(name).copied(), implied);
            assert_eq!(denials.take().keys, Vec::from_iter(expected.map(|text| key("a", text, 1))), "{definition}");
        }
    }

    #[test]
    fn a_limit_that_was_replaced_is_one_with_its_successor() {
        let denials = Denials::default();
        for limit in [limit("search", &["user"]), limit("search", &["user"])] {
            denials.denied(&limit, |_| Some("a"), &[]);
        }
        assert_eq!(denials.take().keys, [key("search", "a", 2)]);
    }

    #[test]
    fn a_key_can_be_printed_and_has_at_most_256_bytes() {
        let long = "ü".repeat(200);
        for (value, expected) in [
            ("a\"b\\ü", "a\"b\\ü".to_owned()),
            ("a\nb\u{1b}[31m", "a\u{fffd}b\u{fffd}[31m".to_owned()),
            ("a\u{202e}b\u{0}", "a\u{fffd}b\u{fffd}".to_owned()),
            (&long, "ü".repeat(128)),
        ] {
            let mut text = "of another".to_owned();
            write_key(&mut text, "search", [("user", value.into())].into_iter());
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn one_key_among_a_hundred_thousand_random_ones_is_found_and_no_other_is_blamed() {
        let denials = Denials::default();
        let search = limit("search", &["user"]);
        for number in 0..100_000 {
            let user = if number % 20 == 0 { "heavy".to_owned() } else { format!("{number}") };
            denials.denied(&search, |_| Some(&user), &[]);
        }

        let denied = denials.take();
        assert_eq!(denied.limits, [("search".to_owned(), 100_000)].into());
        assert!(denied.keys.len() <= MOST_KEYS);
        let heavy = &denied.keys[0];
        assert_eq!(heavy.key, "heavy");
        assert!((4_000..=6_000).contains(&heavy.denials), "{}", heavy.denials);
        assert!(denied.keys[1..].iter().all(|key| key.denials <= 4 * SAMPLING), "{:?}", denied.keys);
    }

    #[test]
    fn a_sample_has_so_many_limits_at_most() {
        let denials = Denials::default();
        (0..1_000).for_each(|number| denials.denied(&limit(&format!("l{number}"), &["user"]), |_| Some("a"), &[]));
        let denied = denials.take();
        assert_eq!((denied.limits.len(), denied.keys.len()), (MOST_LIMITS, MOST_KEYS));
    }
}
