//! Periodic check-ins between all nodes, outside Raft.
//!
//! Check-ins detect a data directory restored from an old copy. They also establish whether all nodes support the
//! encoding extensions, the majority's wall clock time, and which nodes are full.
//!
//! # Invariants
//!
//! - A restarted node exchanges no Raft messages with a peer until the two have checked in.
//! - A node that learns that its data is an old copy exchanges no further Raft messages.
//! - A node reports only a generation that it has persisted, so a crash cannot make its data look like a copy.

mod disk_probe;
mod generations;
mod revisions;
mod wall_clocks;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::join;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tollgate_limiter::{Planted, ShardId};
use tollgate_raft::NodeId;
use tollgate_raft::codec::{decode, encode};
use tollgate_shard::Agreement;
use tollgate_storage::{GroupId, LogBatch, MetadataKey, Storage, StorageError};

use crate::environment::{Clock, Environment};
use crate::groups::MetaGroup;
use crate::messaging::client::{PeerError, Peers};
use crate::messaging::wire::{CheckIn, Feature, Fill, Generation, REVISION, Request};
pub use disk_probe::DISK_STALL;
use generations::Generations;
use revisions::{Record, Revisions, StoredRecord};
use wall_clocks::WallClocks;

/// The delay between rounds starts short, so that peers soon notice a start, and doubles up to `ROUND_DELAY`. A peer can
/// detect a copy after four rounds with the original.
const FIRST_ROUND_DELAY: Duration = Duration::from_millis(20);
const ROUND_DELAY: Duration = Duration::from_millis(500);

/// Timeout of a check-in, and how long its response stays valid.
const CHECK_IN_LIFETIME: Duration = Duration::from_secs(2);

/// Retry delay for a release without check-in support, which logs every attempt.
const OLDER_RELEASE_DELAY: Duration = Duration::from_secs(30);

/// The node's data is older than a peer remembers.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "the data directory is an old copy: node {0} has seen newer data from this node, so votes and grants are missing; remove this node from the cluster and rejoin with an empty directory; if most nodes are copies, create a new cluster and run `tollgate restore`"
)]
pub struct OutdatedData(pub NodeId);

/// The state that a node has collected from check-ins.
pub struct Census {
    me: NodeId,
    instance: u128,
    clock: Arc<dyn Clock>,
    storage: Arc<dyn Storage>,
    known: Mutex<CensusState>,
    saving: tokio::sync::Mutex<()>,
    agreement: ArcSwap<Agreement>,
    may_reserve: AtomicBool,
    has_older_peer: AtomicBool,
    common_revision: AtomicU32,
    outdated_by: watch::Sender<Option<NodeId>>,
}

#[derive(Default)]
struct CensusState {
    /// The persisted generations, and those that the next save will write.
    durable: Generations,
    next: Generations,
    /// The data directory had no cluster before this start, so no peer can know a later generation.
    is_new: bool,
    /// Peers that have checked in, and those that Raft has waited for since the last round.
    checked: BTreeSet<NodeId>,
    awaited: BTreeSet<NodeId>,
    /// Each peer's last response and when it was requested. An older release yields `None`.
    responses: BTreeMap<NodeId, (Instant, Option<Report>)>,
    revisions: Revisions,
    durable_revisions: Record,
    wall_clocks: WallClocks,
    owed_shards: Vec<ShardId>,
    /// When the disk was asked for a save that has not completed. While it is set, a save writes even without a change.
    saving_since: Option<Instant>,
    /// When a probe of the disk last asked for a save.
    probed_at: Option<Instant>,
    fill: Fill,
}

#[derive(Clone, Copy)]
struct Report {
    wall_lead_ns: i64,
    fill: Fill,
}

impl Census {
    /// Loads the census of node `me`, whose data directory is `instance`. Set `is_new` if it has no cluster yet.
    ///
    /// # Errors
    /// Fails on a disk error or corrupt data.
    pub async fn open(me: NodeId, instance: u128, is_new: bool, environment: &Environment) -> io::Result<Arc<Self>> {
        let Environment { clock, storage, .. } = environment.clone();
        let stored = storage.metadata(GroupId(0), MetadataKey::Generations);
        let durable: Generations = stored.map(|bytes| decode(&bytes)).transpose()?.unwrap_or_default();
        let stored = storage.metadata(GroupId(0), MetadataKey::Revisions);
        let stored: StoredRecord = stored.map(|bytes| decode(&bytes)).transpose()?.unwrap_or_default();
        let durable_revisions = stored.validate(&durable);
        let revisions = Revisions::new(me, durable_revisions.clone());

        // The previous process may have crashed between its write and its sync.
        storage.sync().await.map_err(io::Error::other)?;
        let outdated_by = watch::Sender::new(durable.outdated_by);
        let known = CensusState {
            is_new,
            next: durable.clone(),
            durable,
            revisions,
            durable_revisions,
            ..CensusState::default()
        };
        Ok(Arc::new(Self {
            me,
            instance,
            clock,
            storage,
            known: Mutex::new(known),
            saving: tokio::sync::Mutex::default(),
            agreement: ArcSwap::default(),
            may_reserve: AtomicBool::new(true),
            has_older_peer: AtomicBool::new(false),
            common_revision: AtomicU32::new(0),
            outdated_by,
        }))
    }

