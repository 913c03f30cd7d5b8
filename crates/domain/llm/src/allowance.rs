//! Parses the rate limit headers of provider responses.

/// The state of one limit, as reported by the provider.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Allowance {
    /// The limit's name in the cluster, such as `tpm`.
    pub limit: &'static str,
    /// The remaining units.
    pub remaining: u64,
    /// The limit's capacity, if reported.
    pub whole: Option<u64>,
}

/// Limit name, remaining header and capacity header, for OpenAI-compatible providers and Anthropic.
const HEADERS: [(&str, &str, &str); 6] = [
    ("rpm", "x-ratelimit-remaining-requests", "x-ratelimit-limit-requests"),
    ("tpm", "x-ratelimit-remaining-tokens", "x-ratelimit-limit-tokens"),
    ("rpm", "anthropic-ratelimit-requests-remaining", "anthropic-ratelimit-requests-limit"),
    ("tpm", "anthropic-ratelimit-tokens-remaining", "anthropic-ratelimit-tokens-limit"),
    ("itpm", "anthropic-ratelimit-input-tokens-remaining", "anthropic-ratelimit-input-tokens-limit"),
    ("otpm", "anthropic-ratelimit-output-tokens-remaining", "anthropic-ratelimit-output-tokens-limit"),
];

/// Parses the rate limit headers of a response. If only a capacity is reported, it is also the remaining amount.
pub fn allowances<'a>(header: impl Fn(&str) -> Option<&'a str>) -> impl Iterator<Item = Allowance> {
    HEADERS.into_iter().filter_map(move |(limit, remaining, whole)| {
        let figure = |name| header(name)?.trim().parse::<u64>().ok();
        let whole = figure(whole);
        let remaining = figure(remaining).into_iter().chain(whole).min()?;
        Some(Allowance { limit, remaining, whole })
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
