//! The state machine of a shard in encoding 3.
//!
//! It omits the sweeps that removed expired grants a few at a time. The conversion drops all of them, so its result does not depend
//! on how far a replica had swept when it took its snapshot.

use std::collections::BTreeMap;
use std::mem;

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Key, PermitId, ShardTime, Stamp};
use tollgate_raft::codec::DecodeError;

use super::algorithm::Algorithm;
use super::limit::LimitId;
use super::old_state::{self, OldState};
use super::shard_conversion;
use super::window::{SliceGrant, Window};

/// The replicated state.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct State {
    pub(crate) stamp: Stamp,
    /// Counts takeovers and handovers.
    pub(crate) leadership: u64,
    /// The time up to which the leader may spend from any paced bucket.
    pub(crate) horizon: ShardTime,
    pub(crate) limits_version: u64,
    pub(crate) limits: BTreeMap<LimitId, LimitState>,
    /// Completed settlements, each with the expiry of its reservation.
    pub(crate) settled: Table<ShardTime>,
    sweep_next: LimitId,
}

/// The state of one limit.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct LimitState {
    pub(crate) algorithm: Algorithm,
    /// Counts the changes of the algorithm.
    pub(crate) generation: u32,
    changed: ShardTime,
    /// The arrival time of buckets without a ceiling.
    pub(crate) floor: ShardTime,
    /// How far the current leader may have spent beyond the horizon, because the pace has slowed.
    pub(crate) carried: ShardTime,
    pub(crate) granted: Granted,
}

/// The grants of a limit's buckets.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Granted {
    Ceilings(Table<ShardTime>),
    Slices(Table<Vec<SliceGrant>>),
    Permits(Table<Vec<Permit>>),
}

/// The stored layout of a table, in both encodings.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Table<V> {
    pub(crate) sweep_cursor: (u32, u64),
    pub(crate) entries: BTreeMap<Key, V>,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Permit {
    pub(crate) id: PermitId,
    pub(crate) units: u64,
    pub(crate) expires: ShardTime,
}

/// A log entry's command. One type served all groups; the variant of the metadata group came second.
#[derive(Deserialize)]
enum GroupCommand {
    Shard(Command),
}

#[derive(Deserialize)]
enum Command {
    TakeOver { stamp: Stamp },
    Grant { leadership: u64, stamp: Stamp, grants: Grants },
    Reshape { leadership: u64, stamp: Stamp, version: u64, shapes: Vec<(LimitId, Algorithm)> },
    HandOver { leadership: u64, stamp: Stamp },
}

#[derive(Default, Deserialize)]
struct Grants {
    horizon: Option<ShardTime>,
    ceilings: Vec<(LimitId, Key, ShardTime)>,
    slices: Vec<(LimitId, Key, SliceGrant)>,
    permits: Vec<(LimitId, Key, Permit)>,
    released: Vec<(LimitId, Key, PermitId)>,
    settled: Vec<(Key, ShardTime)>,
    reset: Vec<(LimitId, Key)>,
}

impl OldState for State {
    fn load(&mut self, snapshot: &[u8]) -> Result<usize, DecodeError> {
        let length;
        (*self, length) = old_state::decode_prefix(snapshot)?;
        Ok(length)
    }

    fn save(&self) -> Vec<u8> {
        old_state::encode(self)
    }

    fn apply(&mut self, command: &[u8]) -> Result<(), DecodeError> {
        let GroupCommand::Shard(command) = old_state::decode(command)?;
        self.execute(command);
        Ok(())
    }

    fn converted(&self) -> Vec<u8> {
        shard_conversion::convert(self)
    }
}

impl State {
    fn execute(&mut self, command: Command) {
        let stamp = match command {
            Command::TakeOver { stamp } => stamp,
            Command::Grant { leadership, stamp, .. }
            | Command::Reshape { leadership, stamp, .. }
            | Command::HandOver { leadership, stamp } => {
                if leadership != self.leadership {
                    return;
                }
                stamp
            }
        };
        self.stamp = Stamp { at: stamp.at.max(self.stamp.at), ..stamp };

        match command {
            Command::TakeOver { .. } => self.take_over(),
            Command::Grant { grants, .. } => self.grant(grants),
            Command::Reshape { version, shapes, .. } => self.reshape(version, shapes),
            Command::HandOver { .. } => self.hand_over(),
        }
    }

    fn take_over(&mut self) {
        self.leadership += 1;
        for limit in self.limits.values_mut() {
            limit.floor = limit.floor.max(self.horizon).max(limit.carried);
            limit.carried = ShardTime::MIN;
        }
    }

