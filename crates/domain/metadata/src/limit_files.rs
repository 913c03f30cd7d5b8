//! Merges the limits from the nodes' configuration files into the cluster's limits.
//!
//! Only differences from a node's last applied file take effect, so a change made through the API survives a restart. A
//! node's first file replaces no existing limit. A file older than one already applied changes nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Limit, LimitName, Limits};

use crate::NodeId;
use crate::earlier_defaults::{is_unedited, with_current_defaults};
use crate::renames::renames;

/// The limits of a node's configuration.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct LimitFile {
    /// The limits, with unique names.
    pub limits: Vec<Limit>,
    /// The file's modification time in Unix milliseconds. `None` applies the file regardless of its age.
    pub modified_ms: Option<i64>,
}

impl From<Vec<Limit>> for LimitFile {
    fn from(limits: Vec<Limit>) -> Self {
        Self { limits, modified_ms: None }
    }
}

/// The file that each node applied last.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct LimitFiles {
    applied: BTreeMap<NodeId, AppliedFile>,
    /// Modification time of the newest edit that changed a limit.
    newest_ms: Option<i64>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct AppliedFile {
    limits: BTreeMap<LimitName, Limit>,
    modified_ms: Option<i64>,
}

/// The limit changes that result from applying a file.
#[derive(Debug, Default)]
pub(crate) struct FileChanges {
    pub(crate) removed: Vec<LimitName>,
    pub(crate) put: Vec<Limit>,
    /// The old and the new name of each removed limit that continues as one of `put`.
    pub(crate) renamed: Vec<(LimitName, LimitName)>,
}

impl LimitFiles {
    /// Records a node's file, and returns its changes to the `present` limits. Returns `None` if the file is stale.
    ///
    /// Until the cluster `is_finalized`, a file has the effect that it has on the replicas of the previous release.
    pub(crate) fn apply(
        &mut self,
        node: NodeId,
        file: &LimitFile,
        present: &Limits,
        is_finalized: bool,
    ) -> Option<FileChanges> {
        let is_first = !self.applied.contains_key(&node);
        let empty = AppliedFile::default();
        let before = self.applied.get(&node).unwrap_or(&empty);
        let limits: BTreeMap<_, _> = file.limits.iter().map(|limit| (limit.name.clone(), limit.clone())).collect();
        if !is_first && limits == before.limits {
            return Some(FileChanges::default());
        }

        let present = |name: &LimitName| present.get(name.as_str()).map(|(_, limit)| limit);
        let removed = before.limits.keys().filter(|name| !limits.contains_key(*name) && present(name).is_some());
        let edited = limits.values().filter(|limit| before.limits.get(&limit.name) != Some(limit));
        let put = edited.filter_map(|limit| {
            let enforced = present(&limit.name);
            if let Some(recorded) = before.limits.get(&limit.name).filter(|it| is_finalized && is_unedited(it, limit)) {
                // A new default is no edit, so it must not undo the changes that were made through the API.
                return with_current_defaults(enforced?, recorded, limit);
            }
            enforced.is_none_or(|enforced| !is_first && !limit.is_enforced_as(enforced)).then(|| limit.clone())
        });
        let (removed, put): (Vec<_>, Vec<_>) = (removed.cloned().collect(), put.collect());
        let new = Vec::from_iter(put.iter().filter(|limit| is_finalized && present(&limit.name).is_none()));
        let renamed = renames(removed.iter().map(|name| &before.limits[name]).collect(), &new);
        let changes = FileChanges { removed, put, renamed };

        // Copies of one file have different modification times, so check the age only if a limit would change.
        if !changes.removed.is_empty() || !changes.put.is_empty() {
            match file.modified_ms {
                // Allows recovery from a modification time far in the future.
                None if !is_first => self.newest_ms = None,
                // The file is unchanged, so the difference comes from environment variables.
                same if same == before.modified_ms => {}
                older if older < self.newest_ms.max(before.modified_ms) => return None,
                newer if !is_first => self.newest_ms = newer,
                _ => {}
            }
        }

        self.applied.insert(node, AppliedFile { limits, modified_ms: file.modified_ms });
        Some(changes)
    }

    /// Returns whether any node's file matches the limit's current definition.
    pub(crate) fn define(&self, enforced: &Limit) -> bool {
        self.applied
            .values()
            .filter_map(|file| file.limits.get(&enforced.name))
            .any(|written| written.is_enforced_as(enforced))
    }

    /// Returns a limit from the node's last applied file.
    pub(crate) fn recorded(&self, node: NodeId, name: &LimitName) -> Option<&Limit> {
        self.applied.get(&node)?.limits.get(name)
    }

    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.applied.contains_key(&node)
    }

    pub(crate) fn names(&self, node: NodeId) -> impl Iterator<Item = &LimitName> {
        self.applied.get(&node).into_iter().flat_map(|file| file.limits.keys())
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.applied.remove(&node);
    }

    /// Returns the limits of all nodes' files.
    pub(crate) fn all_limits(&self) -> impl Iterator<Item = &Limit> {
        self.applied.values().flat_map(|file| file.limits.values())
    }

    /// Makes `heir` the only node. If it has applied no file, it continues from another node's, whose ID is returned.
    ///
    /// That is the file with the newest edit. Otherwise a founder's is preferred, because a joining node's file has had
    /// no effect.
    pub(crate) fn bequeath(&mut self, heir: NodeId, is_founder: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let rank = |(node, file): &(&NodeId, &AppliedFile)| {
            let has_newest_edit = self.newest_ms.is_some() && file.modified_ms == self.newest_ms;
            let has_file = file.modified_ms.is_some();
            (**node == heir, has_newest_edit, has_file, is_founder(**node), file.modified_ms, Reverse(**node))
        };
        let (source, file) = self.applied.iter().max_by_key(rank).map(|(node, file)| (*node, file.clone()))?;
        self.applied = BTreeMap::from([(heir, file)]);
        (source != heir).then_some(source)
    }
}
