//! Parses the legacy limiters' key patterns, window numbers and timestamps.

use std::collections::BTreeMap;

use crate::reader::AHEAD_US;
use crate::schema::{KEY_TTL_S, WINDOW_US};

/// Name of the pattern variable that holds the window number.
const WINDOW: &str = "window";

/// Window lengths, in seconds, from which only whole hours or whole days are inferred. Long windows of similar length
/// can have the same number.
const WHOLE_HOURS_FROM_S: i64 = 40_000;
const WHOLE_DAYS_FROM_S: i64 = 500_000;

/// Granularity of time zone offsets in seconds, and the maximum offset in those steps.
const QUARTER_S: i64 = 900;
const MOST_QUARTERS: i64 = 14 * 4;

/// A pattern for bucket keys, such as `rate_limit:{user}:{window}`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct KeyPattern(Vec<Part>);

#[derive(Clone, Debug, Eq, PartialEq)]
enum Part {
    Text(String),
    /// The value of a label.
    Value(String),
}

impl KeyPattern {
    /// Parses a pattern. Labels in braces must be separated by literal text.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('{') {
            let (name, after) = after.split_once('}').ok_or("has an unclosed `{`")?;
            let is_first = parts.is_empty();
            if name.is_empty() {
                return Err("has braces without a label name");
            }
            if before.is_empty() && !is_first {
                return Err("must have a separator between labels");
            }
            parts.extend([Part::Text(before.to_owned()), Part::Value(name.to_owned())]);
            rest = after;
        }
        if parts.is_empty() {
            return Err("must contain a label in braces, such as `{user}`");
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Self(parts))
    }

    /// Converts the pattern to a Redis glob.
    pub(crate) fn glob(&self) -> String {
        let part = |part: &Part| match part {
            Part::Text(text) => text.chars().flat_map(escaped).collect(),
            Part::Value(_) => "*".to_owned(),
        };
        self.0.iter().map(part).collect()
    }

    /// Extracts a key's labels and window number, or returns `None` if the key does not match. Matches from the right,
    /// so the first value may contain separators, such as the colons of an IPv6 address.
    pub(crate) fn read<'a>(&'a self, key: &'a str) -> Option<BucketKey<'a>> {
        let mut labels = BTreeMap::new();
        let mut rest = key;
        let mut parts = self.0.iter().rev();
        let Some(Part::Text(end)) = parts.next() else { return None };
        rest = rest.strip_suffix(end.as_str())?;
        while let (Some(Part::Value(name)), Some(Part::Text(before))) = (parts.next(), parts.next()) {
            let is_first = parts.len() == 0;
            let start =
                if is_first { rest.starts_with(before.as_str()).then_some(0) } else { rest.rfind(before.as_str()) };
            let start = start?;
            let value = &rest[start + before.len()..];
            if value.is_empty() {
                return None;
            }
            labels.insert(name.as_str(), value);
            rest = &rest[..start];
        }

        let window = match labels.remove(WINDOW) {
            Some(number) => Some(number.parse().ok()?),
            None => None,
        };
        Some(BucketKey { labels, window })
    }
}

/// Escapes a character for a Redis glob.
fn escaped(letter: char) -> impl Iterator<Item = char> {
    let is_special = ['*', '?', '[', ']', '\\', '^'].contains(&letter);
    is_special.then_some('\\').into_iter().chain([letter])
}

/// A parsed bucket key.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct BucketKey<'a> {
    pub(crate) labels: BTreeMap<&'a str, &'a str>,
    /// The fixed window's number, if the pattern has one.
    pub(crate) window: Option<i64>,
}

/// Infers a current window's length in seconds from its number. Returns `None` if the window has expired.
pub(crate) fn window_s(number: i64, now_us: i64) -> Option<i64> {
    let now_s = now_us.div_euclid(1_000_000);
    let longest = now_s.checked_div(number.max(0))?;
    let units_s = [(WHOLE_DAYS_FROM_S, 86_400), (WHOLE_HOURS_FROM_S, 3_600)];
    let unit_s = units_s.into_iter().find(|(from_s, _)| longest >= *from_s).map_or(1, |(_, unit_s)| unit_s);
    let length_s = longest - longest % unit_s;
    (length_s > 0 && now_s / length_s == number).then_some(length_s)
}

/// The score range in which a misconfigured clock would have written the last minute's requests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ClockOffset {
    /// Bounds of the score range.
    pub(crate) from: f64,
    pub(crate) until: f64,
    /// Minutes by which the clock is ahead; 0 for times in milliseconds.
    pub(crate) minutes: i64,
}

