//! Builds the commands that change a shard's limits.
//!
//! # Invariants
//!
//! - No allowance is open when a change is proposed.
//! - Usage that a slower pace stretches beyond the horizon gets a ceiling, in the change or in an earlier entry.
//! - So does all usage of a paced limit that becomes a window.

use super::Leader;
use super::limit_change::{LimitChange, RescaledBucket, spent_beyond_horizon};
use crate::window::WindowRule;
use crate::{BucketId, Command, Grants, LimitId, LimitSpec, Stamp, State};

/// Maximum number of bucket ceilings in a limit change. The rest go in earlier log entries.
const MAX_RESHAPE_BUCKETS: usize = 65_536;

impl Leader {
    /// Returns the command that replaces the shard's limits with `shapes`. `version` must be later than the state's.
    ///
    /// If the change needs too many ceilings for one log entry, this returns a preparatory command. Commit it and call
    /// again.
    ///
    /// The command must be the only one in flight. Until [`Leader::sync_with`] sees the change applied, exact requests
    /// for the changed limits wait and [`Leader::proposal`] returns `None`. This keeps grants for the old limits from
    /// applying to the new ones.
    pub fn reshape(&mut self, state: &State, stamp: Stamp, version: u64, shapes: Vec<LimitSpec>) -> Command {
        let removed = state.missing_from(&shapes);
        match self.amend(state, stamp, version, shapes, removed) {
            Command::Amend { leadership, shapes, ceilings, .. } => {
                Command::Reshape { leadership, stamp, version, shapes, ceilings }
            }
            before => before,
        }
    }

    /// Like [`Leader::reshape`], but changes only the limits in `shapes` and `removed`. `version` may equal the
    /// state's.
    pub fn amend(
        &mut self,
        state: &State,
        stamp: Stamp,
        version: u64,
        mut shapes: Vec<LimitSpec>,
        removed: Vec<LimitId>,
    ) -> Command {
        self.begin_change(LimitChange::new(state, version, &shapes, &removed, stamp.at), &mut shapes, stamp);
        let leadership = self.leadership;

        // Buckets spent beyond the horizon need their own ceilings, which may not fit in one command.
        let spent = spent_beyond_horizon(&self.limits, state, stamp.at, &shapes);
        if spent.len() > MAX_RESHAPE_BUCKETS {
            let first = spent.into_iter().take(MAX_RESHAPE_BUCKETS);
            let ceilings = first.map(|RescaledBucket { bucket, before, .. }| (bucket, before)).collect();
            return Command::Grant { leadership, stamp, grants: Grants { ceilings, ..Grants::default() } };
        }

        let ceilings = spent.into_iter().map(|RescaledBucket { bucket, after, .. }| (bucket, after)).collect();
        Command::Amend { leadership, stamp, version, shapes, removed, ceilings }
    }

    /// Returns the command that changes limits from or to windows. Unlike [`Leader::reshape`], it carries their usage over
    /// to algorithms that [need a conversion](crate::Algorithm::needs_conversion_to), and a lower capacity removes lost
    /// allowances. Commit it in the same way, and before that change.
    pub fn convert(&mut self, state: &State, stamp: Stamp, mut shapes: Vec<LimitSpec>) -> Command {
        let mut change = LimitChange::new(state, state.limits_version(), &shapes, &[], stamp.at);
        let mut ceilings = Vec::new();
        for shape in &shapes {
            let Some(granted) = state.limit(shape.id) else { continue };
            change.conversions.extend(granted.conversion(shape, stamp.at).map(|conversion| (shape.id, conversion)));
            let spent = self.limits.get(shape.id).into_iter().flat_map(|usage| usage.beyond_ceilings(granted));
            let counting = spent.filter(|(_, arrival)| *arrival > stamp.at);
            ceilings.extend(counting.map(|(key, arrival)| (BucketId::new(shape.id, key), arrival)));
        }
        self.begin_change(change, &mut shapes, stamp);

        let leadership = self.leadership;
        if ceilings.len() > MAX_RESHAPE_BUCKETS {
            ceilings.truncate(MAX_RESHAPE_BUCKETS);
            return Command::Grant { leadership, stamp, grants: Grants { ceilings, ..Grants::default() } };
        }
        Command::Convert { leadership, stamp, shapes, ceilings }
    }

    fn begin_change(&mut self, change: LimitChange, shapes: &mut [LimitSpec], stamp: Stamp) {
        assert!(!self.close_allowances(), "cannot change limits while an allowance is open");
        self.limit_change = Some(change);

        // Replicas do not look up calendars: their time zone databases may differ.
        for shape in shapes {
            shape.home = WindowRule::of(&shape.algorithm).map(|rule| rule.slice(stamp.at));
        }
    }
}
