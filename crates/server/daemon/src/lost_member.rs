//! Keeps a node that has lost its data from founding a second cluster beside its own.
//!
//! A node without `--join` or `--nodes` cannot tell an empty disk from a first start. Its former peers keep calling its
//! peer address, so it listens there before it founds a cluster, and for a while afterwards.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tollgate_config::Config;
use tollgate_node::{Node, Startup};
use tollgate_transport::{CallerPort, ForeignCaller, TcpOptions, TcpTransport};

/// Holds the description of the caller. The calls stop once an operator removes the node, but the doubt must not.
pub(crate) const CALLED_FILE: &str = "called-by";

/// Time for a call to arrive and be read.
const MARGIN: Duration = Duration::from_millis(150);

/// Interval at which the watch checks whether it is still needed.
const POLL: Duration = Duration::from_millis(500);

/// Listens for the calls of another cluster.
pub(crate) struct CallerWatch {
    /// The peer port, unless the transport has it.
    port: Mutex<Option<CallerPort>>,
    is_closed: CancellationToken,
}

impl CallerWatch {
    /// Binds the peer address unless the transport listens there. If another process has it, no peer calls this one.
    pub(crate) async fn open(transport: &TcpTransport, listen: SocketAddr) -> Self {
        let is_free = transport.local_address().is_none() && listen.port() != 0;
        let port = if is_free { CallerPort::bind(listen).await.ok() } else { None };
        if port.is_none() && transport.local_address().is_none() {
            return Self::closed();
        }
        Self { port: Mutex::new(port), is_closed: CancellationToken::new() }
    }

    pub(crate) fn closed() -> Self {
        let is_closed = CancellationToken::new();
        is_closed.cancel();
        Self { port: Mutex::default(), is_closed }
    }

    /// Stops listening, and frees the port.
    pub(crate) async fn close(&self) {
        self.is_closed.cancel();
        self.port.lock().await.take();
    }

    /// Waits for a caller that `is_wanted`. Returns `None` once the watch is closed.
    async fn caller(&self, transport: &TcpTransport, is_wanted: fn(&ForeignCaller) -> bool) -> Option<ForeignCaller> {
        let calling = async {
            let port = self.port.lock().await;
            let Some(port) = &*port else { return transport.foreign_caller(is_wanted).await };
            loop {
                let caller = port.caller().await;
                if is_wanted(&caller) {
                    return caller;
                }
                tracing::warn!("{caller} has a cluster key, but this node has none; set cluster.key_file");
            }
        };
        self.is_closed.run_until_cancelled(calling).await
    }
}

/// Returns the time within which a running peer calls a node that has begun to listen on `listen`.
pub(crate) fn call_period(listen: SocketAddr) -> Duration {
    // A peer whose last attempt went unanswered tries again only after its timeout.
    let TcpOptions { reconnect_last, connect_timeout, .. } = TcpOptions::default();
    reconnect_last + MARGIN + if listen.ip().is_loopback() { Duration::ZERO } else { connect_timeout }
}

/// Listens before a node founds a standalone cluster. Fails with the reason to wait if another cluster calls.
pub(crate) async fn before_founding(
    config: &Config,
    transport: &TcpTransport,
    listen: SocketAddr,
) -> Result<CallerWatch, String> {
    if config.provenance.is_forced {
        return Ok(CallerWatch::closed());
    }

    let watch = CallerWatch::open(transport, listen).await;
    if let Ok(Some(caller)) = timeout(call_period(listen), watch.caller(transport, |_| true)).await {
        return Err(record(&config.data, &caller, config.cluster.node));
    }

    // Other nodes on this machine may need the default port.
    if config.cluster.peer.is_none() && transport.local_address().is_none() {
        watch.close().await;
    }
    Ok(watch)
}

/// Keeps listening in a cluster that this process has founded, until an operator has created or used an admin token, or
/// it has a second node. Returns the reason to stop.
pub(crate) async fn after_founding(
    watch: Arc<CallerWatch>,
    transport: Arc<TcpTransport>,
    node: Arc<Node>,
    data: PathBuf,
) -> String {
    if watch.is_closed.is_cancelled() {
        return std::future::pending().await;
    }
    let is_established = async {
        while !node.tokens().is_administered() && node.cluster_status().nodes.len() == 1 {
            sleep(POLL).await;
        }
    };
    tokio::select! {
        Some(caller) = watch.caller(&transport, ForeignCaller::is_named) => return record(&data, &caller, node.number()),
        () = is_established => {}
    }
    watch.close().await;
    std::future::pending().await
}

/// Never returns if another cluster has called this data directory's node, until `--force` or `--join` settles that.
pub(crate) async fn wait_if_called(config: &Config, startup: &Startup) {
    let file = config.data.join(CALLED_FILE);
    if config.provenance.is_forced || config.cluster.names_peer() {
        fs::remove_file(&file).ok();
    } else if let Ok(cause) = fs::read_to_string(file) {
        wait_for_operator::<()>(&cause, startup).await;
    }
}

/// Reports `cause` forever.
pub(crate) async fn wait_for_operator<T>(cause: &str, startup: &Startup) -> T {
    tracing::error!("{cause}");
    let mut wait = startup.wait();
    loop {
        wait.report(cause);
        sleep(POLL).await;
    }
}

/// Describes a call, and remembers it if it certainly came from a member.
fn record(data: &Path, caller: &ForeignCaller, me: u64) -> String {
    let cause = format!(
        "not serving a second cluster: {caller} calls this node as a member, but {} has none of that cluster's data; mount the \
         right volume, or start this node with --join, after `tollgate cluster remove {me}` if that cluster lists it; to found \
         a new cluster anyway, start with --force",
        data.display()
    );
    if caller.is_named()
        && let Err(error) = fs::write(data.join(CALLED_FILE), &cause)
    {
        tracing::warn!(%error, "failed to record the call in the data directory");
    }
    cause
}
