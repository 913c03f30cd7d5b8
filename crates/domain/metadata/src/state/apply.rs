//! Applies the commands of the log, each change at most once.

use tollgate_alerts::Entry;
use tollgate_auth::Token;
use tollgate_limiter::MAX_LIMITS;

use super::{Applied, Change, ClusterState, Command, Duty};
use crate::audit::{Before, Signed};
use crate::change::checked;
use crate::provider_change::Rejection;

/// Number of recent changes retained to deduplicate retries. It exceeds the number that can be in flight.
pub(super) const MAX_RECENT_CHANGES: usize = 4_096;

impl ClusterState {
    /// Applies the next command of the log.
    pub fn apply(&mut self, command: &Command) -> Applied {
        let staying = self.topology().is_used().then(|| self.staying());
        let applied = match command {
            Command::Found { identity, sharing, version } => self.found(identity, *sharing, *version),
            Command::Change(id, change) => self.change_once(*id, change),
            Command::Forget(node) => self.forget(*node),
            Command::Alerts(entry) => Applied::Alerts(self.alerts.apply(entry)),
            Command::Warn { after, .. } if *after != self.header.last_warning => Applied::Superseded,
            Command::Warn { last, messages, .. } => {
                self.header.last_warning = Some(*last);
                self.alerts.write(messages);
                Applied::Done
            }
        };
        if staying.is_some_and(|before| before != self.staying()) {
            self.replan();
        }
        applied
    }

    /// Returns whether the change with this id was applied recently.
    pub fn has_applied_change(&self, id: u128) -> bool {
        self.recent_changes.iter().rev().any(|(recent, _)| *recent == id)
    }

    fn change_once(&mut self, id: u128, change: &Change) -> Applied {
        if let Some((_, applied)) = self.recent_changes.iter().find(|(recent, _)| *recent == id) {
            return *applied;
        }
        let applied = self.change(change);
        if self.recent_changes.len() >= MAX_RECENT_CHANGES {
            self.recent_changes.pop_front();
        }
        self.recent_changes.push_back((id, applied));
        debug_assert!(
            self.recent_changes.len() <= MAX_RECENT_CHANGES,
            "{} changes are remembered",
            self.recent_changes.len()
        );
        applied
    }

    fn change(&mut self, change: &Change) -> Applied {
        match change {
            Change::PutLimit(limit) => self.put(limit),
            Change::PutLimits(limits) => self.put_all(limits),
            // Every node applies the entry, so no arm may fail. Each reports its outcome as a value.
            Change::DeleteLimit(name) if self.limits.remove(name) => Applied::Done,
            Change::DeleteLimit(_) => Applied::UnknownLimit,
            Change::ApplyFile(node, file) => self.apply_file(*node, file),
            Change::Introduce { node, peer, http, instance } => self.introduce(*node, peer, http, *instance),
            Change::Locate { node, instance, location } => self.locate(*node, *instance, location),
            Change::AddNode(node, peer) => self.add_node(*node, peer),
            Change::RemoveNode(node) => self.set_duty(*node, Duty::Leaving),
            Change::CancelRemoval(node) => self.cancel_removal(*node),
            Change::RaiseVersion(version) => self.raise_version(*version),
            Change::SetReplication(replication) => self.set_replication(*replication),
            Change::NoteBackup(taken_ms) => {
                self.header.history.last_backup_ms = Some(*taken_ms);
                Applied::Done
            }
            Change::Resume(at_ms) => self.resume(*at_ms),
            Change::SetDraining(node, true) => self.set_duty(*node, Duty::Draining),
            Change::SetDraining(node, false) => self.set_duty(*node, Duty::Serving),
            Change::Guard(entry) => {
                if !self.guard.apply(entry) {
                    return Applied::Superseded;
                }
                self.scale_adaptive_limits();
                Applied::Done
            }
            Change::UseJoinToken(used) if self.join_tokens.redeem(used) => Applied::Done,
            Change::UseJoinToken(_) => Applied::TokenSpent,
            Change::AddToken(id, token) if self.tokens.add(id, Token::clone(token)) => Applied::Created,
            Change::AddTokens(tokens) if self.tokens.add_all(tokens) => Applied::Created,
            Change::AddToken(..) | Change::AddTokens(_) => Applied::TooManyTokens,
            Change::RevokeToken(id) if self.tokens.revoke(id) => Applied::Done,
            Change::RevokeToken(_) => Applied::UnknownToken,
            Change::NoteReset(_) | Change::NoteCorrection(_) | Change::NoteJoinToken(_) => Applied::Done,
            Change::Signed(signed) => self.change_signed(signed),
            Change::Provider(change) => match change.apply(&mut self.catalog, &mut self.limits, MAX_LIMITS) {
                Ok(true) => Applied::Created,
                Ok(false) => Applied::Done,
                Err(Rejection::TooManyLimits) => Applied::TooManyLimits,
                Err(Rejection::TooManyProviders) => Applied::TooManyProviders,
                Err(Rejection::UnknownProvider) => Applied::UnknownProvider,
                Err(Rejection::UnknownRoute) => Applied::UnknownRoute,
                Err(Rejection::Superseded) => Applied::Superseded,
            },
            Change::NoteTokenUse(id, at_ms) => {
                self.tokens.note_use(id, *at_ms);
                Applied::Done
            }
            Change::PutSilence(silence, at_ms) => {
                let entry = Entry::Silence { silence: silence.clone(), at_ms: *at_ms };
                Applied::Alerts(self.alerts.apply(&entry))
            }
            Change::EndSilence(silence, at_ms) => {
                Applied::Alerts(self.alerts.apply(&Entry::EndSilence { silence: *silence, at_ms: *at_ms }))
            }
        }
    }

    /// Applies a change and records it in the audit log.
    fn change_signed(&mut self, Signed { author, at_ms, change }: &Signed) -> Applied {
        // The node that accepted the request may have been partitioned when the token was revoked.
        if author.token.as_ref().is_some_and(|token| !self.tokens.has(token)) {
            return Applied::TokenRevoked;
        }

        let before = Before::new(self, change);
        let applied = self.change(change);
        if checked(applied).is_ok() {
            for event in before.events(self) {
                self.audit.add(author, *at_ms, event);
            }
        }
        applied
    }
}
