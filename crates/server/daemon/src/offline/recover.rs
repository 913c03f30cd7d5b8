//! `tollgate recover`: makes a working cluster of one node from the data directories that have survived.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use tollgate_llm_proxy::{Ledger, copy_journals};
use tollgate_metadata::state::Successor;
use tollgate_node::{Clock, Entropy};
use tollgate_recovery::{Recovery, RecoveryError};
use tollgate_system::{OsEntropy, SystemClock};
use tollgate_transport::{PeerTrust, ProbeError, probe};

use super::owner::OwnerGuard;
use super::replacing::{self, Target};
use super::{OfflineError, next_steps, recovery_report};
use crate::lost_peers;
use crate::pause_notice::PAUSE_EXPLANATION;
use crate::serve::{CALLS, JOURNALS};

/// A member that does not respond within this time counts as stopped.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Recovers a cluster.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  tollgate recover --data /var/lib/tollgate  # report what this survivor has
  tollgate recover --data /var/lib/tollgate --confirm
  tollgate recover --data /var/lib/tollgate --data /mnt/node-4 --confirm  # take the latest of each shard

Use it only after a majority of the disks is permanently lost, and stop all remaining nodes first.
The result is a new cluster of one node. The old nodes cannot join it; others join on empty directories.")]
pub struct RecoverArgs {
    /// Data directory of a stopped node; repeatable, and the first becomes the new cluster
    #[arg(long, value_name = "DIR", required = true)]
    data: Vec<PathBuf>,
    /// Replace the first directory's content, which moves into a folder there
    #[arg(long)]
    confirm: bool,
    /// Only report what would be kept (default)
    #[arg(long, conflicts_with = "confirm")]
    dry_run: bool,
    /// Recover although another node of the old cluster accepts connections
    #[arg(long, requires = "confirm")]
    force: bool,
}

/// Prints what the survivors have, and recovers the cluster if that is confirmed.
///
/// # Errors
/// Fails if the survivors cannot be read, or the new cluster cannot be written. They can then be recovered again.
pub async fn recover(args: &RecoverArgs, is_json: bool) -> Result<(), OfflineError> {
    let open = |data: &PathBuf| {
        if data.join("format").exists() { replacing::open(data) } else { Err(OfflineError::NoData(data.clone())) }
    };
    let places: Vec<_> = args.data.iter().map(|data| data.canonicalize().ok()).collect();
    if let Some(at) = (0..places.len()).find(|at| places[*at].is_some() && places[..*at].contains(&places[*at])) {
        return Err(OfflineError::Repeated(args.data[at].clone()));
    }
    let _owners: Vec<_> = args.data.iter().map(|data| OwnerGuard::new(data)).collect();
    let mut storages = args.data.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let recovery = Recovery::plan(storages.iter().map(replacing::stores).collect()).await.map_err(|source| {
        use RecoveryError::{AlreadyRecovered, NoCluster, OtherCluster};
        let number =
            if let NoCluster(number) | OtherCluster(number) | AlreadyRecovered(number) = source { number } else { 0 };
        OfflineError::Source { path: args.data[number].clone(), source }
    })?;

    let (data, own, members) = (&args.data[0], recovery.node(), recovery.metadata().nodes().clone());
    let is_needed = !members.keys().eq([&own.node]) || !recovery.report().is_complete() || storages[0].snapshot_lost();
    let (mut json, say) = (recovery_report::json(&recovery, &args.data), |text: &str| print(text, !is_json));
    say(&recovery_report::text(&recovery, &args.data))?;
    (json["is_needed"], json["is_recovered"]) = (is_needed.into(), (is_needed && args.confirm).into());
    if !is_needed {
        say(&format!(
            "\nNothing was changed: node {} is its cluster's only member, and has all its data. Start it.\n",
            own.node
        ))?;
    } else if !args.confirm {
        say(&format!("\nNothing was changed. To make {} a new cluster, add --confirm.\n", data.display()))?;
    } else {
        let others = members.iter().filter(|(node, _)| **node != own.node && !args.force);
        join_all(others.map(|(node, member)| check_stopped(*node, &member.peer)))
            .await
            .into_iter()
            .try_for_each(|checked| checked)?;

        let peer = members.get(&own.node).map(|member| member.peer.clone()).unwrap_or_default();
        let (cluster, at_ms) = (OsEntropy.bits(), SystemClock::detect().wall_ms());
        let successor = Successor { cluster, node: own.node, peer, instance: own.instance, at_ms, backup_ms: None };
        for other in &args.data[1..] {
            Ledger::copy_saved_spend(other.join(CALLS), data.join(CALLS))
                .and_then(|()| copy_journals(&other.join(JOURNALS), &data.join(JOURNALS)))
                .map_err(|error| OfflineError::Source { path: data.clone(), source: error.into() })?;
        }
        let is_paused = recovery.metadata().is_paused();
        let lost =
            members.iter().filter(|(node, _)| **node != own.node).map(|(node, member)| (*node, member.peer.clone()));
        lost_peers::write(data, &lost_peers::read(data).into_iter().chain(lost).collect())
            .map_err(|error| OfflineError::Source { path: data.clone(), source: error.into() })?;
        let target = Target { data, storage: storages.remove(0), keeps_old: true };
        let ((), old) = target.replace((data, successor), async |cluster| recovery.write(cluster).await).await?;
        let old = old.unwrap_or_default().display().to_string();
        say(&format!(
            "\n{}The old content is in {old}. Delete it once the cluster works.\n",
            next_steps(own.node, data)
        ))?;
        if is_paused {
            say(&format!("\nThe cluster is still paused since its restore.\n{PAUSE_EXPLANATION}\n"))?;
        }
        json["replaced"] = old.into();
    }
    print(&format!("{json}\n"), is_json)
}

/// Any response counts, even one that rejects this caller for lack of the cluster key.
async fn check_stopped(node: u64, address: &str) -> Result<(), OfflineError> {
    match probe(address, &PeerTrust::Everybody, PROBE_TIMEOUT).await {
        Ok(_)
        | Err(
            ProbeError::Rejected { .. }
            | ProbeError::OtherProtocol { .. }
            | ProbeError::Reset { .. }
            | ProbeError::Failed { .. },
        ) => Err(OfflineError::StillRunning { node, address: address.to_owned() }),
        Err(ProbeError::CannotConnect { .. } | ProbeError::Timeout { .. } | ProbeError::NotANode { .. }) => Ok(()),
    }
}

fn print(text: &str, is_wanted: bool) -> Result<(), OfflineError> {
    let mut output = io::stdout();
    output
        .write_all(if is_wanted { text.as_bytes() } else { &[] })
        .and_then(|()| output.flush())
        .map_err(OfflineError::Output)
}
