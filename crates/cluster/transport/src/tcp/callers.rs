//! Notices the nodes of another cluster that call this node as one of theirs, which shows that it has lost its data.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::stream::{Ends, MAX_HELLO_BYTES};
use crate::claim::Claim;
use crate::hello::Hello;
use crate::rejection::encode_verdict;
use crate::{ClusterId, HelloRejection, NodeId};

/// Timeout for a caller's first frame, and for the introduction that follows a key handshake.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum number of connections that are read at once. Further ones are closed, and a node calls again.
const MAX_CONNECTIONS: usize = 64;

/// A node of another cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ForeignCaller {
    /// It has introduced itself.
    Named {
        /// Its cluster.
        cluster: ClusterId,
        /// Its number.
        node: NodeId,
        /// Its advertised address.
        address: String,
    },
    /// It has credentials that this node lacks, and has not named itself. It may be a member, or only want to join.
    Unnamed(IpAddr),
}

impl ForeignCaller {
    /// Returns whether it has introduced itself as a member.
    pub fn is_named(&self) -> bool {
        matches!(self, Self::Named { .. })
    }

    pub(super) fn of(hello: &Hello) -> Self {
        Self::Named { cluster: hello.cluster, node: hello.from, address: hello.address.clone() }
    }
}

impl fmt::Display for ForeignCaller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named { cluster, node, address } => {
                write!(f, "node {node} of cluster {:032x} at {address}", cluster.0)
            }
            Self::Unnamed(address) => write!(f, "a node of a cluster at {address}"),
        }
    }
}

/// The peer port of a standalone node without a key. It admits no connection.
pub struct CallerPort(TcpListener);

impl CallerPort {
    /// Listens on `address`.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub async fn bind(address: SocketAddr) -> std::io::Result<Self> {
        TcpListener::bind(address).await.map(Self)
    }

    /// Waits for a caller. Nothing proves that it is what it claims to be.
    pub async fn caller(&self) -> ForeignCaller {
        let (mut connections, mut unnamed) = (JoinSet::new(), None);
        loop {
            let named_by = unnamed.as_ref().map_or_else(Instant::now, |(_, by)| *by);
            tokio::select! {
                accepted = self.0.accept() => match accepted {
                    Ok((stream, from)) if connections.len() < MAX_CONNECTIONS => {
                        connections.spawn(timeout(TIMEOUT, identify(stream, from.ip())));
                    }
                    Ok(_) => {}
                    Err(_) => sleep(TIMEOUT).await,
                },
                Some(identified) = connections.join_next() => match identified {
                    Ok(Ok(Some(named @ ForeignCaller::Named { .. }))) => return named,
                    Ok(Ok(Some(caller))) => drop(unnamed.get_or_insert((caller, Instant::now() + TIMEOUT))),
                    _ => {}
                },
                () = sleep_until(named_by), if unnamed.is_some() => return unnamed.expect("it is set").0,
            }
        }
    }
}

/// Reads a connection's first frame. Returns `None` unless it comes from a member of a cluster.
async fn identify(stream: TcpStream, from: IpAddr) -> Option<ForeignCaller> {
    // A node that wants to join retries after a reset, but gives up after an orderly close.
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).ok()?;
    let mut ends = Ends::plain(stream, MAX_HELLO_BYTES);
    let first = ends.reader.next().await.ok();
    if let Some(hello) = first.clone().and_then(|first| Hello::decode(first).ok()) {
        return Some(ForeignCaller::of(&hello));
    }
    if !first.is_some_and(|first| Claim::decode(&first).is_ok_and(|claim| claim.token.is_none())) {
        ends.abort();
        return None;
    }

    // The caller closes the connection once it has read the verdict.
    ends.write([encode_verdict(Err(HelloRejection::NoData))]).await.ok()?;
    drop(ends.reader.next().await);
    Some(ForeignCaller::Unnamed(from))
}