    /// Returns whether this node may exchange Raft messages with `peer`.
    pub fn may_replicate_with(&self, peer: NodeId) -> bool {
        let mut known = self.known.lock();
        let is_checked = known.is_new || known.checked.contains(&peer) || Planted::VotesBeforeCheckIn.is_made();
        if !is_checked {
            known.awaited.insert(peer);
        }
        is_checked && known.next.outdated_by.is_none()
    }

    /// Waits until the data is known to be an old copy.
    pub async fn outdated(&self) -> OutdatedData {
        let mut outdated_by = self.outdated_by.subscribe();
        let peer = outdated_by.wait_for(Option::is_some).await.ok().and_then(|peer| *peer);
        OutdatedData(peer.expect("the sender lives as long as the census"))
    }

    /// Returns the encoding support and wall clock time that the nodes agreed on in the last round.
    pub fn agreement(&self) -> Agreement {
        **self.agreement.load()
    }

    /// Returns whether a member is known to lack support for the latest messages, as during a rolling upgrade.
    pub fn has_older_peer(&self) -> bool {
        self.has_older_peer.load(Ordering::Relaxed)
    }

    /// Returns whether all members are known to support `feature`, including those that are down.
    pub fn all_support(&self, feature: Feature) -> bool {
        feature.is_in(self.common_revision.load(Ordering::Relaxed))
    }

    /// Returns whether all `nodes` have recently reported support for `max_loss`. A node that is down may restart with
    /// an older release.
    pub fn all_report_max_loss(&self, mut nodes: impl Iterator<Item = NodeId>) -> bool {
        let (reports, known) = (self.reports(), self.known.lock());
        let is_recent = |revision| Feature::Allowances.is_in(revision);
        nodes.all(|node| {
            node == self.me || reports.contains_key(&node) && known.revisions.reported(node).is_some_and(is_recent)
        })
    }

    /// Returns whether `feature` may be used, or `None` while a report is still expected.
    pub fn presumed_support(&self, feature: Feature) -> Option<bool> {
        if self.all_support(feature) { Some(true) } else { self.known.lock().revisions.presumed_support(feature) }
    }

    /// Makes [`Census::presumed_support`] rely on stored revisions until the members change.
    pub fn stop_expecting_reports(&self) {
        self.known.lock().revisions.is_overdue = true;
    }

    /// Returns whether `peer` is known to lack `feature`.
    pub fn lacks(&self, peer: NodeId, feature: Feature) -> bool {
        self.known.lock().revisions.lacks(peer, feature)
    }

    /// Returns whether a member is known to lack `feature`.
    pub fn any_lacks(&self, feature: Feature) -> bool {
        self.known.lock().revisions.any_lacks(feature)
    }

    /// Returns the [`REVISION`] that each peer last reported to this node.
    pub fn revisions(&self) -> BTreeMap<NodeId, u32> {
        self.known.lock().revisions.record()
    }

    /// The peers that this node has checked in with.
    pub fn checked_peers(&self) -> Vec<NodeId> {
        self.known.lock().checked.iter().copied().collect()
    }

    /// Returns the shards to which this node has yet to charge its local fallback usage.
    pub fn owed_shards(&self) -> Vec<ShardId> {
        self.known.lock().owed_shards.clone()
    }

    /// Sets the result of [`Census::owed_shards`].
    pub fn set_owed_shards(&self, shards: Vec<ShardId>) {
        self.known.lock().owed_shards = shards;
    }

    /// Records the [`REVISION`] of a peer.
    pub fn note_revision(&self, peer: NodeId, revision: u32) {
        let mut known = self.known.lock();
        known.revisions.note_report(peer, revision);
        self.publish(&known, self.agreement());
    }

