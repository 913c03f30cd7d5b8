//! Reports limits to clients in the providers' usual response headers.

use jiff::Timestamp;
use tollgate_limiter::BucketStatus;

use crate::WireForm;
use crate::allowance::period_header;

/// A unit, and its headers for capacity, remainder and reset.
type Names = (&'static str, [&'static str; 3]);

const OPENAI: [Names; 2] = [
    ("requests", ["x-ratelimit-limit-requests", "x-ratelimit-remaining-requests", "x-ratelimit-reset-requests"]),
    ("tokens", ["x-ratelimit-limit-tokens", "x-ratelimit-remaining-tokens", "x-ratelimit-reset-tokens"]),
];

macro_rules! anthropic {
    ($name:literal) => {
        [
            concat!("anthropic-ratelimit-", $name, "-limit"),
            concat!("anthropic-ratelimit-", $name, "-remaining"),
            concat!("anthropic-ratelimit-", $name, "-reset"),
        ]
    };
}

const ANTHROPIC: [Names; 4] = [
    ("requests", anthropic!("requests")),
    ("tokens", anthropic!("tokens")),
    ("input_tokens", anthropic!("input-tokens")),
    ("output_tokens", anthropic!("output-tokens")),
];

/// Builds the rate limit headers of a response. For each unit, they describe the limit with the least remaining:
/// Tollgate's `tightest` one, or the one in the `provider`'s headers.
pub fn rate_headers<'a>(
    form: WireForm,
    tightest: impl Fn(&str) -> Option<BucketStatus>,
    provider: impl Fn(&str) -> Option<&'a str>,
    now_ms: i64,
) -> Vec<(&'static str, String)> {
    let units: &[Names] = if form == WireForm::OpenAi { &OPENAI } else { &ANTHROPIC };
    let mut headers = Vec::new();
    for &(unit, names) in units {
        let reported = provider(names[1]).and_then(|remaining| remaining.trim().parse::<u64>().ok());
        match tightest(unit).filter(|own| reported.is_none_or(|reported| own.remaining <= reported)) {
            Some(own) => {
                let reset = reset(form, own.reset_after_ns.max(0).saturating_add(999_999) / 1_000_000, now_ms);
                headers.extend(names.into_iter().zip([own.limit.to_string(), own.remaining.to_string(), reset]));
            }
            None => {
                let names = names.into_iter().chain(period_header(unit));
                headers.extend(names.filter_map(|name| Some((name, provider(name)?.to_owned()))));
            }
        }
    }
    headers
}

/// OpenAI sends a duration such as `6m0s`, and Anthropic an RFC 3339 time.
fn reset(form: WireForm, after_ms: i64, now_ms: i64) -> String {
    let seconds = (after_ms + 999) / 1_000;
    match (form, seconds) {
        (WireForm::Anthropic, _) => {
            Timestamp::from_second(now_ms.saturating_add(after_ms + 999) / 1_000).unwrap_or(Timestamp::MAX).to_string()
        }
        _ if after_ms < 1_000 => format!("{after_ms}ms"),
        (_, ..60) => format!("{seconds}s"),
        (_, 60..3_600) => format!("{}m{}s", seconds / 60, seconds % 60),
        _ => format!("{}h{}m{}s", seconds / 3_600, seconds / 60 % 60, seconds % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_unit_reports_the_limit_with_the_least_remaining() {
        let own = BucketStatus { limit: 100, remaining: 40, retry_after_ns: 0, reset_after_ns: 360_000_000_000 };
        let provider = |name: &str| match name {
            "x-ratelimit-remaining-requests" => Some("7"),
            "x-ratelimit-remaining-tokens" => Some("900"),
            _ => None,
        };
        let values = |form| rate_headers(form, |_| Some(own), provider, 0).into_iter().map(|(_, value)| value);
        assert!(values(WireForm::OpenAi).eq(["7", "100", "40", "6m0s"]));
        assert!(values(WireForm::Anthropic).take(3).eq(["100", "40", "1970-01-01T00:06:00Z"]));
    }
}
