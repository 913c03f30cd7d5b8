//! Sends a script's calls to the nodes. Scripts are polled every millisecond, so no wakers are needed.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, poll_fn};
use tokio::sync::oneshot;
use tollgate_limiter::Costs;
use tollgate_node::{Label, Node, Request, Verdict};

use crate::kernel::{Ms, World};
use crate::random::Random;

type Call = Box<dyn FnOnce(Arc<Node>) -> BoxFuture<'static, ()>>;

/// The pending calls and the current time. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Remote {
    calls: Rc<RefCell<Vec<Call>>>,
    now: Rc<Cell<Ms>>,
}

impl Remote {
    pub(super) fn now(&self) -> Ms {
        self.now.get()
    }

    pub(super) async fn sleep_until(&self, at: Ms) {
        poll_fn(|_| if self.now() >= at { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Runs `call` at some node; `None` if that is down, or dies meanwhile.
    pub(super) async fn call<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        call: impl FnOnce(Arc<Node>) -> F + 'static,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.calls.borrow_mut().push(Box::new(|node| call(node).map(|answer| drop(reply.send(answer))).boxed()));
        answer.await.ok()
    }

    /// Asks for `cost` units for each of these users in one call. Returns the verdicts that their groups gave.
    pub(super) async fn acquire(
        &self,
        prefix: &'static str,
        endpoint: String,
        users: Vec<u64>,
        cost: u64,
    ) -> Vec<(u64, Verdict)> {
        let call = async move |node: Arc<Node>| {
            let labels: Vec<Vec<Label<'static>>> =
                users.iter().map(|user| vec![("user".into(), user.to_string().into())]).collect();
            let (endpoint, costs) = (&*endpoint, Costs::of_requests(cost));
            let requests: Vec<_> = labels
                .iter()
                .map(|labels| Request {
                    prefix,
                    endpoint,
                    labels,
                    costs,
                    inline: &[],
                    keyed: &[],
                    alias: None,
                    tenant: None,
                    max_wait: Duration::ZERO,
                    reserve: None,
                })
                .collect();
            let verdicts = node.acquire_many(&requests).await;
            users
                .iter()
                .zip(verdicts)
                .filter_map(|(user, verdict)| Some((*user, verdict.ok().filter(|verdict| !verdict.degraded)?)))
                .collect()
        };
        self.call(call).await.unwrap_or_default()
    }

    /// Sends each call that waits to a node.
    pub(super) fn send(&self, world: &World, random: &mut Random) {
        self.now.set(world.now);
        for call in self.calls.take() {
            random.one_of(&world.machines.values().collect::<Vec<_>>()).spawn(call);
        }
    }
}
