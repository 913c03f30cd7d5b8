//! A server that decides nothing. Its CPU per request is the cost of the kernel, the runtime and the key hash.
#![expect(clippy::disallowed_types, reason = "the floor measures real sockets")]

mod buckets;
mod link;
mod proxy;
mod rls;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use xtask::prepare::target;

use self::buckets::Buckets;
use self::link::Link;
use crate::process::Server;

/// The configuration of a floor process.
#[derive(Deserialize, Serialize)]
pub(crate) enum Floor {
    /// Stands in for a node.
    Replay(Replay),
    /// Stands in for the LLM proxy.
    Proxy { provider: SocketAddr },
    /// Stands in for Envoy's rate limit service.
    Rls,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Replay {
    /// All requests of a workload have this length, so nothing is parsed.
    pub(crate) request_bytes: usize,
    /// Decisions in each request.
    pub(crate) batch: usize,
    /// Limits that each decision matches.
    pub(crate) limits: usize,
    /// Complete HTTP responses. Each connection repeats one of them.
    pub(crate) responses: Vec<Vec<u8>>,
    /// Processes in the cluster, including this one.
    pub(crate) nodes: usize,
    /// The processes that already run. The remaining ones connect to this one before any client does.
    pub(crate) running: Vec<SocketAddr>,
}

impl Floor {
    /// Starts this program as a floor process.
    pub(crate) fn start(&self) -> Result<Server> {
        let folder = tempfile::tempdir_in(target())?;
        let config = folder.path().join("floor.json");
        std::fs::write(&config, serde_json::to_vec(self)?)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("floor").arg(config);
        Server::start(command, Some(folder))
    }
}

/// Serves until the process is killed. It uses a node's runtime, and a task for each connection.
pub(crate) fn serve(config: &Path) -> Result<()> {
    tollgate_system::runtime()?.block_on(listen(config))
}

async fn listen(config: &Path) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    match serde_json::from_slice(&std::fs::read(config)?)? {
        Floor::Replay(replay) => replay.serve(&listener).await,
        Floor::Rls => {
            println!("{}", listener.local_addr()?);
            loop {
                tokio::spawn(rls::serve(accept(&listener).await?));
            }
        }
        Floor::Proxy { provider } => {
            println!("{}", listener.local_addr()?);
            loop {
                tokio::spawn(proxy::serve(accept(&listener).await?, connect(provider).await?));
            }
        }
    }
}

impl Replay {
    async fn serve(self, listener: &TcpListener) -> Result<()> {
        if self.nodes > 1 {
            tollgate_system::enable_batch_scheduling();
        }
        let mut links = Vec::new();
        for address in self.running {
            links.push(Link::spawn(connect(address).await?));
        }
        println!("{}", listener.local_addr()?);
        while links.len() + 1 < self.nodes {
            links.push(Link::spawn(accept(listener).await?));
        }

        let buckets = Arc::new(Buckets::new(self.batch));
        for response in self.responses.iter().cycle() {
            tokio::spawn(respond(
                accept(listener).await?,
                self.request_bytes,
                self.limits,
                response.clone(),
                links.clone(),
                Arc::clone(&buckets),
            ));
        }
        Ok(())
    }
}

async fn respond(
    mut client: TcpStream,
    request_bytes: usize,
    limits: usize,
    response: Vec<u8>,
    links: Vec<Arc<Link>>,
    buckets: Arc<Buckets>,
) -> Result<()> {
    // After a read that fills the buffer, tokio would make another system call to find the socket empty.
    let mut received = Vec::with_capacity(2 * request_bytes);
    let mut forwarded = Vec::with_capacity(links.len());
    while client.read_buf(&mut received).await? > 0 {
        while received.len() >= request_bytes {
            received.drain(..request_bytes);

            let leaders =
                remote_leaders(&links, std::iter::repeat_with(|| fastrand::usize(..=links.len())).take(limits));
            forwarded.extend(leaders.map(|leader| leader.round_trip()));
            for response in forwarded.drain(..) {
                response.await?;
            }
            buckets.charge();
            client.write_all(&response).await?;
        }
    }
    Ok(())
}

/// Returns each peer that leads any of a request's buckets, once. A leader's index of `peers.len()` stands for this node.
fn remote_leaders<T>(peers: &[T], leaders: impl Iterator<Item = usize>) -> impl Iterator<Item = &T> {
    let mask = leaders.fold(0_u64, |mask, leader| mask | 1 << leader);
    peers.iter().enumerate().filter(move |(index, _)| mask >> index & 1 == 1).map(|(_, peer)| peer)
}

async fn accept(listener: &TcpListener) -> Result<TcpStream> {
    let (stream, _) = listener.accept().await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn connect(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_goes_once_to_each_peer_that_leads_one_of_its_buckets() {
        for (leaders, expected) in [([2, 2, 2], ""), ([1, 2, 1], "b"), ([1, 0, 0], "ab")] {
            assert_eq!(remote_leaders(&['a', 'b'], leaders.into_iter()).collect::<String>(), expected);
        }
    }
}
