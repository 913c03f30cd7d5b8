//! Produces a full backup as a stream of bytes. One page is in memory at a time.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use tollgate_auth::secrets::{MasterKeys, SealedSecret};
use tollgate_backup::{Encoder, FORMAT, Manifest, Place, Section};
use tollgate_metadata::GroupNumber;
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::state::Change;
use tollgate_peers::messaging::wire::{ExportRequest, ExportedPage, Request};
use tollgate_raft::StateCopy;

use super::attempts::BackupAttempt;
use super::exports::MAX_BACKUPS;
use crate::Node;

/// How long a section may be without a leader that serves it, and the pause between attempts.
const LEADER_WAIT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The timeout of a page. The first one may wait for a snapshot, and for the encoding of a large shard.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a section may start again after some of its pages were written.
const MAX_RESTARTS: u32 = 5;

/// A larger outline of the configuration is omitted, so that the manifest fits in a frame. 10,000 limits take about 2 MiB.
const MAX_OUTLINE_BYTES: usize = 16 << 20;

/// Why a full backup cannot start, or was not completed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum BackupError {
    /// The node takes the maximum number of backups.
    #[error("this node is already taking {MAX_BACKUPS} full backups")]
    Busy,
    /// A state could not be read.
    #[error("no leader with a quorum has served {0}; check `tollgate health`")]
    Unavailable(Section),
}

/// A full backup in progress.
pub struct FullBackup {
    node: Arc<Node>,
    keys: Arc<MasterKeys>,
    manifest: Manifest,
    /// The start of the file, until it is returned.
    start: Option<Vec<u8>>,
    /// `None` after the end.
    encoder: Option<Encoder>,
    /// The numbers of the next page in the file, and of its section.
    next: (u64, u32),
    /// The source of the section's next page; `None` before its first.
    source: Option<Source>,
    restarts: u32,
    error: Option<BackupError>,
    _permit: OwnedSemaphorePermit,
}

enum Source {
    /// The request for the next page of a leader's copy.
    Leader(ExportRequest),
    Metadata(StateCopy),
}

impl Node {
    /// Starts a backup of everything that the cluster has acknowledged so far, encrypted with the first of the `keys`.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub async fn full_backup(self: &Arc<Self>, keys: Arc<MasterKeys>) -> Result<FullBackup, BackupError> {
        let permit = Arc::clone(self.backup_permits()).try_acquire_owned().map_err(|_| BackupError::Busy)?;
        if !self.has_lease() {
            return Err(BackupError::Unavailable(Section::Metadata));
        }

        let manifest = Manifest {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            id: format!("{:032x}", self.environment().entropy.bits()),
            cluster: format!("{:032x}", self.cluster()),
            founding: Some(format!("{:032x}", self.founding_id())),
            predecessor: self.history().predecessor.map(|cluster| format!("{cluster:032x}")),
            earlier_ms: self.recorded_backups(),
            first_change_ms: self.first_change_ms(),
            taken_ms: self.agreed_wall_ms().unwrap_or_else(|| self.wall_ms()),
            shards: self.identity().shards,
            job_groups: self.jobs().groups(),
        };
        let outline = Some(self.config_outline.borrow().clone());
        let outline = outline.filter(|outline| (1..=MAX_OUTLINE_BYTES).contains(&outline.len())).map(|outline| {
            SealedSecret::new(&keys, &manifest.outline_name(), &outline, || self.environment().entropy.bits())
        });
        let outline = outline.map(|sealed| sealed.to_bytes());
        let (encoder, start) = Encoder::start_with_outline(&manifest, outline.as_deref());
        let (node, start, encoder) = (Arc::clone(self), Some(start), Some(encoder));
        Ok(FullBackup {
            node,
            keys,
            manifest,
            start,
            encoder,
            next: (0, 0),
            source: None,
            restarts: 0,
            error: None,
            _permit: permit,
        })
    }

    /// Records that a full backup which began at this Unix millisecond is stored.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn note_backup(&self, taken_ms: i64) -> Result<(), ChangeError> {
        self.changes.change(Change::NoteBackup(taken_ms)).await.map(drop)
    }

    async fn export(&self, request: ExportRequest) -> Option<ExportedPage> {
        let leader = self.routes().leader(request.source)?;
        if leader == self.number() {
            return tokio::time::timeout(PAGE_TIMEOUT, Arc::clone(self.exports()).page(request)).await.ok()?;
        }
        let is_deposed = async {
            let mut changes = self.routes().changes();
            drop(changes.wait_for(|_| self.routes().leader(request.source) != Some(leader)).await);
        };
        let call = Request::Export(request);
        tokio::select! {
            biased;
            page = self.peers().call(leader, &call, PAGE_TIMEOUT) => page.ok()?,
            () = is_deposed => None,
        }
    }
}

