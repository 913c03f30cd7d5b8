//! Misbehaviour that a message asks for.

use std::time::Duration;

/// Misbehaviour, one command a line of the message:
///
/// | command | effect |
/// | --- | --- |
/// | `/status 429 2` | an error of this status, with this `Retry-After` if there is one |
/// | `/fail 2 429 1` | the same for the first two calls with this message alone |
/// | `/delay 500` | an answer only after so many milliseconds |
/// | `/slow 1 500` | the same for the first call with this message alone |
/// | `/pace 20` | so many milliseconds between the events of a stream |
/// | `/tokens 200` | an answer of so many tokens |
/// | `/break 3` | a stream that breaks off after so many events |
/// | `/html` | an answer that is no JSON, or an error, if there is one |
/// | `/error` | an error with the status 200 |
/// | `/left 100` | the header that says so many tokens are left of its limit |
/// | `/holds 5000` | the header that says its limit holds so many tokens |
/// | `/needs example-large` | an error that the call is too long for the model, unless it is this one |
/// | `/usage -1` | so many tokens in the usage, whatever the answer has |
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Script {
    pub(crate) status: Option<u16>,
    pub(crate) retry_after: Option<String>,
    /// Calls that fail before one succeeds; `None` if all do.
    pub(crate) failures: Option<u64>,
    pub(crate) delay: Duration,
    /// Calls that are slow before one is not, and their delay.
    pub(crate) slow: Option<(u64, Duration)>,
    pub(crate) pace: Duration,
    pub(crate) tokens: Option<usize>,
    pub(crate) events: Option<usize>,
    pub(crate) is_html: bool,
    pub(crate) is_error: bool,
    pub(crate) usage: Option<i64>,
    /// Tokens that are left of its limit.
    pub(crate) left: Option<u64>,
    /// Tokens that its limit holds.
    pub(crate) holds: Option<u64>,
    /// The only model for which the call is not too long.
    pub(crate) model: Option<String>,
}

impl Script {
    /// Reads the commands in a message. What is none is text.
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