    /// Returns the state of this node's memory budget.
    pub fn fill(&self) -> Fill {
        self.known.lock().fill
    }

    /// Sets [`Census::fill`].
    pub fn set_fill(&self, fill: Fill) {
        self.known.lock().fill = fill;
    }

    /// Returns whether every node could store more settlements in the last round. Any node may lead a reservation's
    /// shard.
    pub fn may_reserve(&self) -> bool {
        self.may_reserve.load(Ordering::Relaxed)
    }

    /// Returns whether each recently seen node is full.
    pub fn full_nodes(&self) -> BTreeMap<NodeId, bool> {
        self.reports().into_iter().map(|(node, report)| (node, report.fill.is_full)).collect()
    }

    /// Records a peer's check-in and returns the response.
    pub fn respond(&self, peer: NodeId, check_in: &CheckIn) -> CheckIn {
        self.record_check_in(peer, check_in);
        self.check_in_for(peer)
    }

    /// Periodically checks in with all nodes and persists the results. Runs until dropped.
    pub async fn run(self: Arc<Self>, peers: Arc<Peers>, meta: Arc<MetaGroup>) {
        let delays = || std::iter::successors(Some(FIRST_ROUND_DELAY), |delay| Some(ROUND_DELAY.min(*delay * 2)));
        let rounds = async {
            for delay in delays() {
                // A removed node stays in the metadata group for a while.
                let mut nodes = meta.members();
                meta.state().read(|state| nodes.extend(state.nodes().keys()));
                self.agree(&nodes);
                peers.timeouts().update(&nodes);
                nodes.append(&mut self.known.lock().awaited);
                for peer in nodes.into_iter().filter(|node| self.is_due(*node)) {
                    tokio::spawn(Arc::clone(&self).check_in(peer, Arc::clone(&peers)));
                }
                let witnesses = self.known.lock().revisions.witnesses();
                for witness in witnesses {
                    tokio::spawn(Arc::clone(&self).fetch_revisions(witness, Arc::clone(&peers)));
                }
                sleep(delay).await;
            }
        };

        // Save in a separate loop, so that check-ins continue while the disk is full.
        let saves = async {
            for delay in delays().take_while(|delay| *delay < ROUND_DELAY || !Planted::GenerationCountsStarts.is_made())
            {
                sleep(delay).await;
                if let Err(error) = self.save().await {
                    tracing::debug!(%error, "failed to save data generations");
                }
            }
        };
        join(rounds, saves).await;
    }

    /// Tries to persist that the data is outdated, so that later starts fail immediately.
    pub async fn mark_outdated(&self, outdated: OutdatedData) -> OutdatedData {
        if !matches!(timeout(CHECK_IN_LIFETIME, self.save()).await, Ok(Ok(()))) {
            tracing::warn!(%outdated, "failed to mark data directory as outdated");
        }
        outdated
    }

    fn is_due(&self, node: NodeId) -> bool {
        let is_older_release =
            matches!(self.known.lock().responses.get(&node), Some((at, None)) if at.elapsed() < OLDER_RELEASE_DELAY);
        node != self.me && !is_older_release
    }

    async fn check_in(self: Arc<Self>, peer: NodeId, peers: Arc<Peers>) {
        let sent_at = Instant::now();
        let report = match self.exchange(peer, &peers).await {
            Ok(response) => {
                peers.timeouts().record(peer, sent_at.elapsed());
                self.record_check_in(peer, &response);
                Some(Report {
                    wall_lead_ns: response.wall_ns.saturating_sub(self.clock.mono_ns()),
                    fill: response.fill,
                })
            }
            Err(PeerError::Undecodable(_)) => None,
            Err(PeerError::Call(_)) => return,
        };
        {
            let mut known = self.known.lock();
            known.checked.insert(peer);
            known.responses.insert(peer, (sent_at, report));
        }
        peers.measure(peer).await;
    }

    async fn fetch_revisions(self: Arc<Self>, witness: NodeId, peers: Arc<Peers>) {
        if let Ok(record) = peers.call(witness, &Request::Revisions, CHECK_IN_LIFETIME).await {
            let mut known = self.known.lock();
            known.revisions.note_record(witness, record);
            self.publish(&known, self.agreement());
        }
    }