impl FullBackup {
    /// Returns the next bytes of the file, or `None` after its end. A failure ends the file with its reason.
    pub async fn next_bytes(&mut self) -> Option<Vec<u8>> {
        if self.start.is_some() || self.encoder.is_none() {
            return self.start.take();
        }
        let (number, section) = self.next;
        if section == self.manifest.sections() {
            return self.encoder.take().map(Encoder::end);
        }

        let (is_first, ExportedPage { bytes, is_last }) = match self.read_page(self.manifest.section(section)).await {
            Ok(page) => page,
            Err(error) => {
                self.error = Some(error);
                return self.encoder.take().map(|encoder| encoder.fail(&error.to_string()));
            }
        };
        self.next = (number + 1, section + u32::from(is_last));
        if is_last {
            (self.source, self.restarts) = (None, 0);
        }

        let (place, entropy) = (Place { number, section, is_first, is_last }, &self.node.environment().entropy);
        let sealed = SealedSecret::new(&self.keys, &self.manifest.page_name(place), &bytes, || entropy.bits());

        // A local leader responds without suspending the task.
        tokio::task::yield_now().await;
        self.encoder.as_mut().map(|encoder| encoder.page(place, &sealed.to_bytes()))
    }

    /// Returns whether the page starts the section, and the page. After a failure, the section starts again.
    async fn read_page(&mut self, section: Section) -> Result<(bool, ExportedPage), BackupError> {
        if self.source.is_some() {
            if let Some(page) = self.continue_copy().await {
                return Ok((false, page));
            }
            self.restarts += 1;
        }

        let deadline = Instant::now() + LEADER_WAIT;
        while self.restarts <= MAX_RESTARTS && Instant::now() < deadline {
            self.source = self.begin_copy(section);
            if let Some(page) = self.continue_copy().await {
                return Ok((true, page));
            }
            sleep(RETRY_DELAY).await;
        }
        Err(BackupError::Unavailable(section))
    }

    fn begin_copy(&self, section: Section) -> Option<Source> {
        let leader = |source: GroupNumber| {
            Source::Leader(ExportRequest { copy: self.node.environment().entropy.bits(), source, page: 0 })
        };
        match section {
            Section::Jobs(group) => Some(leader(self.manifest.shards + group)),
            Section::Shard(shard) => Some(leader(shard)),
            // A change of limits, tokens or providers is acknowledged only after all lease holders have applied it.
            Section::Metadata => {
                let encode = || tollgate_migration::write_metadata(&self.node.metadata().state().encode(&mut |_| ()));
                self.node.has_lease().then(|| Source::Metadata(StateCopy::of_machine(encode())))
            }
        }
    }

    async fn continue_copy(&mut self) -> Option<ExportedPage> {
        match self.source.as_mut()? {
            Source::Leader(next) => {
                let request = *next;
                next.page += 1;
                self.node.export(request).await
            }
            Source::Metadata(copy) => {
                copy.next_page().ok().map(|(bytes, is_last)| ExportedPage { bytes: bytes.into(), is_last })
            }
        }
    }
}

impl Drop for FullBackup {
    fn drop(&mut self) {
        // The client's report settles the attempt.
        let attempt = BackupAttempt { at_ms: self.manifest.taken_ms, error: self.error.map(|error| error.to_string()) };
        *self.node.backup_attempt().lock() = Some(attempt);
    }
}
