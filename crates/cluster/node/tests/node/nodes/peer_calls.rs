//! Tests calls between services, with peers that respond late or not at all.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tollgate_node::{Node, NodeId, PeerCalls, PeerMessage, PeerPart, PeerService, decode};

use super::cluster::{Cluster, took};
use crate::harness::sleep_ms;

/// Responds to a number with that number, after as many milliseconds.
struct Echo {
    node: Arc<Node>,
    calls: Arc<PeerCalls<u64, u64>>,
    completed: Arc<AtomicU64>,
}

impl PeerService for Echo {
    fn receive(&self, from: NodeId, message: &[u8]) {
        let completed = Arc::clone(&self.completed);
        match decode::<PeerMessage<u64, u64>>(message).expect("a message") {
            PeerMessage::Request(number, ms) => self.calls.serve(&self.node, (from, number), async move {
                sleep_ms(*ms).await;
                completed.fetch_add(1, Ordering::Relaxed);
                *ms
            }),
            PeerMessage::Response(number, ms) => self.calls.deliver(from, number, *ms),
            PeerMessage::Cancel(number) => self.calls.cancel(from, number),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_gets_only_its_own_response_and_its_handler_ends_with_it() {
    let cluster = Cluster::start(2, Vec::new()).await;
    let [caller, callee] = [1, 2].map(|id| {
        let calls = Arc::new(PeerCalls::new(PeerPart::Llm, 0));
        let echo = Arc::new(Echo { node: Arc::clone(&cluster.nodes[&id]), calls, completed: Arc::default() });
        echo.node.serve_peers(PeerPart::Llm, Arc::clone(&echo) as _);
        echo
    });
    let ask = |ms, is_wanted| {
        cluster.timed(caller.calls.call(&caller.node, 2, ms, Duration::from_secs(1), move || is_wanted))
    };
    let interfere = async |node| {
        sleep_ms(50).await;
        caller.calls.deliver(node, 0, 7);
        callee.calls.forget(node);
    };

    assert_eq!(took(tokio::join!(ask(250, true), interfere(3)).0, 250..260), Some(250));
    assert_eq!(took(ask(1_500, true).await, 1_000..1_050), None);
    assert_eq!(took(ask(250, false).await, 0..1), None);
    assert_eq!(took(tokio::join!(ask(250, true), interfere(1)).0, 1_000..1_050), None);
    assert_eq!(callee.completed.load(Ordering::Relaxed), 1);
}
