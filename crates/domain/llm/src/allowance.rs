//! Parses the rate limit headers of provider responses.

use tollgate_limiter::Unit;

/// The period of a limit, unless the provider states another.
pub(crate) const MINUTE_S: u64 = 60;

/// The state of one limit, as reported by the provider.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Allowance {
    /// The name of the cluster's limit per minute in the same unit, such as `tpm`.
    pub limit: &'static str,
    /// The unit, such as `tokens`.
    pub unit: &'static str,
    /// The remaining units.
    pub remaining: u64,
    /// The limit's capacity, if reported.
    pub whole: Option<u64>,
    /// The limit's period in seconds, if reported. At least 1.
    pub period_s: Option<u64>,
}

impl Allowance {
    /// The limit's period in seconds.
    pub fn seconds(&self) -> u64 {
        self.period_s.unwrap_or(MINUTE_S)
    }
}

/// Limit name, unit, remaining header and capacity header, for OpenAI-compatible providers and Anthropic.
const HEADERS: [(&str, &str, &str, &str); 6] = [
    ("rpm", Unit::REQUESTS, "x-ratelimit-remaining-requests", "x-ratelimit-limit-requests"),
    ("tpm", "tokens", "x-ratelimit-remaining-tokens", "x-ratelimit-limit-tokens"),
    ("rpm", Unit::REQUESTS, "anthropic-ratelimit-requests-remaining", "anthropic-ratelimit-requests-limit"),
    ("tpm", "tokens", "anthropic-ratelimit-tokens-remaining", "anthropic-ratelimit-tokens-limit"),
    ("itpm", "input_tokens", "anthropic-ratelimit-input-tokens-remaining", "anthropic-ratelimit-input-tokens-limit"),
    ("otpm", "output_tokens", "anthropic-ratelimit-output-tokens-remaining", "anthropic-ratelimit-output-tokens-limit"),
];

/// Azure's headers for the period of a unit's limit.
pub(crate) fn period_header(unit: &str) -> Option<&'static str> {
    match unit {
        Unit::REQUESTS => Some("x-ratelimit-renewalperiod-requests"),
        "tokens" => Some("x-ratelimit-renewalperiod-tokens"),
        _ => None,
    }
}

/// Parses the rate limit headers of a response. If only a capacity is reported, it is also the remaining amount.
pub fn allowances<'a>(header: impl Fn(&str) -> Option<&'a str>) -> impl Iterator<Item = Allowance> {
    HEADERS.into_iter().filter_map(move |(limit, unit, remaining, whole)| {
        let figure = |name| header(name)?.trim().parse::<u64>().ok();
        let whole = figure(whole);
        let remaining = figure(remaining).into_iter().chain(whole).min()?;
        let period_s = period_header(unit).and_then(figure).filter(|seconds| *seconds > 0);
        Some(Allowance { limit, unit, remaining, whole, period_s })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_the_headers_is_read() {
        for (headers, expected) in [
            (
                &[("x-ratelimit-remaining-requests", "59"), ("x-ratelimit-remaining-tokens", "149984")][..],
                "rpm:59 tpm:149984",
            ),
            (&[("x-ratelimit-limit-tokens", "150000")], "tpm:150000"),
            (&[("x-ratelimit-limit-tokens", "100"), ("x-ratelimit-remaining-tokens", "7")], "tpm:7"),
            (
                &[
                    ("anthropic-ratelimit-input-tokens-remaining", "5000"),
                    ("anthropic-ratelimit-output-tokens-remaining", "0"),
                ],
                "itpm:5000 otpm:0",
            ),
            (&[("x-ratelimit-remaining-tokens", "-1"), ("x-ratelimit-remaining-requests", "many")], ""),
        ] {
            let header = |wanted: &str| headers.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
            let read = allowances(header).map(|Allowance { limit, remaining, .. }| format!("{limit}:{remaining}"));
            assert_eq!(read.collect::<Vec<_>>().join(" "), expected, "{headers:?}");
        }
    }
}
