//! The output and exit status of a command.

use std::time::Duration;

use super::{Connection, Failure};
use crate::Error;
use crate::call::Call;
use crate::reply::Reply;

/// Command deadline. It exceeds the 15 s for which a change can wait on an unresponsive node.
pub(super) const DEADLINE: Duration = Duration::from_secs(20);

/// Output of a command, and its result.
#[derive(Debug)]
pub struct Outcome {
    /// Text for standard output: empty or newline-terminated.
    pub text: String,
    /// Determines the exit code.
    pub verdict: Result<Verdict, Failure>,
}

/// Whether a command's result is positive or negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Allowed, done or healthy; exit code 0.
    Yes,
    /// Denied or unavailable; exit code 1.
    No,
}

impl Outcome {
    /// Sends one call and renders its reply.
    pub(super) async fn of_call(
        call: &Call,
        connection: &Connection,
        render: &(dyn Fn(&Reply) -> Result<String, Error> + Sync),
    ) -> Self {
        let sent = Box::pin(async { connection.client(DEADLINE)?.send(call).await });
        let reply = match sent.await {
            Ok(reply) => reply,
            Err(error) => return Self::failed(error),
        };
        let outcome = render(&reply).map_or_else(Self::failed, |text| Self { text, verdict: Ok(Verdict::Yes) });
        if connection.json { outcome.with_raw(&reply.body) } else { outcome }
    }

    pub(super) fn failed(failure: impl Into<Failure>) -> Self {
        Self { text: String::new(), verdict: Err(failure.into()) }
    }

    /// Replaces the output with `body`, newline-terminated. This also applies to errors, so `--json` prints the problem
    /// document.
    pub(super) fn with_raw(self, body: &[u8]) -> Self {
        let mut text = String::from_utf8_lossy(body).into_owned();
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        Self { text, ..self }
    }
}

impl Verdict {
    /// Maps true to `Yes` and false to `No`.
    pub(super) fn from_bool(holds: bool) -> Self {
        if holds { Self::Yes } else { Self::No }
    }
}
