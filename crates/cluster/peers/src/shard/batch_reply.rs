//! Responses to the requests of a batch, which wake the task of the batch once.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tollgate_shard::ShardResponse;

/// Responses to a batch, as they come.
#[derive(Debug)]
pub struct BatchReplies(Mutex<State>);

#[derive(Debug)]
struct State {
    /// By place in the batch; `None` where none has come.
    responses: Vec<Option<ShardResponse>>,
    /// Slots that are neither filled nor dropped.
    outstanding: usize,
    /// Wakes the batch's task; taken when nothing is outstanding.
    complete: Option<oneshot::Sender<()>>,
    /// True once the client has departed.
    is_abandoned: bool,
}

/// The place of one response in a batch. Dropped without a response, it counts as one to which none comes.
#[derive(Debug)]
pub struct BatchSlot {
    batch: Arc<BatchReplies>,
    place: usize,
    is_filled: bool,
}

impl BatchReplies {
    /// The replies to a batch of so many requests, with what tells when none is outstanding, and a slot for each.
    pub fn new(size: usize) -> (Arc<Self>, oneshot::Receiver<()>, impl Iterator<Item = BatchSlot>) {
        debug_assert!(size > 0, "nothing would ever complete an empty batch");
        let (complete, completed) = oneshot::channel();
        let state =
            State { responses: vec![None; size], outstanding: size, complete: Some(complete), is_abandoned: false };
        let batch = Arc::new(Self(Mutex::new(state)));
        let slots = Arc::clone(&batch);
        let slots = (0..size).map(move |place| BatchSlot { batch: Arc::clone(&slots), place, is_filled: false });
        (batch, completed, slots)
    }

    /// Takes the responses that have come.
    pub fn take(&self) -> Vec<Option<ShardResponse>> {
        std::mem::take(&mut self.0.lock().responses)
    }

    /// Takes the responses that have come; those that come from here on are refused.
    pub fn abandon(&self) -> Vec<Option<ShardResponse>> {
        self.0.lock().is_abandoned = true;
        self.take()
    }
}

impl BatchSlot {
    /// Fills the slot. Returns the response if nobody waits for the batch any more.
    pub fn fill(mut self, response: ShardResponse) -> Option<ShardResponse> {
        self.is_filled = true;
        self.batch.0.lock().resolve(self.place, Some(response))
    }

    /// True if nobody waits for the batch any more.
    pub fn is_abandoned(&self) -> bool {
        self.batch.0.lock().is_abandoned
    }
}

impl Drop for BatchSlot {
    fn drop(&mut self) {
        if !self.is_filled {
            self.batch.0.lock().resolve(self.place, None);
        }
    }
}

impl State {
    /// One place is no longer outstanding. Returns a response that nobody waits for.
    fn resolve(&mut self, place: usize, response: Option<ShardResponse>) -> Option<ShardResponse> {
        debug_assert!(self.outstanding > 0, "a slot is filled or dropped once");
        if self.is_abandoned {
            return response;
        }
        debug_assert!(self.responses[place].is_none(), "place {place} has a response already");
        self.responses[place] = response;
        self.outstanding -= 1;
        if self.outstanding == 0 {
            debug_assert!(self.complete.is_some(), "a batch is complete once");
            self.complete.take().into_iter().for_each(|complete| complete.send(()).unwrap_or_default());
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_confirmed(response: &Option<ShardResponse>) -> Option<bool> {
        response.as_ref().map(|response| matches!(response, ShardResponse::Confirmed(true)))
    }

    #[test]
    fn a_batch_is_complete_when_each_slot_is_filled_or_dropped() {
        let (batch, mut completed, slots) = BatchReplies::new(3);
        let mut slots: Vec<_> = slots.collect();
        assert!(slots.remove(1).fill(true.into()).is_none());
        drop(slots.remove(0));
        assert!(completed.try_recv().is_err(), "one is outstanding");
        assert!(slots.remove(0).fill(false.into()).is_none());
        assert!(completed.try_recv().is_ok());
        assert_eq!(batch.take().iter().map(is_confirmed).collect::<Vec<_>>(), [None, Some(true), Some(false)]);
    }

    #[test]
    fn what_comes_for_an_abandoned_batch_goes_back() {
        let (batch, _completed, slots) = BatchReplies::new(3);
        let mut slots: Vec<_> = slots.collect();
        assert!(slots.remove(0).fill(true.into()).is_none());
        assert_eq!(batch.abandon().iter().map(is_confirmed).collect::<Vec<_>>(), [Some(true), None, None]);
        assert!(slots[0].is_abandoned());
        assert!(slots.remove(0).fill(true.into()).is_some(), "nobody would hear it");
    }
}
