//! Renders the rate limit response headers.
//!
//! `RateLimit-Policy` and `RateLimit` follow draft-ietf-httpapi-ratelimit-headers. Each is a structured field (RFC
//! 9651): a list of strings with parameters. Both have one item per matching limit, in the same order. The values are
//! always ASCII without line breaks, regardless of the limit names.

/// Name of the field that [`rate_limit_policy`] renders.
pub const RATE_LIMIT_POLICY: &str = "ratelimit-policy";
/// Name of the field that [`rate_limit`] renders.
pub const RATE_LIMIT: &str = "ratelimit";

/// Maximum integer in a structured field: fifteen digits (RFC 9651, 3.3.1). Larger values are clamped.
const MAX_STRUCTURED_INTEGER: u64 = 999_999_999_999_999;
/// Buffer size for one typical item, in bytes.
const ITEM_BYTES: usize = 48;

/// Quota of a limit, for `RateLimit-Policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyItem<'a> {
    /// Name of the limit.
    pub name: &'a str,
    /// Units allowed per window.
    pub quota: u64,
    /// Unit of the quota, as registered by the draft. `None` for requests and for unregistered units.
    pub unit: Option<&'a str>,
    /// Length of the window in seconds; `None` for a limit that has none, such as `concurrency`.
    pub window_seconds: Option<u64>,
}

/// State of a limit, for the header `RateLimit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateItem<'a> {
    /// Name of the limit.
    pub name: &'a str,
    /// Units currently available.
    pub remaining: u64,
    /// Milliseconds until more quota is available, or `None` if waiting would not help.
    pub reset_after_ms: Option<u64>,
}

/// Renders `RateLimit-Policy`, such as `"pro";q=100;w=12`. Without items, the value is empty: omit the header.
pub fn rate_limit_policy<'a>(items: impl IntoIterator<Item = PolicyItem<'a>>) -> String {
    let mut value = String::with_capacity(ITEM_BYTES);
    push_rate_limit_policy(&mut value, items);
    value
}

/// Appends the value of [`rate_limit_policy`].
pub fn push_rate_limit_policy<'a>(value: &mut String, items: impl IntoIterator<Item = PolicyItem<'a>>) {
    render(value, items, |value, item| {
        push_string(value, item.name);
        push_parameter(value, "q", item.quota);
        if let Some(unit) = item.unit {
            value.push_str(";qu=");
            push_string(value, unit);
        }
        if let Some(window_seconds) = item.window_seconds {
            push_parameter(value, "w", window_seconds);
        }
    })
}

/// Renders `RateLimit`, such as `"pro";r=99;t=1`. Without items, the value is empty: omit the header.
pub fn rate_limit<'a>(items: impl IntoIterator<Item = StateItem<'a>>) -> String {
    let mut value = String::with_capacity(ITEM_BYTES);
    push_rate_limit(&mut value, items);
    value
}

/// Appends the value of [`rate_limit`].
pub fn push_rate_limit<'a>(value: &mut String, items: impl IntoIterator<Item = StateItem<'a>>) {
    render(value, items, |value, item| {
        push_string(value, item.name);
        push_parameter(value, "r", item.remaining);
        if let Some(reset_after_ms) = item.reset_after_ms {
            push_parameter(value, "t", whole_seconds(reset_after_ms));
        }
    })
}

/// Renders `Retry-After` in whole seconds, rounded up so that clients do not retry too early.
pub fn retry_after(retry_after_ms: u64) -> String {
    whole_seconds(retry_after_ms).to_string()
}

fn whole_seconds(duration_ms: u64) -> u64 {
    duration_ms.div_ceil(1000)
}

fn render<T>(value: &mut String, items: impl IntoIterator<Item = T>, push: impl Fn(&mut String, T)) {
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            value.push_str(", ");
        }
        push(value, item);
    }
}

/// Appends a string as defined in RFC 9651, 3.3.3. Characters other than printable ASCII become `?`.
fn push_string(value: &mut String, text: &str) {
    value.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => value.extend(['\\', character]),
            ' '..='~' => value.push(character),
            _ => value.push('?'),
        }
    }
    value.push('"');
}

#[inline(always)]
fn push_parameter(value: &mut String, key: &str, number: u64) {
    let number = number.min(MAX_STRUCTURED_INTEGER);
    value.push(';');
    value.push_str(key);
    value.push('=');
    value.push_str(itoa::Buffer::new().format(number));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(name: &str, quota: u64, window_seconds: Option<u64>) -> String {
        rate_limit_policy([PolicyItem { name, quota, unit: None, window_seconds }])
    }

    fn state(name: &str, remaining: u64, reset_after_ms: u64) -> String {
        rate_limit([StateItem { name, remaining, reset_after_ms: Some(reset_after_ms) }])
    }

    #[test]
    fn policies_are_rendered_as_the_draft_says() {
        for (rendered, expected) in [
            (policy("pro", 100, Some(12)), r#""pro";q=100;w=12"#),
            (policy("uploads", 5, None), r#""uploads";q=5"#),
            (policy("big", u64::MAX, Some(u64::MAX)), r#""big";q=999999999999999;w=999999999999999"#),
        ] {
            assert_eq!(rendered, expected);
        }
    }

    #[test]
    fn a_quota_of_another_unit_names_it() {
        let upload = PolicyItem { name: "up", quota: 1_000, unit: Some("content-bytes"), window_seconds: Some(60) };
        assert_eq!(rate_limit_policy([upload]), r#""up";q=1000;qu="content-bytes";w=60"#);
    }

    #[test]
    fn states_are_rendered_as_the_draft_says() {
        for (rendered, expected) in [
            (state("pro", 99, 600), r#""pro";r=99;t=1"#),
            (state("pro", 0, 1000), r#""pro";r=0;t=1"#),
            (state("pro", 0, 1001), r#""pro";r=0;t=2"#),
            (state("pro", 100, 0), r#""pro";r=100;t=0"#),
        ] {
            assert_eq!(rendered, expected);
        }
    }

    #[test]
    fn no_name_escapes_its_string() {
        for (name, expected) in [
            (r#"a"b\c"#, r#""a\"b\\c";r=1;t=0"#),
            ("a\r\nSet-Cookie: x", r#""a??Set-Cookie: x";r=1;t=0"#),
            ("zoë", r#""zo?";r=1;t=0"#),
            ("", r#""";r=1;t=0"#),
        ] {
            assert_eq!(state(name, 1, 0), expected);
        }
    }

    #[test]
    fn items_are_separated_by_commas_and_none_is_an_empty_value() {
        let items = ["a", "b"].map(|name| StateItem { name, remaining: 1, reset_after_ms: Some(0) });
        assert_eq!(rate_limit(items), r#""a";r=1;t=0, "b";r=1;t=0"#);
        assert_eq!(rate_limit([StateItem { name: "ban", remaining: 0, reset_after_ms: None }]), r#""ban";r=0"#);
        assert_eq!(rate_limit([]), "");
        assert_eq!(rate_limit_policy([]), "");
    }

    #[test]
    fn retry_after_is_never_early() {
        for (retry_after_ms, seconds) in [(0, "0"), (1, "1"), (999, "1"), (1000, "1"), (1001, "2")] {
            assert_eq!(retry_after(retry_after_ms), seconds);
        }
        assert_eq!(retry_after(u64::MAX), "18446744073709552");
    }
}
