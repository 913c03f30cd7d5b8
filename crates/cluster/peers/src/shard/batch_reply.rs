//! Collects the responses to a batch of acquire requests for the one task that awaits them.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tollgate_shard::{Answer, ShardResponse};

/// An index in the batch, and its response.
pub type Arrival = (usize, Answer);

/// Collects the responses to a batch.
#[derive(Debug)]
pub struct BatchReplies(Mutex<State>);

#[derive(Debug)]
struct State {
    arrived: Vec<Arrival>,
    /// The task, and the number of responses that it waits for.
    waiting: Option<(Waker, usize)>,
    is_abandoned: bool,
}

/// The slot for one response. Dropping it unfilled yields [`Answer::UNAVAILABLE`].
#[derive(Debug)]
pub struct BatchSlot {
    batch: Arc<BatchReplies>,
    place: usize,
    is_filled: bool,
}

impl BatchReplies {
    /// Creates a collector with preallocated space for `size` responses.
    pub fn new(size: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { arrived: Vec::with_capacity(size), waiting: None, is_abandoned: false })))
    }

    /// Returns the slot at index `place`.
    pub fn slot(self: &Arc<Self>, place: usize) -> BatchSlot {
        BatchSlot { batch: Arc::clone(self), place, is_filled: false }
    }

    /// Takes the responses once `least` or more have arrived.
    pub fn poll_take(&self, context: &Context<'_>, least: usize) -> Poll<Vec<Arrival>> {
        let mut state = self.0.lock();
        if state.arrived.len() >= least {
            return Poll::Ready(std::mem::take(&mut state.arrived));
        }
        state.waiting = Some((context.waker().clone(), least));
        Poll::Pending
    }

    /// Takes the responses that have arrived, and rejects all later ones.
    pub fn abandon(&self) -> Vec<Arrival> {
        let mut state = self.0.lock();
        (state.is_abandoned, state.waiting) = (true, None);
        std::mem::take(&mut state.arrived)
    }

    /// Returns false if the batch is abandoned.
    fn add(&self, place: usize, answer: &Answer) -> bool {
        let mut state = self.0.lock();
        if state.is_abandoned {
            return false;
        }
        state.arrived.push((place, *answer));
        let arrived = state.arrived.len();
        let due = state.waiting.take_if(|(_, least)| arrived >= *least);
        drop(state);
        due.into_iter().for_each(|(waker, _)| waker.wake());
        true
    }
}

impl BatchSlot {
    /// Fills the slot. Returns the response if the batch is abandoned.
    pub fn fill(mut self, response: ShardResponse) -> Option<ShardResponse> {
        let ShardResponse::Acquired(answer) = &response else { return None };
        self.is_filled = true;
        (!self.batch.add(self.place, answer)).then_some(response)
    }

    /// Returns whether the caller has cancelled the batch.
    pub fn is_abandoned(&self) -> bool {
        self.batch.0.lock().is_abandoned
    }
}

impl Drop for BatchSlot {
    fn drop(&mut self) {
        if !self.is_filled {
            self.batch.add(self.place, &Answer::UNAVAILABLE);
        }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_shard::Outcome;

    use super::*;

    #[test]
    fn a_dropped_slot_completes_its_batch() {
        let (batch, context) = (BatchReplies::new(2), Context::from_waker(Waker::noop()));
        assert!(batch.slot(1).fill(Answer::OVERLOADED.into()).is_none());
        assert!(batch.poll_take(&context, 2).is_pending());
        drop(batch.slot(0));
        let Poll::Ready(arrived) = batch.poll_take(&context, 2) else { panic!("both have arrived") };
        let outcomes: Vec<_> = arrived.iter().map(|(place, answer)| (*place, answer.outcome)).collect();
        assert!(matches!(outcomes[..], [(1, Outcome::Overloaded), (0, Outcome::Unavailable)]));
    }

    #[test]
    fn an_abandoned_batch_loses_no_response() {
        let batch = BatchReplies::new(2);
        let late = batch.slot(1);
        batch.slot(0).fill(Answer::OVERLOADED.into());
        assert_eq!(batch.abandon().len(), 1);
        assert!(late.is_abandoned() && late.fill(Answer::OVERLOADED.into()).is_some());
    }
}