    fn hand_over(&mut self) {
        self.leadership += 1;
        self.horizon = self.stamp.at;
        self.limits.values_mut().for_each(|limit| limit.carried = ShardTime::MIN);
    }

    /// Grants for a limit that was removed, or whose kind of algorithm has changed, are ignored.
    fn grant(&mut self, grants: Grants) {
        let now = self.stamp.at;
        self.horizon = self.horizon.max(grants.horizon.unwrap_or(ShardTime::MIN));

        for (id, key) in grants.reset {
            match self.granted(id) {
                Some(Granted::Ceilings(table)) => drop(table.entries.remove(&key)),
                Some(Granted::Slices(table)) => drop(table.entries.remove(&key)),
                Some(Granted::Permits(table)) => drop(table.entries.remove(&key)),
                None => {}
            }
        }

        for (id, key, ceiling) in grants.ceilings {
            if let Some(Granted::Ceilings(table)) = self.granted(id) {
                table.entries.insert(key, ceiling);
            }
        }

        for (id, key, slice) in grants.slices {
            if let Some(LimitState { algorithm, granted: Granted::Slices(table), .. }) = self.limits.get_mut(&id)
                && let Some(window) = Window::of(*algorithm)
            {
                let slices = table.entries.entry(key).or_default();
                slices.retain(|old| old.start != slice.start && window.counts(old, now));
                slices.push(slice);
            }
        }

        for (id, key, permit) in grants.permits {
            if let Some(Granted::Permits(table)) = self.granted(id) {
                let permits = table.entries.entry(key).or_default();
                permits.retain(|old| old.expires > now && old.id != permit.id);
                permits.push(permit);
            }
        }

        for (id, key, permit) in grants.released {
            if let Some(Granted::Permits(table)) = self.granted(id)
                && let Some(permits) = table.entries.get_mut(&key)
            {
                permits.retain(|old| old.id != permit);
            }
        }

        self.settled.entries.extend(grants.settled);
    }

    fn granted(&mut self, id: LimitId) -> Option<&mut Granted> {
        self.limits.get_mut(&id).map(|limit| &mut limit.granted)
    }

    fn reshape(&mut self, version: u64, shapes: Vec<(LimitId, Algorithm)>) {
        let now = self.stamp.at;
        let mut before = mem::take(&mut self.limits);
        for (id, algorithm) in shapes {
            let mut limit = before.remove(&id).unwrap_or_else(|| LimitState::new(algorithm, now));
            limit.change(algorithm, now, self.horizon);
            self.limits.insert(id, limit);
        }
        self.limits_version = version;
    }
}

impl LimitState {
    fn new(algorithm: Algorithm, now: ShardTime) -> Self {
        let granted = Granted::none(algorithm);
        Self { algorithm, generation: 0, changed: now, floor: ShardTime::MIN, carried: ShardTime::MIN, granted }
    }

    /// Changes the algorithm. Usage carries over between algorithms of the same kind; otherwise the limit starts afresh.
    fn change(&mut self, new: Algorithm, now: ShardTime, horizon: ShardTime) {
        let old = mem::replace(&mut self.algorithm, new);
        if old == new {
            return;
        }
        self.generation += 1;
        self.changed = now;

        match (&mut self.granted, new.pace().zip(old.pace()), Window::of(new).zip(Window::of(old))) {
            (Granted::Ceilings(table), Some((new, old)), _) => {
                let rescaled = |at: ShardTime| old.rescaled(at, now, new);
                self.carried = rescaled(self.carried.max(horizon));
                self.floor = rescaled(self.floor);
                table.entries.values_mut().for_each(|ceiling| *ceiling = rescaled(*ceiling));
            }
            (Granted::Slices(_), _, Some((new, old))) if new == old => {}
            (Granted::Slices(table), _, Some((new, old))) => {
                for slices in table.entries.values_mut() {
                    let live = slices.iter().filter(|slice| old.counts(slice, now));
                    let units = live.fold(0_u64, |sum, slice| sum.saturating_add(slice.units));
                    *slices = vec![new.grant_at(now, units)];
                }
            }
            (Granted::Permits(_), ..) if matches!(new, Algorithm::Concurrency { .. }) => {}
            _ => *self = Self { generation: self.generation, ..Self::new(new, now) },
        }
    }
}

