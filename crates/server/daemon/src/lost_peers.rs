//! Calls the members that a recovered cluster has lost, until they have joined it again.
//!
//! Their settings need not name the survivor. On an empty data directory, only its call keeps them from creating a second
//! cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use futures::future::join_all;
use tokio::time::sleep;
use tollgate_node::Node;
use tollgate_transport::{NodeId, TcpOptions, TcpTransport};

/// Has a line `ID=ADDRESS` for each lost member.
const FILE: &str = "lost-peers";

/// Returns the peer addresses of the lost members that have not joined again.
pub(crate) fn read(data: &Path) -> BTreeMap<u64, String> {
    let parse = |line: &str| {
        let (node, address) = line.split_once('=')?;
        Some((node.parse().ok()?, address.to_owned()))
    };
    fs::read_to_string(data.join(FILE)).unwrap_or_default().lines().filter_map(parse).collect()
}

/// Replaces the list of lost members.
pub(crate) fn write(data: &Path, lost: &BTreeMap<u64, String>) -> io::Result<()> {
    let file = data.join(FILE);
    if lost.is_empty() {
        return if file.exists() { fs::remove_file(file) } else { Ok(()) };
    }
    fs::write(&file, lost.iter().map(|(node, address)| format!("{node}={address}\n")).collect::<String>())?;
    fs::File::open(file)?.sync_all()
}

/// Calls each lost member until its ID or address is a member's, or an operator deletes it from the file.
pub(crate) async fn call(data: PathBuf, transport: Arc<TcpTransport>, node: Arc<Node>) {
    loop {
        let mut lost = read(&data);
        if lost.is_empty() {
            return;
        }
        let (before, members) = (lost.len(), node.cluster_status().nodes);
        lost.retain(|id, address| !members.iter().any(|member| member.id == *id || member.peer == *address));
        if lost.len() < before
            && let Err(error) = write(&data, &lost)
        {
            tracing::debug!(%error, "failed to update the list of lost members");
        }

        let calls = lost.iter().map(|(id, address)| transport.call(NodeId(*id), address));
        tokio::join!(join_all(calls), sleep(TcpOptions::default().reconnect_last));
    }
}
