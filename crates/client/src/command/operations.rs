//! The steps that follow the first API call of `backup`, `drain`, `cluster prune` and `cluster wait`.

use std::time::Duration;

use reqwest::StatusCode;
use tokio::time::{Instant, sleep};
use tollgate_api::{Backup, ClusterAnswer, NodeAnswer, NodeDuty};

use super::arguments::{ClusterCommand, PruneArguments};
use super::backup_files;
use super::failure::Failure;
use super::subcommands::Command;
use crate::Client;
use crate::call::Call;
use crate::reply::Reply;

/// Interval at which `cluster prune` and `cluster wait` check the cluster.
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
            backup_files::check_definitions_replace(file).map_err(unwritable)?;
            tollgate_atomic_file::write_private(file, &reply.body).map_err(unwritable)?;
        }
        Command::Cluster(arguments) if let ClusterCommand::Prune(arguments) = arguments.command() => {
            return prune(arguments, client, reply).await;
        }
        _ => {}
    }
    Ok(reply)
}

/// Polls the cluster until it is redundant or the time is up, and returns the last reply.
pub(super) async fn await_redundancy(client: &Client, timeout_ms: u64) -> Result<Reply, Failure> {
    poll(client, &Call::cluster(), timeout_ms, |cluster| weakness(cluster).is_none()).await
}

/// Like [`await_redundancy`], until the cluster version has risen and no shard moves. Until the rise, the node responds
/// with an error that names the obstacle.
pub(super) async fn await_upgrade(client: &Client, timeout_ms: u64) -> Result<Reply, Failure> {
    poll(client, &Call::finalize_upgrade(), timeout_ms, |cluster| cluster.finalized && has_settled(cluster)).await
}

/// Repeats a call, also after an error: the node may still be starting.
async fn poll(
    client: &Client,
    call: &Call,
    timeout_ms: u64,
    is_done: fn(&ClusterAnswer) -> bool,
) -> Result<Reply, Failure> {
    let deadline = Instant::now() + Duration::from_millis(timeout_ms);
    loop {
        let reply = client.send(call).await;
        let is_final = reply
            .as_ref()
            .is_ok_and(|reply| reply.status.is_client_error() || reply.answer().is_ok_and(|cluster| is_done(&cluster)));
        if is_final || Instant::now() >= deadline {
            return Ok(reply?);
        }
        sleep(POLL).await;
    }
}

/// Returns whether every shard and replica is in its place.
pub(super) fn has_settled(cluster: &ClusterAnswer) -> bool {
    cluster.ready && cluster.survives.as_ref().is_some_and(|survives| survives.is_balanced)
}

/// Returns why the failure of one node could stop a group, or why that may soon be so.
pub(super) fn weakness(cluster: &ClusterAnswer) -> Option<String> {
    let Some(survives) = &cluster.survives else { return Some("the node does not report all groups".to_owned()) };
    let is_settled =
        cluster.nodes.iter().all(|node| node.alive && node.duty != NodeDuty::Leaving) && survives.is_balanced;
    match (cluster.ready, is_settled && survives.nodes > 0) {
        (false, _) => Some([&["the node is not ready".to_owned()], &survives.risks[..]].concat().join("; ")),
        (true, true) => None,
        (true, false) if !survives.risks.is_empty() => Some(survives.risks.join("; ")),
        (true, false) if is_settled => Some("that takes three nodes".to_owned()),
        (true, false) => Some("a node is leaving".to_owned()),
    }
}

/// Returns the node IDs above `keep`.
pub(super) fn surplus(cluster: &ClusterAnswer, keep: u64) -> Vec<u64> {
    cluster.nodes.iter().map(|node| node.id).filter(|id| *id > keep).collect()
}

/// Removes the surplus nodes of the cluster in `reply`, and returns the cluster without them.
async fn prune(arguments: &PruneArguments, client: &Client, reply: Reply) -> Result<Reply, Failure> {
    let PruneArguments { keep, dry_run, force, timeout_ms } = *arguments;
    let cluster: ClusterAnswer = reply.answer()?;
    if cluster.nodes.iter().all(|node| node.id > keep) {
        return Err(Failure::NothingKept { keep });
    }
    if dry_run {
        return Ok(reply);
    }

    // The cluster judges each removal by itself, and would reject only the one that is too many.
    let staying = cluster.nodes.iter().filter(|node| node.duty != NodeDuty::Leaving);
    let (mut removed, kept): (Vec<_>, Vec<_>) = staying.partition(|node| node.id > keep);
    let count_up = |nodes: &[&NodeAnswer]| nodes.iter().filter(|node| node.alive).count();
    let (up, up_before) = (count_up(&kept), count_up(&kept) + count_up(&removed));
    if !force && up < up_before && (up < 3 || 2 * up <= kept.len()) {
        return Err(Failure::Unconfirmed { keep, up });
    }

    // Mark all nodes before waiting, so that no shard moves to a node that is about to leave.
    removed.sort_by_key(|node| node.alive);
    remove_all(client, removed.iter().map(|node| node.id).collect(), force).await?;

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

/// Starts the removal of each node. The cluster may accept one only after that of a node with a disk fault, so a rejected
/// removal is retried after the next accepted one.
async fn remove_all(client: &Client, mut nodes: Vec<u64>, force: bool) -> Result<(), Failure> {
    let mut next = 0;
    while let Some(&node) = nodes.get(next) {
        let reply = client.send(&if force { Call::force_remove_node(node) } else { Call::remove_node(node) }).await?;
        if reply.status == StatusCode::CONFLICT && next + 1 < nodes.len() {
            next += 1;
        } else {
            reply.succeeded()?;
            nodes.remove(std::mem::take(&mut next));
        }
    }
    Ok(())
}
