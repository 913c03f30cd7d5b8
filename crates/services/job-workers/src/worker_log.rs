//! Buffers a worker's log between heartbeats: one line per failure or postponement, and a count of successes.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tollgate_jobs::{CallResult, LogLine, MAX_LOG_LINE_CHARACTERS, MessageId};

/// Maximum buffered lines. The oldest are dropped first.
const MAX_LINES: usize = 20;

/// Lines of one worker since its last heartbeat.
#[derive(Debug, Default)]
pub(crate) struct WorkerLog(Mutex<Pending>);

#[derive(Debug, Default)]
struct Pending {
    lines: VecDeque<LogLine>,
    answered: u32,
}

impl WorkerLog {
    /// Appends a line.
    pub(crate) fn note(&self, unix_ms: i64, text: &str) {
        let mut pending = self.0.lock();
        if pending.lines.len() == MAX_LINES {
            pending.lines.pop_front();
        }
        let text = text.chars().take(MAX_LOG_LINE_CHARACTERS).collect();
        pending.lines.push_back(LogLine { unix_ms, text });
    }

    /// Logs the result of an attempt.
    pub(crate) fn note_result(&self, unix_ms: i64, message: MessageId, attempt: u32, result: &CallResult) {
        match result {
            CallResult::Succeeded(..) => self.0.lock().answered += 1,
            CallResult::Failed { call, retry_in_ms, .. } => {
                let next = retry_in_ms.map_or_else(String::new, |ms| format!("; can be retried in {ms} ms"));
                self.note(
                    unix_ms,
                    &format!("{message} failed at attempt {attempt}: {}: {}{next}", call.class, call.error),
                );
            }
            CallResult::Waiting { wait_ms, reason, .. } => {
                self.note(unix_ms, &format!("{message} waits {wait_ms} ms: {reason}"));
            }
            CallResult::Postponed { wait_ms, is_limited } => {
                let reason = if *is_limited { "a limit" } else { "its provider" };
                self.note(unix_ms, &format!("{message} waits {wait_ms} ms for {reason}"));
            }
        }
    }

    /// Returns whether any output is pending.
    pub(crate) fn has_new_lines(&self) -> bool {
        let pending = self.0.lock();
        pending.answered > 0 || !pending.lines.is_empty()
    }

    /// Drains the buffer.
    pub(crate) fn take(&self, unix_ms: i64) -> Vec<LogLine> {
        let Pending { lines, answered } = std::mem::take(&mut *self.0.lock());
        let answered = (answered > 0).then(|| LogLine { unix_ms, text: format!("{answered} messages succeeded") });
        lines.into_iter().chain(answered).collect()
    }
}

#[cfg(test)]
mod tests {
    use tollgate_jobs::{BatchId, CallSummary};

    use super::*;

    #[test]
    fn failures_are_told_one_by_one_and_answers_as_a_number() {
        let (log, message) = (WorkerLog::default(), BatchId::new(0, 0, 0).message(7));
        let call = CallSummary { class: "timeout".to_owned(), error: "late".to_owned(), ..CallSummary::default() };
        let failed = CallResult::Failed { call, answer: bytes::Bytes::new(), retry_in_ms: None };
        for _ in 0..3 {
            log.note_result(1, message, 1, &CallResult::Succeeded(CallSummary::default(), bytes::Bytes::new()));
        }
        log.note_result(2, message, 4, &failed);
        let texts: Vec<String> = log.take(3).into_iter().map(|line| line.text).collect();
        assert_eq!(texts, [format!("{message} failed at attempt 4: timeout: late"), "3 messages succeeded".to_owned()]);
        assert!(!log.has_new_lines());

        (0..100).for_each(|number| log.note(number, "x"));
        let lines = log.take(0);
        assert_eq!((lines.len(), lines[0].unix_ms), (MAX_LINES, 100 - MAX_LINES as i64));
    }
}
