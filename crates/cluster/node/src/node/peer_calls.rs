//! Calls between the same parts of two nodes, above messages that may be lost.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};
use tollgate_peers::peers::wire::PeerPart;
use tollgate_raft::NodeId;

use crate::Node;

/// Message of a part to the same part of another node.
#[derive(Debug, Deserialize, Serialize)]
pub enum PeerMessage<Q, R> {
    /// A question, by a number of its own.
    Ask(u64, Box<Q>),
    /// The reply to the question of this number.
    Answer(u64, Box<R>),
    /// The question is over: nobody waits for its answer.
    Leave(u64),
}

/// Interval at which whoever waits for another node looks whether that still decides.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The most questions that wait for other nodes; one more is not asked.
const MAX_WAITING: usize = 65_536;

/// Questions of a part to other nodes, and those of others.
pub struct PeerCalls<Q, R> {
    part: PeerPart,
    /// Begins anywhere: an answer to an earlier run of this node may still be under way.
    next: AtomicU64,
    /// By their numbers, each with the node that was asked.
    waiting: Mutex<BTreeMap<u64, (NodeId, oneshot::Sender<R>)>>,
    /// Tasks that answer other nodes.
    answering: Mutex<BTreeMap<(NodeId, u64), AbortHandle>>,
    question: PhantomData<fn(Q)>,
}

/// A question that waits for its reply. Dropped before that, it is taken back.
struct Waiting<'a, Q: Serialize, R: Serialize> {
    calls: &'a PeerCalls<Q, R>,
    node: &'a Node,
    to: NodeId,
    number: u64,
}

impl<Q: Serialize, R: Serialize> Drop for Waiting<'_, Q, R> {
    fn drop(&mut self) {
        if self.calls.waiting.lock().remove(&self.number).is_some() {
            self.node.tell_peer(self.calls.part, self.to, &PeerMessage::<Q, R>::Leave(self.number));
        }
    }
}

impl<Q: Serialize + Send + 'static, R: Serialize + Send + 'static> PeerCalls<Q, R> {
    /// Numbers of questions begin with this one, which must differ between runs of a node, as a random number does.
    pub fn new(part: PeerPart, first: u64) -> Self {
        let (next, question) = (AtomicU64::new(first), PhantomData);
        Self { part, next, waiting: Mutex::default(), answering: Mutex::default(), question }
    }

    /// Asks another node; `None` if it does not answer in time, or if `is_asked` no longer says that it is the one to be asked.
    pub async fn ask(
        &self,
        node: &Node,
        to: NodeId,
        question: Q,
        within: Duration,
        is_asked: impl Fn() -> bool,
    ) -> Option<R> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, mut receiver) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if waiting.len() >= MAX_WAITING {
                return None;
            }
            waiting.insert(number, (to, sender));
        }

        let _waiting = Waiting { calls: self, node, to, number };
        node.tell_peer(self.part, to, &PeerMessage::<Q, R>::Ask(number, Box::new(question)));
        let until = Instant::now() + within;
        while is_asked() && Instant::now() < until {
            tokio::select! {
                reply = &mut receiver => return reply.ok(),
                () = sleep(LOOK_AGAIN) => {}
            }
        }
        None
    }

    /// Takes the reply of a node to a question.
    pub fn answered(&self, from: NodeId, number: u64, reply: R) {
        let mut waiting = self.waiting.lock();
        if waiting.get(&number).is_some_and(|(asked, _)| *asked == from)
            && let Some((_, sender)) = waiting.remove(&number)
        {
            drop(sender.send(reply));
        }
    }

    /// Answers a question of another node in a task of its own, which ends if that takes the question back.
    pub fn answer(
        self: &Arc<Self>,
        node: &Arc<Node>,
        (from, number): (NodeId, u64),
        reply: impl Future<Output = R> + Send + 'static,
    ) {
        let (calls, node) = (Arc::clone(self), Arc::clone(node));

        // The entry is there before the task can end.
        let mut answering = self.answering.lock();
        let task = tokio::spawn(async move {
            let reply = reply.await;
            node.tell_peer(calls.part, from, &PeerMessage::<Q, R>::Answer(number, Box::new(reply)));
            calls.answering.lock().remove(&(from, number));
        });
        answering.insert((from, number), task.abort_handle());
    }

    /// Another node has started anew: nobody waits for the answers to its questions.
    pub fn forget(&self, from: NodeId) {
        self.answering.lock().extract_if((from, 0)..=(from, u64::MAX), |_, _| true).for_each(|(_, task)| task.abort());
    }

    /// Another node has taken its question back.
    pub fn left(&self, from: NodeId, number: u64) {
        if let Some(task) = self.answering.lock().remove(&(from, number)) {
            task.abort();
        }
    }
}
