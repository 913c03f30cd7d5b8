//! Keeps a missing, cut-off or foreign configuration from changing the cluster's limits, providers and routes.

mod renames;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tollgate_config::{Config, Lines};
use tollgate_limiter::{Limit, MAX_LIMITS};
use tollgate_node::file_review::{Entry, Outline, Section};
use tollgate_node::{AppliedConfig, FileReview, Node};

use self::renames::{Shapes, Version};
use crate::error::ServeError;
use crate::provisioning;

/// Holds the [`LastConfig`] in the data directory.
const RECORD_FILE: &str = "last-config.json";

/// What a node remembers of its last accepted configuration. It holds no values, and a node can do without it.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct LastConfig {
    file: Option<PathBuf>,
    lines: Lines,
    cluster_name: Option<String>,
    /// For `config check`, which cannot ask the cluster.
    entries: BTreeSet<Entry>,
    shapes: Shapes,
    has_rule_files: bool,
}

impl LastConfig {
    pub(crate) fn read(data: &Path) -> Self {
        fs::read(data.join(RECORD_FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    /// Encodes the record of an accepted configuration.
    fn encode(config: &Config) -> Vec<u8> {
        let record = Self {
            file: config.provenance.file.clone(),
            lines: config.provenance.lines.clone(),
            cluster_name: config.cluster.name.clone(),
            entries: outline(config).entries.into_iter().map(|entry| as_applied(entry, config)).collect(),
            shapes: renames::shapes(&config.limits),
            has_rule_files: has_rule_files(config),
        };

        // Only a path that is not UTF-8 fails.
        serde_json::to_vec(&record).unwrap_or_default()
    }

    /// Replaces the record with an encoded one. Empty bytes read as no record.
    pub(crate) fn write(encoded: &[u8], data: &Path) -> io::Result<()> {
        tollgate_atomic_file::replace(&data.join(RECORD_FILE), tollgate_atomic_file::ORDINARY, encoded)
    }

    pub(crate) fn erase(data: &Path) {
        fs::remove_file(data.join(RECORD_FILE)).ok();
    }

    /// Returns whether `config` comes from a file with the text of the last one.
    pub(crate) fn is_unchanged(config: &Config) -> bool {
        !config.provenance.lines.is_blank() && Self::read(&config.data).lines == config.provenance.lines
    }

    /// Returns whether `config` has the source of the last one: the same file, or none.
    fn has_source_of(&self, config: &Config) -> bool {
        let resolved = |file: &Option<PathBuf>| file.as_ref().map(|file| file.canonicalize().unwrap_or(file.clone()));
        resolved(&self.file) == resolved(&config.provenance.file)
    }

    /// Rejects a configuration with which the node must not serve at all.
    pub(crate) fn check(&self, config: &Config) -> Result<(), ServeError> {
        if config.provenance.is_forced {
            return Ok(());
        }
        if let Some((stored, configured)) = self.cluster_name.clone().zip(config.cluster.name.clone())
            && stored != configured
        {
            return Err(ServeError::OtherName { stored, configured });
        }
        if self.has_rule_files && config.rls.is_some() && !has_rule_files(config) {
            Err(ServeError::RulesMissing)
        } else {
            Ok(())
        }
    }

    /// Returns a peer's name for the cluster, if a node without a recorded name has a file with another name or none.
    fn contradicting_name<'a>(&self, config: &Config, peer_names: &'a [String]) -> Option<&'a String> {
        let is_judged = self.cluster_name.is_none() && config.provenance.file.is_some() && !config.provenance.is_forced;
        let is_shared = config.cluster.name.as_ref().is_some_and(|name| peer_names.contains(name));
        peer_names.first().filter(|_| is_judged && !is_shared)
    }

    /// Returns why `config` must not be applied, judged by this record alone.
    pub(crate) fn offline_doubt(&self, config: &Config) -> Option<String> {
        self.doubt(config, Version { entries: &self.entries, shapes: &self.shapes })
    }

    /// Returns why `config` must not be applied in place of `before`.
    fn doubt(&self, config: &Config, before: Version<'_>) -> Option<String> {
        let (source, outline) = (&config.provenance, outline(config));
        let after = Version { entries: &outline.entries, shapes: &renames::shapes(&config.limits) };
        let reason = if source.is_forced {
            return None;
        } else if let Some(line) = source.lines.cut_off_from(&self.lines) {
            format!(
                "it ends in the middle of line {line}, so it seems cut off; if it is complete, end it with a line break"
            )
        } else if let Err(slip) = outline.review(&before.renamed(after, self.has_source_of(config))) {
            slip.to_string()
        } else {
            let name = self.cluster_name.as_ref().filter(|name| config.cluster.name.as_ref() != Some(name))?;
            format!("it lacks `cluster.name: {name}`; to drop or change the name, start with --force")
        };
        Some(match (&source.file, &self.file) {
            (Some(file), _) => format!("the configuration file {} is not applied: {reason}", file.display()),
            (None, Some(last)) => format!(
                "the node has no --config, unlike before ({}), and its defaults are not applied: {reason}",
                last.display()
            ),
            (None, None) => format!("the node has no configuration file, and its defaults are not applied: {reason}"),
        })
    }
}

/// Returns why a running node must not apply `config`.
pub(crate) fn doubt(config: &Config, data: &Path, applied: &AppliedConfig) -> Option<String> {
    let last = LastConfig::read(data);
    if let Some(name) = last.contradicting_name(config, &applied.peer_names) {
        return Some(format!(
            "the configuration is not applied: it lacks `cluster.name: {name}`, which other nodes have; to drop or change the name, start with --force"
        ));
    }

    let (present, recorded) = (&applied.limits, &applied.limits_of_file);
    let mut names: BTreeSet<_> = present.iter().map(|(_, limit)| &limit.name).collect();
    for limit in recorded {
        names.remove(&limit.name);
    }
    let others = names.len();
    names.extend(config.limits.iter().map(|limit| &limit.name));

    // The cluster would add limits until it is full, and leave out the rest.
    let adds = |limit: &Limit| present.get(limit.name.as_str()).is_none();
    if names.len() > MAX_LIMITS && config.limits.iter().any(adds) {
        return Some(format!(
            "the configuration is not applied: with the cluster's {others} other limits, it exceeds the maximum of {MAX_LIMITS}"
        ));
    }

    let limits = recorded.iter().map(|limit| (Section::of(limit, &config.provenance.built_in), limit.name.to_string()));
    let entries = limits.chain(provisioning::applied_entries(applied)).collect();
    last.doubt(config, Version { entries: &entries, shapes: &renames::shapes(recorded) })
}

fn outline(config: &Config) -> Outline {
    let source = &config.provenance;
    let sections = [
        ("rate_limits", Section::Tiers),
        ("limits", Section::Limits),
        ("providers", Section::Providers),
        ("routes", Section::Routes),
    ];
    let built_in = if source.states("rate_limits") { &[][..] } else { &source.built_in };
    let limits = config.limits.iter().map(|limit| (Section::of(limit, built_in), limit.name.to_string()));
    let providers = config.catalog.providers.iter().map(|provider| (Section::Providers, provider.id.clone()));
    let routes = config.catalog.routes.iter().map(|(name, _)| (Section::Routes, name.clone()));
    Outline {
        entries: limits.chain(providers).chain(routes).collect(),
        sections: sections.into_iter().filter(|(key, _)| source.states(key)).map(|(_, section)| section).collect(),
    }
}

/// The cluster does not record whether a file has spelled out a built-in tier.
fn as_applied((section, name): Entry, config: &Config) -> Entry {
    let is_built_in = |limit: &Limit| limit.name.as_str() == name && config.limits.contains(limit);
    (
        if section == Section::Tiers && config.provenance.built_in.iter().any(is_built_in) {
            Section::BuiltIn
        } else {
            section
        },
        name,
    )
}

fn has_rule_files(config: &Config) -> bool {
    let path = config.rls.as_ref().and_then(|rls| rls.config.as_ref());
    path.is_some_and(|path| tollgate_rls::read(path).is_ok_and(|files| !files.is_empty()))
}

/// Whether the node's latest configuration is in effect.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) enum ConfigStatus {
    /// The node has not compared it with the cluster yet.
    #[default]
    Pending,
    Accepted,
    /// It changes nothing, for this reason.
    Rejected(String),
}