impl Granted {
    fn none(algorithm: Algorithm) -> Self {
        match algorithm {
            Algorithm::TokenBucket(_) | Algorithm::LeakyBucket(_) => Self::Ceilings(Table::default()),
            Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) => Self::Slices(Table::default()),
            Algorithm::Concurrency { .. } => Self::Permits(Table::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{self as limiter, BucketId, Quota};
    use tollgate_raft::codec::decode;

    use super::*;
    use crate::encoding_3::algorithm::Pace;

    const SECOND: i64 = 1_000_000_000;
    const LIMIT: LimitId = LimitId(3);

    fn at(seconds: i64) -> ShardTime {
        ShardTime::from_nanos(seconds * SECOND)
    }

    fn stamp(seconds: i64) -> Stamp {
        Stamp { at: at(seconds), ..Stamp::default() }
    }

    fn key() -> Key {
        Key::from_bits(7)
    }

    fn bucket(interval_s: i64) -> Algorithm {
        Algorithm::TokenBucket(Pace(limiter::Pace::new(1, interval_s * SECOND, 10).expect("a valid pace")))
    }

    fn window(length_s: i64) -> Algorithm {
        Algorithm::FixedWindow(Quota::new(10, length_s * SECOND).expect("a valid quota"), None)
    }

    fn reshape(seconds: i64, algorithm: Algorithm) -> Command {
        Command::Reshape { leadership: 1, stamp: stamp(seconds), version: 1, shapes: vec![(LIMIT, algorithm)] }
    }

    fn grant(seconds: i64, grants: Grants) -> Command {
        Command::Grant { leadership: 1, stamp: stamp(seconds), grants }
    }

    fn horizon(seconds: i64) -> Command {
        grant(100, Grants { horizon: Some(at(seconds)), ..Grants::default() })
    }

    fn ceiling(seconds: i64) -> Grants {
        Grants { ceilings: vec![(LIMIT, key(), at(seconds))], ..Grants::default() }
    }

    fn slice(units: u64) -> Command {
        let slice = SliceGrant { start: at(100), end: at(110), units };
        grant(100, Grants { slices: vec![(LIMIT, key(), slice)], ..Grants::default() })
    }

    fn replayed(algorithm: Algorithm, commands: Vec<Command>) -> State {
        let mut state = State::default();
        state.execute(Command::TakeOver { stamp: stamp(100) });
        state.execute(reshape(100, algorithm));
        commands.into_iter().for_each(|command| state.execute(command));
        state
    }

    #[test]
    fn first_takeover_after_the_conversion_counts_all_grants_as_used() {
        let hand_over = Command::HandOver { leadership: 1, stamp: stamp(100) };
        let stale = Command::Grant { leadership: 0, stamp: stamp(100), grants: ceiling(100) };
        let reset = grant(100, Grants { reset: vec![(LIMIT, key())], ..Grants::default() });
        for (case, algorithm, commands, remaining) in [
            ("ceiling", bucket(1), vec![grant(100, ceiling(104))], 6),
            ("horizon", bucket(1), vec![horizon(102)], 8),
            ("handover", bucket(1), vec![horizon(102), hand_over], 10),
            ("stale grant", bucket(1), vec![grant(100, ceiling(104)), stale], 6),
            ("reset", bucket(1), vec![grant(100, ceiling(104)), reset], 10),
            ("ceiling, slower pace", bucket(1), vec![grant(100, ceiling(104)), reshape(100, bucket(60))], 6),
            ("horizon, slower pace", bucket(1), vec![horizon(102), reshape(100, bucket(60))], 8),
            ("slice", window(10), vec![slice(3), slice(4)], 6),
            (
                "slice, longer window",
                window(10),
                vec![slice(4), reshape(105, window(1_000)), grant(500, ceiling(0))],
                6,
            ),
            ("slice, other kind", window(10), vec![slice(4), reshape(100, bucket(1))], 10),
        ] {
            let old = replayed(algorithm, commands);
            let mut state: limiter::State = decode(&old.converted()).expect("the conversion decodes");
            state.apply(&limiter::Command::TakeOver { stamp: old.stamp, node: 1 });
            let found = state.remaining(BucketId::new(LIMIT.converted(), key()), old.stamp.at);
            assert_eq!(found, Some(remaining), "{case}");
        }
    }

    #[test]
    fn conversion_is_the_same_whether_or_not_expired_grants_were_swept() {
        let later = || grant(200, Grants::default());
        let settled = grant(100, Grants { settled: vec![(key(), at(150))], ..ceiling(104) });
        for (algorithm, unswept, swept) in [
            (bucket(1), vec![settled, later()], vec![later()]),
            (window(10), vec![slice(4), later()], vec![later()]),
            (window(10), vec![slice(4), reshape(200, window(1_000))], vec![reshape(200, window(1_000))]),
        ] {
            assert_eq!(replayed(algorithm, unswept).converted(), replayed(algorithm, swept).converted());
        }
    }
}
