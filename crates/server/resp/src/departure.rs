//! Decides whether a client that has closed its connection has abandoned its commands.
//!
//! A client that times out closes its connection. So does one that wants no replies, and `nc` closes its side before it
//! reads them. The socket does not tell them apart, so the time does: only the first has waited before it closed.

use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_listener::SharedStream;
use tollgate_node::Attempt;

use crate::pauses::Pauses;

/// A client that closes sooner after a command has not timed out.
const MIN_TIMEOUT: Duration = Duration::from_millis(20);

/// How long the command of such a client waits for a leader. That outlasts a handover, but not an election.
const HANDOVER: Duration = Duration::from_millis(100);

/// A healthy cluster completes a command sooner. A long pipeline can close at any time during a faster one.
const STALL: Duration = Duration::from_millis(500);

/// Tracks the commands of one connection, and the close of its client.
pub(crate) struct Departure<'a> {
    socket: &'a SharedStream,
    pauses: &'a Pauses,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The start of the running command; `None` while the connection reads or writes.
    started: Option<Instant>,
    /// Whether the client closed after waiting for the running command; `None` until the close is noticed.
    has_waited: Option<bool>,
    /// When the client was found to have abandoned its commands. This is final.
    abandoned: Option<Instant>,
}

impl<'a> Departure<'a> {
    pub(crate) fn new(socket: &'a SharedStream, pauses: &'a Pauses) -> Self {
        Self { socket, pauses, state: Mutex::default() }
    }

    /// Ends the running command, and starts the next. Returns `false` if that is abandoned.
    #[inline]
    pub(crate) fn begin_command(&self, now: Instant) -> bool {
        let mut state = self.state.lock();
        if self.socket.is_closed() {
            state.end_after_close(now);
        }
        // The command and the close may be any time apart.
        if self.has_closed_during_pause(now) {
            state.abandoned.get_or_insert(now);
        }
        state.started = Some(now);
        state.abandoned.is_none()
    }

    /// Ends the running command. The time that a client takes to read its replies is no stall.
    #[inline]
    pub(crate) fn end_command(&self) {
        let mut state = self.state.lock();
        if self.socket.is_closed() {
            state.end_after_close(Instant::now());
        }
        state.started = None;
    }

    /// Returns whether the running command must not make this attempt. If so, the later commands are abandoned too.
    #[inline]
    pub(crate) fn is_abandoned(&self, attempt: Attempt) -> bool {
        let is_closed =
            self.socket.is_closed() || attempt == Attempt::Repeated && self.has_closed_during_pause(Instant::now());
        is_closed && self.state.lock().judge_after_close(attempt, Instant::now())
    }

    /// Abandons the commands of a connection that the node closes itself.
    pub(crate) fn abandon(&self) {
        self.state.lock().abandoned.get_or_insert_with(Instant::now);
    }

    /// Returns the time since the client abandoned its commands, if it has.
    pub(crate) fn abandoned_for(&self) -> Option<Duration> {
        self.state.lock().abandoned.map(|abandoned| abandoned.elapsed())
    }

    /// Notes the time of the close.
    pub(crate) async fn watch(&self) -> Infallible {
        self.socket.closed().await;
        self.state.lock().note_close(Instant::now());
        std::future::pending().await
    }

    /// After a pause, a connection can run before Tokio has polled for its close.
    #[inline]
    fn has_closed_during_pause(&self, now: Instant) -> bool {
        self.pauses.has_just_ended(now) && self.socket.is_closed_in_kernel()
    }
}

impl State {
    /// Notes the close. Returns whether the client waited before it, and the duration of the running command.
    fn note_close(&mut self, now: Instant) -> (bool, Duration) {
        let waited = self.started.map_or(Duration::ZERO, |started| now - started);
        (*self.has_waited.get_or_insert(waited >= MIN_TIMEOUT), waited)
    }

    #[cold]
    fn judge_after_close(&mut self, attempt: Attempt, now: Instant) -> bool {
        let (has_waited, waited) = self.note_close(now);
        let is_abandoned = match attempt {
            // The step has waited for something else, such as the window of a tagged key or a peer's script.
            Attempt::First => has_waited && waited >= HANDOVER,
            Attempt::Repeated => has_waited || waited >= HANDOVER,
        };
        if is_abandoned {
            self.abandoned.get_or_insert(now);
        }
        self.abandoned.is_some()
    }

    #[cold]
    fn end_after_close(&mut self, now: Instant) {
        let (has_waited, waited) = self.note_close(now);
        if has_waited && waited >= STALL {
            self.abandoned.get_or_insert(now);
        }
        self.has_waited = Some(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after a close, and a later instant. Both times count from the start of a command.
    fn closed(closed_ms: u64, now_ms: u64) -> (State, Instant) {
        let start = Instant::now();
        let mut state = State { started: Some(start), ..State::default() };
        state.note_close(start + Duration::from_millis(closed_ms));
        (state, start + Duration::from_millis(now_ms))
    }

    #[test]
    fn a_client_abandons_a_step_only_if_the_cluster_delays_it() {
        for (closed_ms, attempt, now_ms, expected) in [
            (0, Attempt::First, 9_000, false),
            (0, Attempt::Repeated, 99, false),
            (0, Attempt::Repeated, 100, true),
            (20, Attempt::Repeated, 20, true),
            (20, Attempt::First, 99, false),
            (20, Attempt::First, 100, true),
        ] {
            let (mut state, now) = closed(closed_ms, now_ms);
            assert_eq!(state.judge_after_close(attempt, now), expected, "{closed_ms} {attempt:?} {now_ms}");
        }
    }

    #[test]
    fn a_client_that_closes_during_a_stall_abandons_its_later_commands() {
        for (closed_ms, now_ms, expected) in [(0, 9_000, false), (20, 499, false), (20, 500, true)] {
            let (mut state, now) = closed(closed_ms, now_ms);
            state.end_after_close(now);
            state.started = Some(now);
            assert_eq!(state.judge_after_close(Attempt::Repeated, now), expected, "{closed_ms} {now_ms}");
        }
    }
}