/// What the rest of the node knows about its configuration. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct ConfigState {
    pub(crate) status: watch::Sender<ConfigStatus>,
    /// The name in the last accepted configuration.
    pub(crate) cluster_name: watch::Sender<Option<String>>,
    /// The encoded [`LastConfig`], for full backups.
    pub(crate) outline: watch::Sender<Vec<u8>>,
    data: PathBuf,
}

impl ConfigState {
    pub(crate) fn new(data: &Path) -> Self {
        let cluster_name = watch::Sender::new(LastConfig::read(data).cluster_name);
        let outline = watch::Sender::new(fs::read(data.join(RECORD_FILE)).unwrap_or_default());
        Self { status: watch::Sender::default(), cluster_name, outline, data: data.to_owned() }
    }

    pub(crate) fn accept(&self, config: &Config) {
        let encoded = LastConfig::encode(config);
        if let Err(error) = LastConfig::write(&encoded, &self.data) {
            tracing::warn!(%error, "failed to record the configuration in the data directory");
        }
        self.outline.send_replace(encoded);
        self.cluster_name.send_replace(config.cluster.name.clone());
        self.status.send_replace(ConfigStatus::Accepted);
    }

    pub(crate) fn reject(&self, reason: String) {
        self.status.send_replace(ConfigStatus::Rejected(reason));
    }

    /// Returns why the limits of the latest configuration are not in effect, if that is so.
    pub(crate) fn unapplied(&self, node: &Node) -> Option<String> {
        match &*self.status.borrow() {
            ConfigStatus::Rejected(reason) => Some(reason.clone()),
            ConfigStatus::Pending | ConfigStatus::Accepted => node.skipped_file().map(str::to_owned),
        }
    }
}

/// Reviews the configuration with which a node starts.
#[derive(Debug)]
pub(crate) struct StartupReview {
    pub(crate) config: Config,
    pub(crate) state: ConfigState,
}

impl FileReview for StartupReview {
    fn accepts(&self, applied: &AppliedConfig) -> bool {
        let Some(doubt) = doubt(&self.config, &self.config.data, applied) else {
            self.state.accept(&self.config);
            return true;
        };
        tracing::warn!("the cluster keeps its limits, providers and routes; {doubt}");
        self.state.reject(doubt);
        false
    }
}
