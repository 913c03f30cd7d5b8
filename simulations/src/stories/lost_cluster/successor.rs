//! Creates the successor of a lost cluster, as `tollgate recover` and `tollgate restore` do.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use tokio::runtime::Builder;
use tollgate_auth::secrets::MasterKeys;
use tollgate_metadata::state::Successor;
use tollgate_node::NodeId;
use tollgate_recovery::{BackupReader, NewCluster, Recovery, RecoveryError, Stores};
use tollgate_storage::{GroupId, LogBatch, MemoryRecords, MemoryStorage, Storage};

use crate::disk::Disk;
use crate::machine::address;
use crate::oracles::Violation;
use crate::stories::stage::Stage;

const METADATA: GroupId = GroupId(0);

/// What is left of the lost cluster.
pub(super) enum Source {
    /// The disks of these nodes, without the metadata's entries from `lost_metadata` on.
    Survivors { nodes: Vec<NodeId>, lost_metadata: Option<u64> },
    /// The file of a full backup.
    Backup(Vec<u8>),
}

impl Source {
    pub(super) fn survivors(nodes: &[NodeId]) -> Self {
        Self::Survivors { nodes: nodes.to_vec(), lost_metadata: None }
    }

    /// A survivor whose replica of the metadata stops now, while its other replicas continue.
    pub(super) fn lagging_metadata(stage: &Stage, node: NodeId) -> Self {
        let log = stage.world.machines[&node].disk.durable().log_bounds(METADATA);
        Self::Survivors { nodes: vec![node], lost_metadata: log.map(|log| log.end() + 1) }
    }

    /// Takes a full backup at `node`, during which `victim` loses power.
    pub(super) fn backup(stage: &mut Stage, node: NodeId, victim: NodeId) -> Result<Self, Violation> {
        let (reply, mut response) = oneshot::channel();
        stage.world.machines[&node].spawn(async move |node| {
            let Ok(mut backup) = node.full_backup(Arc::new(master_keys())).await else { return };
            let mut file = Vec::new();
            while let Some(bytes) = backup.next_bytes().await {
                file.extend(bytes);
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            drop(reply.send(file));
        });
        stage.pass(stage.world.seed % 37);
        stage.reboot(victim);

        let mut file = None;
        stage.until("the backup is complete", |_| {
            file = response.try_recv().ok().flatten();
            file.is_some()
        })?;
        stage.until_ready().map(|()| Self::Backup(file.unwrap_or_default()))
    }

    /// Replaces the data of `heir` with the successor's, and starts it. All nodes must be down.
    pub(super) fn install(self, stage: &mut Stage, heir: NodeId) -> Result<(), Violation> {
        let (storage, records) = (MemoryStorage::new(), MemoryRecords::default());
        let backup_ms = matches!(self, Self::Backup(_)).then_some(0);
        let cluster = NewCluster {
            stores: Stores { storage: Arc::new(storage.clone()), records: Arc::new(records.clone()) },
            successor: Successor { cluster: 89, node: heir, peer: address(heir), instance: 1, at_ms: 0, backup_ms },
        };
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let written = runtime.expect("a runtime needs no more than memory").block_on(self.write(stage, &cluster));
        written.map_err(|error| Violation { promise: "a lost cluster can be recovered", how: error.to_string() })?;

        records.crash();
        let machine = stage.world.machines.get_mut(&heir).expect("the machine exists");
        (machine.disk, machine.records) = (Disk::holding(stage.world.seed, storage), records);
        stage.world.start(heir);
        Ok(())
    }

    async fn write(self, stage: &Stage, cluster: &NewCluster) -> Result<(), RecoveryError> {
        let (nodes, lost_metadata) = match self {
            Self::Backup(file) => return BackupReader::open(&*file)?.restore(&master_keys(), cluster).await.map(drop),
            Self::Survivors { nodes, lost_metadata } => (nodes, lost_metadata),
        };
        let mut survivors = Vec::new();
        for machine in nodes.iter().map(|id| &stage.world.machines[id]) {
            let storage = machine.disk.durable().fork();
            if let Some(index) = lost_metadata {
                let mut batch = LogBatch::new();
                batch.truncate_from(METADATA, index);
                storage.write_synced(batch).await.map_err(std::io::Error::other)?;
            }
            survivors.push(Stores { storage: Arc::new(storage), records: Arc::new(machine.records.clone()) });
        }
        Recovery::plan(survivors).await?.write(cluster).await
    }
}

fn master_keys() -> MasterKeys {
    "01".repeat(32).parse().expect("a valid key")
}
