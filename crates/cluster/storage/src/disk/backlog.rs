//! Tracks the size of the log writer's queue and applies backpressure to callers.

use parking_lot::Mutex;

use crate::{Completion, Promise, StorageError};

/// Maximum queued requests. Further requests fail with [`StorageError::Overloaded`].
pub(super) const LIMIT: usize = 4096;
/// Maximum queued bytes.
pub(super) const LIMIT_BYTES: usize = 128 << 20;

/// The queue reports capacity up to this length. The remainder is headroom for the few requests that each of up to 321
/// groups may send after its capacity check.
const ROOM: usize = LIMIT / 2;
const ROOM_BYTES: usize = LIMIT_BYTES / 4;

/// Tracks queued requests, and the callers that wait for capacity.
#[derive(Debug, Default)]
pub(super) struct Backlog(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    requests: usize,
    bytes: usize,
    /// At most one per group, because a waiting group is blocked.
    waiting_for_room: Vec<Promise>,
    /// Set when the writer thread has exited. Writes then fail immediately.
    has_ended: bool,
}

impl State {
    fn has_room(&self) -> bool {
        self.has_ended || self.requests <= ROOM && self.bytes <= ROOM_BYTES
    }
}

impl Backlog {
    /// Counts a request that is about to be queued.
    ///
    /// # Errors
    /// Fails if the queue is full.
    pub(super) fn add(&self, bytes: usize) -> Result<(), StorageError> {
        let mut state = self.0.lock();
        if state.requests >= LIMIT || state.bytes + bytes > LIMIT_BYTES {
            return Err(StorageError::Overloaded { waiting_bytes: state.bytes });
        }
        state.requests += 1;
        state.bytes += bytes;
        Ok(())
    }

    /// Records a dequeued request, and wakes waiting callers if the queue has capacity.
    pub(super) fn remove(&self, bytes: usize) {
        let mut state = self.0.lock();
        debug_assert!(state.requests > 0 && state.bytes >= bytes, "backlog counter underflow");
        state.requests -= 1;
        state.bytes -= bytes;
        if state.has_room() {
            state.waiting_for_room.drain(..).for_each(|waiting| waiting.resolve(Ok(())));
        }
    }

    /// Resolves when the queue has capacity.
    pub(super) fn wait_for_capacity(&self) -> Completion {
        let mut state = self.0.lock();
        if state.has_room() {
            return Completion::ready(Ok(()));
        }
        let (promise, completion) = Completion::pending();
        state.waiting_for_room.push(promise);
        completion
    }

    /// Wakes all waiting callers when the writer exits. Their next write returns the error.
    pub(super) fn end(&self) {
        let mut state = self.0.lock();
        state.has_ended = true;
        state.waiting_for_room.drain(..).for_each(|waiting| waiting.resolve(Ok(())));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn is_told(room: &mut Completion) -> bool {
        room.now_or_never().is_some_and(|answer| answer.is_ok())
    }

    #[test]
    fn room_is_told_of_when_half_of_the_queue_is_free() {
        let backlog = Backlog::default();
        for _ in 0..ROOM {
            backlog.add(1).expect("there is room");
        }
        assert!(is_told(&mut backlog.wait_for_capacity()), "the last of them may still write");
        backlog.add(1).expect("it may wait");
        let mut room = backlog.wait_for_capacity();
        assert!(!is_told(&mut room));
        backlog.remove(1);
        assert!(is_told(&mut room));
    }

    #[test]
    fn bytes_take_room_too_and_more_than_may_wait_is_refused() {
        let backlog = Backlog::default();
        backlog.add(ROOM_BYTES + 1).expect("it may wait");
        assert!(!is_told(&mut backlog.wait_for_capacity()));
        let too_much = backlog.add(LIMIT_BYTES - ROOM_BYTES);
        assert_eq!(too_much, Err(StorageError::Overloaded { waiting_bytes: ROOM_BYTES + 1 }));
        backlog.remove(ROOM_BYTES + 1);
        assert!(is_told(&mut backlog.wait_for_capacity()));
        (0..LIMIT).for_each(|_| backlog.add(0).expect("so many may wait"));
        assert_eq!(backlog.add(0), Err(StorageError::Overloaded { waiting_bytes: 0 }));
    }

    #[test]
    fn nobody_waits_for_a_thread_that_has_ended() {
        let backlog = Backlog::default();
        (0..LIMIT).for_each(|_| backlog.add(0).expect("so many may wait"));
        let mut room = backlog.wait_for_capacity();
        assert!(!is_told(&mut room));
        backlog.end();
        assert!(is_told(&mut room) && is_told(&mut backlog.wait_for_capacity()));
    }
}
