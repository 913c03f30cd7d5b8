//! Verifies a backup without a cluster, and restores a full one into a data directory.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::json;
use tollgate_api::Backup;
use tollgate_auth::secrets::MasterKeys;
use tollgate_backup::{MAGIC, Manifest};
use tollgate_config::{Config, Flags};
use tollgate_metadata::state::Successor;
use tollgate_node::{Clock, Entropy, NodeIdentity, StoredCluster};
use tollgate_recovery::{BackupReader, Contents, NewCluster, RecoveryError};
use tollgate_system::{OsEntropy, SystemClock};

use super::backup_directory::Newest;
use super::owner::OwnerGuard;
use super::replacing::{self, Target};
use super::{OfflineError, contents_json, describe, next_steps, utc};
use crate::config_review::LastConfig;
use crate::master_keys;
use crate::pause_notice::PAUSE_EXPLANATION;

/// `POST /v1/restore` accepts no larger backup of definitions.
const MAX_DEFINITIONS_BYTES: u64 = 32 << 20;

/// A backup, and the settings of the node that reads it.
#[derive(Debug)]
pub struct BackupArgs {
    /// The backup, a directory that stands for its newest full backup, or `-` for standard input.
    pub file: PathBuf,
    /// Select the master key, and for a restore the data directory and the node's ID.
    pub flags: Flags,
}

impl BackupArgs {
    fn is_standard_input(&self) -> bool {
        self.file == Path::new("-")
    }

    fn name(&self) -> String {
        self.file.display().to_string()
    }

    fn with_file(&self, newest: &Newest) -> Self {
        Self { file: newest.file.clone(), flags: self.flags.clone() }
    }

    fn failure(&self, source: impl Into<RecoveryError>) -> OfflineError {
        OfflineError::Source { path: self.file.clone(), source: source.into() }
    }

    fn input(&self) -> Result<Box<dyn Read>, OfflineError> {
        if self.is_standard_input() {
            return Ok(Box::new(io::stdin()));
        }
        Ok(Box::new(File::open(&self.file).map_err(|error| self.failure(error))?))
    }

    fn reader<R: Read>(&self, input: R) -> Result<BackupReader<R>, OfflineError> {
        BackupReader::open(input).map_err(|error| self.failure(error))
    }

    fn settings(&self) -> Result<(Config, Option<MasterKeys>), OfflineError> {
        let config = Config::load(&self.flags, std::env::vars_os())?;
        let keys = master_keys::read(&config.secrets)?;
        Ok((config, keys))
    }
}

/// Returns whether `file` is a regular file that starts like a full backup.
pub fn is_full_backup(file: &Path) -> bool {
    let mut start = [0; MAGIC.len()];
    file.is_file() && File::open(file).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == MAGIC
}

/// Checks a backup of either kind, and describes it. With a master key, it also decrypts a full one.
///
/// # Errors
/// Fails if the backup is damaged or incomplete, the key is not its key, or a directory holds diverged backups.
pub fn verify(args: &BackupArgs, is_json: bool) -> Result<String, OfflineError> {
    let Some(newest) = Newest::find(&args.file)? else { return verify_file(args, is_json) };
    if newest.has_diverged() {
        return Err(OfflineError::SeveralClusters(newest.ambiguity()));
    }
    if !newest.rivals.is_empty() {
        eprintln!("tollgate: {}", newest.ambiguity());
    }
    let text = verify_file(&args.with_file(&newest), is_json)?;
    Ok(if is_json { text } else { newest.announcement() + &text })
}

fn verify_file(args: &BackupArgs, is_json: bool) -> Result<String, OfflineError> {
    let ((_, keys), mut input, mut start) = (args.settings()?, args.input()?, Vec::new());
    input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start).map_err(|error| args.failure(error))?;
    if !MAGIC.starts_with(&start) {
        return verify_definitions(start.chain(input), is_json).map_err(|error| args.failure(error));
    }

    let reader = args.reader(start.chain(input))?;
    let manifest = reader.manifest().clone();
    let contents = match &keys {
        Some(keys) => reader.verify(keys).map(Some),
        None => reader.verify_checksums().map(|()| None),
    };
    let contents = contents.map_err(|error| args.failure(error))?;
    if is_json {
        return Ok(format!(
            "{}\n",
            json!({"file": args.name(), "manifest": manifest, "contents": contents.map(contents_json)})
        ));
    }
    let checked = contents.map_or_else(
        || "its checksums match; to check that your master key opens it, pass --config".to_owned(),
        describe,
    );
    Ok(format!("a complete full backup of {}\n{checked}\n", origin(&manifest)))
}

fn verify_definitions(input: impl Read, is_json: bool) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.take(MAX_DEFINITIONS_BYTES).read_to_end(&mut bytes)?;
    let invalid = |problem: String| io::Error::other(format!("not a backup, or a damaged one: {problem}"));
    let text = tollgate_text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
    let Backup { taken_ms, limits, providers, tokens, .. } =
        Backup::parse(text.as_bytes()).map_err(|problem| invalid(problem.detail))?;
    let contents = Contents { limits: limits.len(), tokens: tokens.len(), providers: providers.len(), buckets: 0 };
    Ok(if is_json {
        format!("{}\n", json!({"taken_ms": taken_ms, "contents": contents_json(contents)}))
    } else {
        format!(
            "a complete backup of the definitions at {}, without usage or jobs\n{}\n",
            utc(taken_ms),
            describe(contents)
        )
    })
}

