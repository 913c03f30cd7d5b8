//! Drains the requests and LLM calls of a node that is stopping.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::{sleep, timeout};
use tollgate_llm_proxy::LlmProxy;

use crate::ports::Ports;
use crate::running::{SignalAction, Signals};
use crate::service_manager;

/// How long queued requests may keep waiting. Without LLM calls, the whole shutdown takes at most 10 s.
const LAST_TURNS: Duration = Duration::from_secs(2);

/// Time for writing the last responses, such as the errors of shed requests and cancelled streams.
const LAST_WRITES: Duration = Duration::from_secs(2);

/// Time for recording the usage that Envoy has reported. It runs in parallel with the other steps.
const QUEUED_USAGE: Duration = Duration::from_secs(6);

/// Interval between checks of the calls in flight.
const POLL: Duration = Duration::from_millis(20);

/// Transfers leadership, closes the ports, drains what is in flight and stops the proxy. LLM calls get `drain_timeout`
/// to end. `workers` stops the job workers, which must be draining. The node must keep running, so that calls can settle.
pub(crate) async fn drain(
    ports: &Ports,
    drain_timeout: Duration,
    llm: &LlmProxy,
    workers: impl Future<Output = ()>,
    signals: &mut Signals,
) {
    let node = llm.api_service().node();
    let requests = async {
        service_manager::stopping();
        node.drain().await;
        ports.close();
        llm.api_service().telemetry().survey().close();
        if timeout(LAST_TURNS, ports.closed()).await.is_err() {
            node.shed_waiting();
            if llm.calls_in_flight() == 0 {
                timeout(LAST_WRITES, ports.closed()).await.ok();
                return llm.calls_in_flight() > 0;
            }
        }
        true
    };

    // The timeout starts at the signal, like the grace period of a service manager.
    let expired = sleep(drain_timeout);
    let calls = async {
        let has_responses_to_write = requests.await;
        drain_calls(llm, expired, signals).await;
        llm.stop().await;
        has_responses_to_write
    };
    let calls = calls.shared();

    // The workers outlive their calls, because another node would repeat a message whose result is not committed.
    let workers = async {
        tokio::select! {
            () = idle(llm) => {}
            _ = calls.clone() => {}
        }
        workers.await;
    };
    let ((), has_responses_to_write, _) = tokio::join!(workers, calls.clone(), timeout(QUEUED_USAGE, ports.flush()));

    let last_writes = async {
        if has_responses_to_write {
            ports.closed().await;
        }
        ports.flush().await;
    };
    timeout(LAST_WRITES, last_writes).await.ok();
    if ports.flush().now_or_never().is_none() {
        tracing::warn!("shutdown grace period expired; dropping usage that Envoy has reported beyond a limit");
    }
    if ports.closed().now_or_never().is_none() {
        tracing::warn!("shutdown grace period expired; aborting requests in flight");
    }
}

/// Waits until no LLM call is in flight, the timeout expires or another stop signal arrives.
async fn drain_calls(llm: &LlmProxy, expired: impl Future<Output = ()>, signals: &mut Signals) {
    let calls = llm.calls_in_flight();
    if calls == 0 {
        return;
    }
    tracing::info!(calls, "waiting for LLM calls to end; send the signal again to cancel them");

    let signalled = async {
        while let SignalAction::Reload = signals.next().await {
            tracing::warn!("ignoring SIGHUP: the node is stopping");
        }
    };
    let reason = tokio::select! {
        () = idle(llm) => return,
        () = expired => "llm.drain_timeout expired",
        () = signalled => "received a second signal",
        () = llm.api_service().node().failed() => "a component failed",
    };
    tracing::warn!(calls = llm.calls_in_flight(), "cancelling LLM calls: {reason}");
}

/// Waits until no LLM call is in flight.
async fn idle(llm: &LlmProxy) {
    while llm.calls_in_flight() > 0 {
        sleep(POLL).await;
    }
}