    /// Sends a check-in in the newest format that the peer supports.
    async fn exchange(&self, peer: NodeId, peers: &Peers) -> Result<CheckIn, PeerError> {
        if self.known.lock().revisions.reported(peer) != Some(0) {
            match peers.call(peer, &Request::CheckInAt(self.check_in_for(peer), REVISION), CHECK_IN_LIFETIME).await {
                Ok((response, revision)) => {
                    self.note_revision(peer, revision);
                    return Ok(response);
                }
                Err(PeerError::Undecodable(_)) => self.note_revision(peer, 0),
                Err(error) => return Err(error),
            }
        }
        peers.call(peer, &Request::CheckIn(self.check_in_for(peer)), CHECK_IN_LIFETIME).await
    }

    fn check_in_for(&self, peer: NodeId) -> CheckIn {
        let known = self.known.lock();
        let mine = Generation { instance: self.instance, number: known.durable.own(peer) };
        CheckIn { mine, yours: known.next.received(peer), wall_ns: self.clock.read().wall_ns, fill: known.fill }
    }

    fn record_check_in(&self, peer: NodeId, check_in: &CheckIn) {
        let mut known = self.known.lock();
        known.next.note(peer, check_in.mine);
        if let Some(remembered) = check_in.yours {
            let durable = Generation { instance: self.instance, number: known.durable.own(peer) };
            known.next.compare(peer, durable, remembered);
        }
        if known.next.outdated_by.is_some() {
            self.outdated_by.send_replace(known.next.outdated_by);
        }
        known.checked.insert(peer);

        // A peer that checks in has been upgraded, so discard any record of its older release.
        known.responses.retain(|node, (_, report)| *node != peer || report.is_some());
    }

    /// Returns the unexpired reports, including this node's.
    fn reports(&self) -> BTreeMap<NodeId, Report> {
        let (known, clocks) = (self.known.lock(), self.clock.read());
        let own = Report { wall_lead_ns: clocks.wall_ns.saturating_sub(clocks.mono_ns), fill: known.fill };
        let fresh = known.responses.iter().filter(|(_, (at, _))| at.elapsed() < CHECK_IN_LIFETIME);
        fresh.filter_map(|(node, (_, report))| Some((*node, (*report)?))).chain([(self.me, own)]).collect()
    }

    fn agree(&self, nodes: &BTreeSet<NodeId>) {
        let reports = self.reports();
        self.may_reserve.store(!reports.values().any(|report| report.fill.is_full_of_settlements), Ordering::Relaxed);
        let leads_ns: Vec<_> = nodes.iter().filter_map(|node| Some(reports.get(node)?.wall_lead_ns)).collect();

        let mut known = self.known.lock();
        known.revisions.set_members(nodes);

        // Every release with a revision reads extension 1. Release `29a42c8` has none, and shows it only by responding.
        let have_all_responded = nodes.contains(&self.me) && leads_ns.len() == nodes.len();
        let has_extensions = have_all_responded || Feature::Renewals.is_in(known.revisions.common());
        let wall_lead_ns = known.wall_clocks.agree(leads_ns, nodes.len(), self.clock.mono_ns());
        self.publish(&known, Agreement { has_extensions, wall_lead_ns, ..Agreement::default() });
    }

    /// Updates the lock-free copies of the revisions. The lock on `known` serializes the updates.
    fn publish(&self, known: &CensusState, agreement: Agreement) {
        self.common_revision.store(known.revisions.common(), Ordering::Relaxed);
        self.has_older_peer.store(known.revisions.any_lacks(Feature::Renewals), Ordering::Relaxed);
        self.agreement.store(Arc::new(Agreement {
            has_allowances: self.all_support(Feature::Allowances),
            has_llm_extensions: self.all_support(Feature::LlmExtensions),
            ..agreement
        }));
    }

    async fn save(&self) -> Result<(), StorageError> {
        // Serialize saves, so that an older state cannot overwrite a newer one.
        let _guard = self.saving.lock().await;
        self.storage.wait_for_capacity().await?;
        let next = {
            let mut known = self.known.lock();
            let record = known.revisions.record();
            if known.next == known.durable && record == known.durable_revisions && known.saving_since.is_none() {
                return Ok(());
            }
            known.saving_since.get_or_insert_with(Instant::now);
            StoredRecord { generations: known.next.clone(), record }
        };

        let mut batch = LogBatch::new();
        batch.put_metadata(GroupId(0), MetadataKey::Generations, encode(&next.generations));
        batch.put_metadata(GroupId(0), MetadataKey::Revisions, encode(&next));
        let (written, synced) = (self.storage.write(batch), self.storage.sync());
        written.await?;
        synced.await?;
        let mut known = self.known.lock();
        (known.durable, known.durable_revisions) = (next.generations, next.record);
        known.saving_since = None;
        Ok(())
    }
}
