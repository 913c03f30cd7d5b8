//! Reads a full backup, to verify or to restore it.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

use tollgate_auth::secrets::{MasterKeys, SealedSecret};
use tollgate_backup::{Decoder, Manifest, Place, Section};
use tollgate_limiter::ShardId;
use tollgate_metadata::state::ClusterState;
use tollgate_node::IgnoredLimits;
use tollgate_peers::groups::{MetaState, ShardState};
use tollgate_raft::StateCopy;
use tollgate_storage::{IncomingRecords, RecordStorage};

use crate::{NewCluster, RecoveryError};

const READ_BYTES: usize = 256 << 10;

/// A full backup whose manifest has been read. Its methods block while they read.
pub struct BackupReader<R> {
    file: R,
    decoder: Decoder,
    manifest: Manifest,
    /// The first page, which follows the manifest.
    first: Option<(Place, Vec<u8>)>,
    /// The pages so far of the metadata or a shard.
    machine: Vec<u8>,
}

/// What a backup holds.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Contents {
    /// The number of limits.
    pub limits: usize,
    /// The number of API tokens and keys.
    pub tokens: usize,
    /// The number of LLM providers.
    pub providers: usize,
    /// The number of buckets that hold usage, including plain counters.
    pub buckets: usize,
}

/// A decrypted part of a backup.
enum Part {
    /// A page of a job group's records, and whether it is the last.
    Records(u32, IncomingRecords, bool),
    Shard(ShardId, Box<ShardState>),
    Metadata(Box<MetaState>),
}

impl<R: Read> BackupReader<R> {
    /// Reads the start of a backup.
    ///
    /// # Errors
    /// Fails unless it is the start of a full backup that this release can read.
    pub fn open(mut file: R) -> Result<Self, RecoveryError> {
        let mut decoder = Decoder::default();
        let first = read_page(&mut file, &mut decoder)?;
        let manifest = match decoder.manifest() {
            Some(manifest) => manifest.clone(),
            None => std::mem::take(&mut decoder).finish()?,
        };
        Ok(Self { file, decoder, manifest, first, machine: Vec::new() })
    }

    /// Returns the backup's manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the outline of the last configuration of the node that took the backup. A backup need not have one.
    ///
    /// # Errors
    /// Fails if these keys do not decrypt it.
    pub fn config_outline(&self, keys: &MasterKeys) -> Result<Option<Vec<u8>>, RecoveryError> {
        let Some(sealed) = self.decoder.outline() else { return Ok(None) };
        Ok(Some(SealedSecret::from_bytes(sealed)?.open(keys, &self.manifest.outline_name())?.to_vec()))
    }

    /// Checks that the backup is complete and undamaged, which takes no key.
    ///
    /// # Errors
    /// Fails if it is not, or cannot be read.
    pub fn verify_checksums(mut self) -> Result<(), RecoveryError> {
        while self.next_page()?.is_some() {}
        Ok(self.decoder.finish().map(drop)?)
    }

    /// Like [`BackupReader::verify_checksums`], and also decrypts and decodes every page.
    ///
    /// # Errors
    /// Fails if a restore with these keys would.
    pub fn verify(mut self, keys: &MasterKeys) -> Result<Contents, RecoveryError> {
        self.config_outline(keys)?;
        let mut contents = Contents::default();
        while let Some(part) = self.next_part(keys)? {
            contents.count(&part);
        }
        Ok(self.decoder.finish().map(|_| contents)?)
    }

    /// Writes the successor of the cluster in the backup.
    ///
    /// # Errors
    /// Fails like [`BackupReader::verify`], or if the new stores cannot be written.
    pub async fn restore(mut self, keys: &MasterKeys, cluster: &NewCluster) -> Result<Contents, RecoveryError> {
        let (mut contents, mut shards, mut metadata) = (Contents::default(), BTreeMap::new(), ClusterState::default());
        let mut records: Option<Arc<dyn RecordStorage>> = None;
        while let Some(part) = self.next_part(keys)? {
            contents.count(&part);
            match part {
                Part::Records(group, page, is_last) => {
                    let open = match records.take() {
                        Some(open) => open,
                        None => cluster.records(self.manifest.shards + group).await?,
                    };
                    open.receive(page).await.map_err(io::Error::other)?;
                    if is_last {
                        open.install().await.map_err(io::Error::other)?;
                    }
                    records = (!is_last).then_some(open);
                }
                Part::Shard(shard, state) => drop(shards.insert(shard, *state)),
                Part::Metadata(state) => metadata = ClusterState::clone(&state),
            }
        }
        self.decoder.finish()?;

        // A backup lacks the node's own list of the limits that it ignores.
        let ignored = metadata.deleted_limits_of_others(cluster.successor.node);
        IgnoredLimits(ignored).save(&*cluster.stores.storage, metadata.cluster_version()).await?;
        cluster.create(metadata, shards).await?;
        Ok(contents)
    }

    fn next_page(&mut self) -> Result<Option<(Place, Vec<u8>)>, RecoveryError> {
        self.first.take().map_or_else(|| read_page(&mut self.file, &mut self.decoder), |first| Ok(Some(first)))
    }

    fn next_part(&mut self, keys: &MasterKeys) -> Result<Option<Part>, RecoveryError> {
        while let Some((place, sealed)) = self.next_page()? {
            let page = SealedSecret::from_bytes(&sealed)?.open(keys, &self.manifest.page_name(place))?;
            let section = self.manifest.section(place.section);
            if let Section::Jobs(group) = section {
                let records = StateCopy::decode_records(&page, place.is_first).map_err(io::Error::from)?;
                return Ok(Some(Part::Records(group, records, place.is_last)));
            }

            if place.is_first {
                self.machine.clear();
            }
            self.machine.extend_from_slice(&page);
            if place.is_last {
                let part = match section {
                    Section::Shard(shard) => {
                        StateCopy::decode_machine(&self.machine).map(|state| Part::Shard(shard, Box::new(state)))
                    }
                    _ => tollgate_migration::read_metadata(&self.machine)
                        .and_then(|live| StateCopy::decode_machine(&live))
                        .map(|state| Part::Metadata(Box::new(state))),
                };
                return Ok(Some(part.map_err(|error| {
                    io::Error::other(format!(
                        "cannot decode {section}, which version {} wrote: {error}",
                        self.manifest.version
                    ))
                })?));
            }
        }
        Ok(None)
    }
}

impl Contents {
    /// Describes a cluster's metadata and its number of buckets.
    pub fn of(metadata: &ClusterState, buckets: usize) -> Self {
        let (limits, providers) = (metadata.limits().len(), metadata.catalog().providers().len());
        Self { limits, tokens: metadata.tokens().iter().count(), providers, buckets }
    }

    fn count(&mut self, part: &Part) {
        match part {
            Part::Records(..) => {}
            Part::Shard(_, state) => self.buckets += state.granted_buckets(),
            Part::Metadata(state) => *self = Self::of(state, self.buckets),
        }
    }
}

/// Returns `None` at the end of the file.
fn read_page(file: &mut impl Read, decoder: &mut Decoder) -> Result<Option<(Place, Vec<u8>)>, RecoveryError> {
    let mut bytes = Vec::new();
    loop {
        if let Some(page) = decoder.next_page()? {
            return Ok(Some(page));
        }
        bytes.clear();
        if file.by_ref().take(READ_BYTES as u64).read_to_end(&mut bytes)? == 0 {
            return Ok(None);
        }
        decoder.push(&bytes);
    }
}
