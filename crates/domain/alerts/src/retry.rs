//! Retry policy for failed notification deliveries.

use std::time::Duration;

use crate::delivery::{Attempt, RecordedOutcome, Retry, RetryLater};
use crate::ledger::Waiting;

/// Time for which a message may still be in transit after its attempt has ended.
pub const NETWORK_LIFETIME: Duration = Duration::from_secs(5);

/// Initial and maximum upper bound of the backoff. The bound doubles with each attempt.
const FIRST_PAUSE_MS: u64 = 1_000;
const LONGEST_PAUSE_MS: u64 = 5 * 60_000;

/// Message age after which retries stop.
const GIVEN_UP_AFTER_MS: i64 = 24 * 60 * 60_000;

/// Converts an attempt's outcome to its ledger record. `drawn` supplies random bits for backoff jitter.
#[must_use]
pub fn recorded(waiting: &Waiting, attempt: Attempt, now_ms: i64, drawn: u128) -> RecordedOutcome {
    match attempt {
        Attempt::Delivered(_) => RecordedOutcome::Delivered(()),
        // A retry would reach the other recipients twice. See `Ledger::copies`.
        Attempt::Retry(RetryLater { recipients, .. }) if !recipients.is_empty() => RecordedOutcome::Delivered(()),
        Attempt::GivenUp(reason) => RecordedOutcome::GivenUp(reason),
        Attempt::Retry(RetryLater { reason, .. })
            if now_ms.saturating_sub(waiting.message.at_ms) >= GIVEN_UP_AFTER_MS =>
        {
            RecordedOutcome::GivenUp(format!("gave up after a day of retries; last error: {reason}"))
        }

        Attempt::Retry(RetryLater { after, may_have_arrived, .. }) => {
            let after_ms = after.map(|after| i64::try_from(after.as_millis()).unwrap_or(i64::MAX));

            // Retries and later messages must not overtake this attempt.
            let on_its_way_ms = if may_have_arrived { NETWORK_LIFETIME.as_millis() as i64 } else { 0 };
            let pause_ms = pause_ms(waiting.attempts, drawn).max(on_its_way_ms);
            debug_assert!(pause_ms >= 0, "a pause of {pause_ms} ms");
            RecordedOutcome::Retry(Retry {
                due_ms: now_ms.saturating_add(pause_ms),
                may_have_arrived,
                paused_until_ms: after_ms.map(|after_ms| now_ms.saturating_add(after_ms)),
            })
        }
    }
}

/// Exponential backoff with full jitter ("Exponential Backoff And Jitter", AWS Architecture Blog 2015).
fn pause_ms(attempts: u32, drawn: u128) -> i64 {
    let doubled = 1_u64.checked_shl(attempts).unwrap_or(u64::MAX);
    let most_ms = FIRST_PAUSE_MS.saturating_mul(doubled).min(LONGEST_PAUSE_MS);
    i64::try_from(drawn % u128::from(most_ms + 1)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Content, Message};

    const HOUR_MS: i64 = 3_600_000;

    /// The recorded outcome of an attempt after so many others, so long after the message was written, with the longest pause.
    fn after(attempts: u32, age_ms: i64, attempt: Attempt) -> RecordedOutcome {
        let message = Message { receiver: "slack".to_owned(), at_ms: 0, content: Content::Test };
        let (is_under_way, may_have_arrived, due_ms) = (true, false, 0);
        let waiting = Waiting { message, attempts, is_under_way, may_have_arrived, due_ms };
        let longest = match attempts {
            0..=8 => u128::from(FIRST_PAUSE_MS << attempts),
            _ => u128::from(LONGEST_PAUSE_MS),
        };
        recorded(&waiting, attempt, age_ms, longest)
    }

    fn later(after: Option<Duration>, may_have_arrived: bool) -> Attempt {
        Attempt::Retry(RetryLater { after, may_have_arrived, reason: "busy".to_owned(), recipients: Vec::new() })
    }

    fn retry(due_ms: i64, may_have_arrived: bool, paused_until_ms: Option<i64>) -> RecordedOutcome {
        RecordedOutcome::Retry(Retry { due_ms, may_have_arrived, paused_until_ms })
    }

    #[test]
    fn a_message_is_tried_again_ever_more_seldom_for_a_day() {
        assert_eq!(after(0, 0, later(None, false)), retry(1_000, false, None));
        assert_eq!(after(2, 500, later(None, false)), retry(4_500, false, None));
        assert_eq!(after(200, 0, later(None, false)), retry(300_000, false, None));
        assert_eq!(after(0, 0, later(None, true)), retry(5_000, true, None), "the last may be on its way");
        let busy = later(Some(Duration::from_secs(30)), false);
        assert_eq!(after(0, 0, busy), retry(1_000, false, Some(30_000)), "the receiver wants to be left alone");
        assert_eq!(after(9, 24 * HOUR_MS - 1, later(None, false)).kind(), retry(0, false, None).kind());
        let given_up = RecordedOutcome::GivenUp("gave up after a day of retries; last error: busy".to_owned());
        assert_eq!(after(9, 24 * HOUR_MS, later(None, false)), given_up);
    }

    #[test]
    fn what_the_receiver_says_for_good_is_recorded_so() {
        assert_eq!(after(0, 0, Attempt::Delivered("ok".to_owned())), RecordedOutcome::Delivered(()));
        let gone = Attempt::GivenUp("no such hook".to_owned());
        assert_eq!(after(0, 0, gone), RecordedOutcome::GivenUp("no such hook".to_owned()));
    }
}
