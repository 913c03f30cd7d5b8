//! Parses the fault injection commands in a message.

use std::time::Duration;

/// Fault injection commands, one per line of a message:
///
/// | Command | Effect |
/// | --- | --- |
/// | `/status 429 2` | Returns status 429, with an optional `Retry-After` of 2 |
/// | `/fail 2 429 1` | Like `/status 429 1`, for the first 2 calls with this message |
/// | `/delay 500` | Delays the response by 500 ms |
/// | `/slow 1 500` | Like `/delay 500`, for the first call with this message |
/// | `/pace 20` | Waits 20 ms between stream events |
/// | `/tokens 200` | Generates 200 tokens |
/// | `/tool weather {"city": "Oslo"}` | Calls the tool `weather` with these arguments |
/// | `/break 3` | Aborts the stream after 3 events |
/// | `/html` | Returns the response or error as HTML instead of JSON |
/// | `/error` | Returns an error body with status 200 |
/// | `/left 100` | Sets `x-ratelimit-remaining-tokens` to 100 |
/// | `/holds 5000` | Sets `x-ratelimit-limit-tokens` to 5000 |
/// | `/needs example-large` | Returns a context length error for any other model |
/// | `/usage -1` | Reports -1 tokens of usage, regardless of the actual count |
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Script {
    pub(crate) status: Option<u16>,
    pub(crate) retry_after: Option<String>,
    /// Calls that fail before one succeeds; `None` if all do.
    pub(crate) failures: Option<u64>,
    pub(crate) delay: Duration,
    /// Number of initial calls to delay, and the delay.
    pub(crate) slow: Option<(u64, Duration)>,
    pub(crate) pace: Duration,
    pub(crate) tokens: Option<usize>,
    /// Name and JSON arguments of the tool to call.
    pub(crate) tool: Option<(String, String)>,
    pub(crate) events: Option<usize>,
    pub(crate) is_html: bool,
    pub(crate) is_error: bool,
    pub(crate) usage: Option<i64>,
    /// Value of `x-ratelimit-remaining-tokens`.
    pub(crate) left: Option<u64>,
    /// Value of `x-ratelimit-limit-tokens`.
    pub(crate) holds: Option<u64>,
    /// The only model that does not return a context length error.
    pub(crate) model: Option<String>,
}

impl Script {
    /// Parses the commands in a message and ignores all other lines.
    pub fn read(text: &str) -> Self {
        let mut script = Self::default();
        for line in text.lines().filter_map(|line| line.trim().strip_prefix('/')) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let number = |place: usize| words.get(place).and_then(|word| word.parse::<u64>().ok());
            let millis = || Duration::from_millis(number(1).unwrap_or(0));
            let count = || number(1).and_then(|count| usize::try_from(count).ok());
            let status = |place| number(place).and_then(|status| u16::try_from(status).ok());
            match words.first().copied() {
                Some("status") => {
                    (script.status, script.retry_after) = (status(1), words.get(2..).map(|rest| rest.join(" ")));
                }
                Some("fail") => {
                    (script.failures, script.status) = (number(1), status(2));
                    script.retry_after = words.get(3).map(|pause| (*pause).to_owned());
                }
                Some("delay") => script.delay = millis(),
                Some("slow") => {
                    script.slow = number(1).zip(number(2)).map(|(calls, delay)| (calls, Duration::from_millis(delay)));
                }
                Some("pace") => script.pace = millis(),
                Some("tokens") => script.tokens = count(),
                Some("tool") => script.tool = words.get(1).map(|name| ((*name).to_owned(), words[2..].join(" "))),
                Some("break") => script.events = count(),
                Some("left") => script.left = number(1),
                Some("holds") => script.holds = number(1),
                Some("needs") => script.model = words.get(1).map(|word| (*word).to_owned()),
                Some("html") => script.is_html = true,
                Some("error") => script.is_error = true,
                Some("usage") => script.usage = words.get(1).and_then(|word| word.parse().ok()),
                _ => {}
            }
        }
        script.retry_after = script.retry_after.filter(|pause| !pause.is_empty());
        script
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_lines_of_a_message() {
        let read = Script::read("Hello\n/status 429 Wed, 23 Dec 2026 04:26:50 GMT\n /delay 5\n/unknown\n/tokens x");
        let expected = Script {
            status: Some(429),
            retry_after: Some("Wed, 23 Dec 2026 04:26:50 GMT".to_owned()),
            delay: Duration::from_millis(5),
            ..Script::default()
        };
        assert_eq!(read, expected);
        assert_eq!(Script::read("What is 1/2? / is no command."), Script::default());
    }
}