/// Returns all candidate ranges: one per 15-minute time zone offset, and one for millisecond timestamps.
pub(crate) fn clock_offsets(now_us: i64) -> impl Iterator<Item = ClockOffset> {
    let (from, until) = ((now_us - WINDOW_US) as f64 / 1e6, (now_us + AHEAD_US) as f64 / 1e6);
    let zone = move |quarters: i64| {
        let off_s = (quarters * QUARTER_S) as f64;
        ClockOffset { from: from + off_s, until: until + off_s, minutes: quarters * QUARTER_S / 60 }
    };
    let zones = (-MOST_QUARTERS..=MOST_QUARTERS).filter(|quarters| *quarters != 0).map(zone);
    zones.chain([ClockOffset { from: from * 1e3, until: until * 1e3, minutes: 0 }])
}

/// True if the TTL shows a write within the last minute. The writer trimmed the set by its own clock, so any much older
/// timestamp indicates a clock offset.
pub(crate) fn was_written_lately(ttl_ms: i64) -> bool {
    ttl_ms.saturating_mul(1_000) >= KEY_TTL_S as i64 * 1_000_000 - WINDOW_US
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_finds_the_labels_in_a_key() {
        let pattern = |text: &str| KeyPattern::parse(text);
        let read = |text: &str, key: &str| {
            let pattern = pattern(text).expect("it is a pattern");
            pattern.read(key).map(|bucket| format!("{:?} {:?}", bucket.labels, bucket.window))
        };
        for (text, key, expected) in [
            ("rate_limit:{user}:{window}", "rate_limit:42:29922727", Some(r#"{"user": "42"} Some(29922727)"#)),
            ("rate_limit:{ip}:{window}", "rate_limit:2001:db8::1:7", Some(r#"{"ip": "2001:db8::1"} Some(7)"#)),
            ("rate_limit:{user}:{window}", "rate_limit:42:x", None),
            ("rate_limit:{user}:{window}", "rate_limit:7", None),
            ("rate_limit:{user}:{window}", "other:42:7", None),
            ("{tier}/{user}/tokens", "pro/42/tokens", Some(r#"{"tier": "pro", "user": "42"} None"#)),
            ("{user}", "", None),
        ] {
            assert_eq!(read(text, key).as_deref(), expected, "{text}, {key}");
        }
        for wrong in ["rate_limit", "a:{user", "a:{}", "{a}{b}"] {
            assert!(pattern(wrong).is_err(), "{wrong}");
        }
        assert_eq!(pattern("a*[b]:{user}").expect("it is a pattern").glob(), r"a\*\[b\]:*");
    }

    #[test]
    fn a_window_counts_until_it_is_over() {
        let now_s = 1_795_363_673;
        for length_s in [1, 10, 60, 90, 120, 3_600, 5_400, 7_200, 14_400, 43_200, 86_400, 604_800, 2_592_000] {
            let number = now_s / length_s;
            assert_eq!(window_s(number, now_s * 1_000_000), Some(length_s));
            assert_eq!(window_s(number - 1, now_s * 1_000_000), None, "{length_s} s, the window before");
        }
        for number in [i64::MIN, -1, 0, now_s + 1, i64::MAX] {
            assert_eq!(window_s(number, now_s * 1_000_000), None, "{number}");
        }
    }

    #[test]
    fn times_of_wrong_clocks_are_of_all_zones_and_in_milliseconds() {
        let now_s = 1_795_363_673;
        let all: Vec<ClockOffset> = clock_offsets(now_s * 1_000_000).collect();
        let off_by = |at_s: f64| all.iter().find(|off| off.from < at_s && at_s <= off.until).map(|off| off.minutes);
        let now = now_s as f64;
        for (at_s, expected) in [
            (now, None),
            (now - 61.0, None),
            (now + 7_200.0, Some(120)),
            (now + 5.5 * 3_600.0 - 59.0, Some(330)),
            (now + 5.5 * 3_600.0 - 61.0, None),
            (now - 5.75 * 3_600.0, Some(-345)),
            (now + 14.0 * 3_600.0, Some(840)),
            (now + 14.25 * 3_600.0, None),
            (now * 1e3 - 5e3, Some(0)),
            (f64::NAN, None),
        ] {
            assert_eq!(off_by(at_s), expected, "{}", at_s - now);
        }
        let lately = [3_600_000, 3_541_000, 3_539_000, -1, i64::MAX].map(was_written_lately);
        assert_eq!(lately, [true, true, false, false, true]);
    }
}