/// Creates a cluster of one node from a full backup, and describes it.
///
/// # Errors
/// Fails like [`verify`], if a directory holds the backups of several clusters, or if the data directory has a
/// cluster. It then stays as it was.
pub async fn restore(args: &BackupArgs, is_json: bool) -> Result<String, OfflineError> {
    let Some(newest) = Newest::find(&args.file)? else { return restore_file(args, is_json).await };
    if !newest.rivals.is_empty() {
        return Err(OfflineError::SeveralClusters(newest.ambiguity()));
    }
    let text = restore_file(&args.with_file(&newest), is_json).await?;
    Ok(if is_json { text } else { newest.announcement() + &text })
}

async fn restore_file(args: &BackupArgs, is_json: bool) -> Result<String, OfflineError> {
    let ((config, keys), reader) = (args.settings()?, args.reader(args.input()?)?);
    let (keys, manifest, data) = (keys.ok_or(OfflineError::NoMasterKey)?, reader.manifest().clone(), &*config.data);

    // A stream can be read only once. Its damage is still found before the data directory's content is replaced.
    if !args.is_standard_input() && args.file.is_file() {
        args.reader(args.input()?)?.verify(&keys).map_err(|error| args.failure(error))?;
    }

    let _owner = OwnerGuard::new(data);
    let storage = replacing::open(data)?;
    if NodeIdentity::stored(&*storage).is_some_and(|own| !own.is_ok_and(|own| own.cluster.is_none())) {
        check_repetition(StoredCluster::read(&(Arc::clone(&storage) as _)).await, &manifest, &config)?;
        let text = format!("nothing was changed: {} was already restored from this backup\n", data.display());
        return Ok(if is_json {
            format!("{}\n", json!({"file": args.name(), "manifest": manifest, "is_restored": false}))
        } else {
            text
        });
    }

    let successor = Successor {
        cluster: OsEntropy.bits(),
        node: config.cluster.node,
        peer: config.cluster.advertised().to_string(),
        instance: OsEntropy.bits(),
        at_ms: SystemClock::detect().wall_ms(),
        backup_ms: Some(manifest.taken_ms),
    };
    let target = Target { data, storage, keeps_old: false };
    let write = async |cluster: &NewCluster| write_successor(reader, &keys, cluster, data).await;
    let (contents, _) = target.replace((&args.file, successor), write).await?;
    Ok(if is_json {
        let contents = contents_json(contents);
        format!(
            "{}\n",
            json!({"file": args.name(), "manifest": manifest, "is_restored": true, "paused": true, "contents": contents})
        )
    } else {
        let lost = "Usage since then is lost, so a bucket can admit it again. Repeat later changes and revocations.";
        format!(
            "restored {}\n{}\n{lost}\n{}\nThe cluster is paused.\n{PAUSE_EXPLANATION}\n",
            origin(&manifest),
            describe(contents),
            next_steps(config.cluster.node, data)
        )
    })
}

/// Also gives the node the outline of the last configuration, by which it recognizes a cut-off or foreign file.
async fn write_successor(
    reader: BackupReader<impl Read>,
    keys: &MasterKeys,
    cluster: &NewCluster,
    data: &Path,
) -> Result<Contents, RecoveryError> {
    let outline = reader.config_outline(keys)?;
    let contents = reader.restore(keys, cluster).await?;
    LastConfig::write(&outline.unwrap_or_default(), data)?;
    Ok(contents)
}

/// Fails unless the `stored` cluster is what restoring this backup with these settings would create.
fn check_repetition(stored: Option<StoredCluster>, manifest: &Manifest, config: &Config) -> Result<(), OfflineError> {
    let is_from_backup = |stored: &StoredCluster| {
        stored.predecessor().is_some_and(|cluster| format!("{cluster:032x}") == manifest.cluster)
            && stored.last_backup_ms() == Some(manifest.taken_ms)
    };
    let stored = stored.filter(is_from_backup).ok_or_else(|| OfflineError::NotEmpty(config.data.clone()))?;
    let (node, peer) = (config.cluster.node, config.cluster.advertised().to_string());
    let difference = match stored.members.get(&stored.node) {
        _ if stored.node != node => format!("but as node {}, not node {node}", stored.node),
        _ if stored.has_started() => "but its node has run since".to_owned(),
        Some(own) if *own != peer => format!("but with the peer address {own}, not {peer}"),
        Some(_) | None => return Ok(()),
    };
    Err(OfflineError::RestoredDifferently { path: config.data.clone(), difference })
}

fn origin(manifest: &Manifest) -> String {
    format!("cluster {} at {}, taken by version {}", manifest.cluster, utc(manifest.taken_ms), manifest.version)
}
