//! Changes the limits, and relates them to the nodes' configuration files.

use tollgate_limiter::{Limit, LimitName, MAX_LIMITS};

use super::{Applied, Change, ClusterState};
use crate::NodeId;
use crate::change::checked;
use crate::guard::GuardEntry;
use crate::limit_files::LimitFile;

impl ClusterState {
    pub(super) fn put(&mut self, limit: &Limit) -> Applied {
        // Each node checks this before it proposes a limit, but two of them can each propose half of a cycle.
        if self.limits.replacement_cycle(limit).is_some() {
            return Applied::ReplacementCycle;
        }

        let limit = &limit.clone().at_load(self.guard.permille());
        match self.limits.get(limit.name.as_str()) {
            // An identical limit leaves the version unchanged, so nodes need not reload the limits.
            Some((_, present)) if **present == limit.clone().in_place_of(present) => return Applied::Done,
            Some((_, present)) => {
                // The previous version cannot store an origin, and its log entries must keep their effect.
                let limit = if self.is_finalized() { limit.clone().with_origin_in(present) } else { limit.clone() };
                self.limits.put(limit);
                return Applied::Done;
            }
            None => {}
        }

        if self.limits.len() >= MAX_LIMITS {
            return Applied::TooManyLimits;
        }

        self.limits.put(limit.clone());
        debug_assert!(self.limits.len() <= MAX_LIMITS, "{} limits", self.limits.len());
        Applied::Created
    }

    /// Puts all limits in order, or none of them.
    pub(super) fn put_all(&mut self, limits: &[Limit]) -> Applied {
        let before = self.limits.clone();
        let rejection = limits.iter().map(|limit| self.put(limit)).find(|applied| checked(*applied).is_err());
        if rejection.is_some() {
            self.limits = before;
        }
        rejection.unwrap_or(Applied::Done)
    }

    pub(super) fn apply_file(&mut self, node: NodeId, file: &LimitFile) -> Applied {
        let is_finalized = self.is_finalized();
        let Some(changes) = self.files.apply(node, file, &self.limits, is_finalized) else {
            return Applied::Superseded;
        };
        for (old, new) in &changes.renamed {
            self.limits.rename(old, new);
        }
        for name in &changes.removed {
            self.limits.remove(name);
        }

        let (ordered, in_cycles) = self.limits.without_cycles(changes.put);
        let mut applied = if in_cycles.is_empty() { Applied::Done } else { Applied::ReplacementCycle };
        for limit in &ordered {
            if self.put(limit) == Applied::TooManyLimits {
                applied = Applied::TooManyLimits;
            }
        }
        applied
    }

    /// Scales each adaptive limit according to the mode and the load.
    pub(super) fn scale_adaptive_limits(&mut self) {
        let permille = self.guard.permille();
        let adaptive = self.limits.iter().map(|(_, limit)| limit).filter(|limit| limit.adaptive.is_some());
        let scaled = adaptive.map(|limit| (Limit::clone(limit).at_load(permille), limit.algorithm));
        let changed: Vec<Limit> =
            scaled.filter(|(scaled, present)| scaled.algorithm != *present).map(|(scaled, _)| scaled).collect();
        changed.into_iter().for_each(|limit| self.limits.put(limit));
    }

    /// Returns whether a change alters how existing buckets count usage.
    pub fn reshapes(&self, change: &Change) -> bool {
        // Only the algorithm and its parameters affect counting. Flags and labels do not.
        let differs = |limit: &Limit| {
            let known = self.limits.get(limit.name.as_str());
            let algorithm = limit.clone().at_load(self.guard.permille()).algorithm;
            known.is_some_and(|(_, known)| known.algorithm != algorithm)
        };

        match change {
            Change::Signed(signed) => self.reshapes(&signed.change),
            Change::PutLimit(limit) => differs(limit),
            Change::PutLimits(limits) => limits.iter().any(differs),
            Change::ApplyFile(_, file) => file.limits.iter().any(differs),
            Change::Provider(change) => change.limits().iter().any(differs),
            Change::Guard(GuardEntry::Ruled { .. } | GuardEntry::Chosen { .. } | GuardEntry::Load(_)) => {
                self.limits.iter().any(|(_, limit)| limit.adaptive.is_some())
            }
            Change::DeleteLimit(_)
            | Change::Introduce { .. }
            | Change::Locate { .. }
            | Change::AddNode(..)
            | Change::RemoveNode(_)
            | Change::CancelRemoval(_)
            | Change::RaiseVersion(_)
            | Change::SetReplication(_)
            | Change::NoteBackup(_)
            | Change::Resume(_)
            | Change::NoteCorrection(_)
            | Change::SetDraining(..)
            | Change::PutSilence(..)
            | Change::EndSilence(..)
            | Change::UseJoinToken(_)
            | Change::AddToken(..)
            | Change::AddTokens(_)
            | Change::RevokeToken(_)
            | Change::NoteTokenUse(..)
            | Change::NoteReset(_)
            | Change::NoteJoinToken(_)
            | Change::Guard(GuardEntry::Breaker { .. } | GuardEntry::Sizes { .. } | GuardEntry::Bounds { .. }) => false,
        }
    }

    /// Returns whether a node has applied its configuration file before.
    pub fn has_file_of(&self, node: NodeId) -> bool {
        self.files.has(node)
    }

    /// Returns the deleted limits that other nodes' files still define, and that this node has not applied. A node that
    /// joined after their deletion ignores them in its own file.
    pub fn deleted_limits_of_others(&self, node: NodeId) -> Vec<Limit> {
        let is_deleted = |limit: &&Limit| self.limits.get(limit.name.as_str()).is_none();
        let deleted = self.files.all_limits().filter(is_deleted);
        deleted.filter(|limit| self.files.has(node) && self.in_file(node, &limit.name).is_none()).cloned().collect()
    }

    /// Returns a limit of a node's last applied configuration file.
    pub fn in_file(&self, node: NodeId, name: &LimitName) -> Option<&Limit> {
        self.files.recorded(node, name)
    }

    /// Returns the limits of a node's last applied configuration file that still exist.
    pub fn limits_of_file(&self, node: NodeId) -> impl Iterator<Item = &Limit> {
        let existing = self.files.names(node).filter(|name| self.limits.get(name.as_str()).is_some());
        existing.filter_map(move |name| self.files.recorded(node, name))
    }

    /// Returns whether a limit is as a node's last applied configuration file defines it.
    pub fn enforces_file(&self, node: NodeId, name: &LimitName) -> bool {
        let both = self.in_file(node, name).zip(self.limits.get(name.as_str()));
        both.is_some_and(|(written, (_, enforced))| written.is_enforced_as(enforced))
    }

    /// Returns the limit names in a node's last applied configuration file.
    pub(crate) fn names_in_file(&self, node: NodeId) -> impl Iterator<Item = &LimitName> {
        self.files.names(node)
    }

    /// Returns the limit names in the configuration files of all nodes.
    pub fn names_in_files(&self) -> impl Iterator<Item = &LimitName> {
        self.files.all_limits().map(|limit| &limit.name)
    }

    /// Returns whether any node's configuration file matches the limit's current definition.
    pub fn is_from_file(&self, limit: &Limit) -> bool {
        self.files.define(limit)
    }
}
