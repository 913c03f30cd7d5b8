//! The steps that follow the first API call of `backup`, `drain` and `cluster prune`.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};
use tollgate_api::{Backup, ClusterAnswer, NodeDuty};

use super::arguments::{ClusterCommand, PruneArguments};
use super::failure::Failure;
use super::subcommands::Command;
use crate::Client;
use crate::call::Call;
use crate::reply::Reply;

/// Interval at which `cluster prune` checks whether the nodes have left.
const POLL: Duration = Duration::from_millis(250);

/// Completes a command after its first `reply`. Returns the reply to display.
pub(super) async fn follow_up(command: &Command, client: &Client, reply: Reply) -> Result<Reply, Failure> {
    match command {
        _ if !reply.status.is_success() => {}
        Command::Drain { linger_ms } => sleep(Duration::from_millis(*linger_ms)).await,
        Command::Backup { file: Some(file) } if file != "-" => {
            // A proxy's login page must not replace the last good backup.
            reply.answer::<Backup>()?;
            let unwritable = |source| Failure::Unwritable { file: file.display().to_string(), source };
            write_atomically(file, &reply.body).map_err(unwritable)?;
        }
        Command::Cluster(arguments) => {
            if let ClusterCommand::Prune(arguments) = arguments.command() {
                return prune(arguments, client, reply).await;
            }
        }
        _ => {}
    }
    Ok(reply)
}

/// Writes a file that only its owner can read. After a crash it has the old content or the new.
fn write_atomically(file: &Path, content: &[u8]) -> io::Result<()> {
    // A rename would replace a device or a link, such as /dev/stdout, instead of writing to it.
    if file.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("not a regular file; omit the path to write to standard output"));
    }

    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut draft = NamedTempFile::new_in(folder)?;
    draft.write_all(content)?;
    draft.as_file().sync_all()?;
    draft.persist(file)?;
    File::open(folder)?.sync_all()
}

/// Returns the node IDs above `keep`.
pub(super) fn surplus(cluster: &ClusterAnswer, keep: u64) -> Vec<u64> {
    cluster.nodes.iter().map(|node| node.id).filter(|id| *id > keep).collect()
}

/// Removes the surplus nodes of the cluster in `reply`, and returns the cluster without them.
async fn prune(arguments: &PruneArguments, client: &Client, reply: Reply) -> Result<Reply, Failure> {
    let PruneArguments { keep, dry_run, timeout_ms } = *arguments;
    let cluster: ClusterAnswer = reply.answer()?;
    if cluster.nodes.iter().all(|node| node.id > keep) {
        return Err(Failure::NothingKept { keep });
    }
    if dry_run {
        return Ok(reply);
    }

    // Mark all nodes before waiting, so that no shard moves to a node that is about to leave.
    for node in cluster.nodes.iter().filter(|node| node.id > keep && node.duty != NodeDuty::Leaving) {
        client.remove_node(node.id).await?;
    }

    // Stopping a node while it is still listed would lose a replica.
    let deadline = Instant::now() + Duration::from_millis(timeout_ms);
    loop {
        let reply = client.send(&Call::cluster()).await?;
        let nodes = surplus(&reply.answer()?, keep);
        if nodes.is_empty() {
            return Ok(reply);
        }
        if Instant::now() >= deadline {
            return Err(Failure::StillLeaving { nodes });
        }
        sleep(POLL).await;
    }
}
