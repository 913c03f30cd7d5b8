//! Combines the proposals of a group's shards into entries.
//!
//! One entry is in flight at a time. An idle group sends an item immediately, and a busy one sends everything that has
//! accumulated when the last entry commits. Entries therefore grow with the load, without a timer.
//!
//! # Invariants
//!
//! - Items enter the log in the order of their submission, all under one leadership.
//! - An item's completion runs after its entry is applied, or with the error of that entry's proposal.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::entry::{self, Item, Outcome};
use crate::codec::decode;
use crate::errors::ProposeError;
use crate::group::ShardedGroup;
use crate::machine::ShardMachine;
use crate::type_config::{LeaderId, Payload};

/// An entry of this size takes no further item.
const FULL_ENTRY_BYTES: usize = 512 << 10;

/// [`Proposer::is_backlogged`] from this many items. A shard's leader proposes one item at a time, so it needs no bound.
const BACKLOG_ITEMS: usize = 512;

/// Receives the outcome of an item, on the proposer's task.
type Completion<M> = Box<dyn FnOnce(Result<Outcome<M>, ProposeError>) + Send>;

/// Submits an item just before an entry starts, on the proposer's task.
pub type Supplier = Box<dyn FnOnce() + Send>;

/// Proposes items under one leadership.
pub struct Proposer<M: ShardMachine> {
    group: Arc<ShardedGroup<M>>,
    leadership: LeaderId,
    queue: Mutex<Queue<M>>,
}

struct Queue<M: ShardMachine> {
    items: VecDeque<(Item<M>, Completion<M>)>,
    suppliers: Vec<Supplier>,
    /// Whether a task is committing the items.
    is_committing: bool,
}

impl<M: ShardMachine> Proposer<M> {
    /// Creates the proposer of a leadership.
    pub fn new(group: Arc<ShardedGroup<M>>, leadership: LeaderId) -> Arc<Self> {
        let queue = Queue { items: VecDeque::new(), suppliers: Vec::new(), is_committing: false };
        Arc::new(Self { group, leadership, queue: Mutex::new(queue) })
    }

    /// The group.
    pub fn group(&self) -> &Arc<ShardedGroup<M>> {
        &self.group
    }

    /// The leadership under which all items are proposed.
    pub fn leadership(&self) -> LeaderId {
        self.leadership
    }

    /// Returns whether so many items wait that those from other nodes should be rejected.
    pub fn is_backlogged(&self) -> bool {
        self.queue.lock().items.len() >= BACKLOG_ITEMS
    }

    /// Adds an item to the next entry, and calls `completion` once that is applied. After an error, the next leader may
    /// still commit the item.
    pub fn submit(
        self: &Arc<Self>,
        item: Item<M>,
        completion: impl FnOnce(Result<Outcome<M>, ProposeError>) + Send + 'static,
    ) {
        let mut queue = self.queue.lock();
        queue.items.push_back((item, Box::new(completion)));
        self.start(queue);
    }

    /// Runs `suppliers` together before the next entry, which then has all the items that they submit.
    pub fn supply(self: &Arc<Self>, suppliers: impl IntoIterator<Item = Supplier>) {
        let mut queue = self.queue.lock();
        queue.suppliers.extend(suppliers);
        self.start(queue);
    }

    fn start(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue<M>>) {
        if !std::mem::replace(&mut queue.is_committing, true) {
            drop(queue);
            tokio::spawn(Arc::clone(self).commit_all());
        }
    }

    /// Like [`Proposer::submit`], and waits for the outcome.
    ///
    /// # Errors
    /// Fails if the group has stopped or the leadership has ended.
    pub async fn propose(self: &Arc<Self>, item: Item<M>) -> Result<Outcome<M>, ProposeError> {
        let (sender, outcome) = oneshot::channel();
        self.submit(item, |result| drop(sender.send(result)));
        outcome.await.unwrap_or(Err(ProposeError::NotLeader))
    }

    async fn commit_all(self: Arc<Self>) {
        while let Some((entry, completions)) = self.next_entry() {
            let applied = self.group.propose(self.leadership, Payload(entry.into())).await;
            let decoded =
                |applied: Payload| decode(&applied.0).map_err(|error| ProposeError::Stopped(error.to_string()));
            match applied.and_then(decoded) {
                Ok(outcomes) => {
                    let outcomes: Vec<Outcome<M>> = outcomes;
                    debug_assert_eq!(outcomes.len(), completions.len(), "each item has one outcome");
                    completions.into_iter().zip(outcomes).for_each(|(complete, outcome)| complete(Ok(outcome)));
                }
                Err(error) => completions.into_iter().for_each(|complete| complete(Err(error.clone()))),
            }
        }
    }

    /// Encodes the waiting items. Returns `None`, and ends the task, if there are none.
    fn next_entry(&self) -> Option<(Vec<u8>, Vec<Completion<M>>)> {
        let (item, completion) = loop {
            let suppliers = std::mem::take(&mut self.queue.lock().suppliers);
            suppliers.into_iter().for_each(|supply| supply());
            let mut queue = self.queue.lock();
            if !queue.items.is_empty() || queue.suppliers.is_empty() {
                queue.is_committing = !queue.items.is_empty();
                break queue.items.pop_front()?;
            }
        };
        let mut completions = vec![completion];
        let mut entry = entry::encode_entry(&item);
        let next = || self.queue.lock().items.pop_front();
        while entry.len() < FULL_ENTRY_BYTES
            && let Some((item, completion)) = next()
        {
            entry = entry::append(entry, &item);
            completions.push(completion);
        }
        Some((entry, completions))
    }
}
