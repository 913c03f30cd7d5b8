//! Applies the entries in encoding 3 to an old state, in front of the group's live state.
//!
//! A conversion copies the whole state, so it does not follow each old command. The live state receives one when the
//! group has opened, and at each entry without a command. Every leadership begins with such an entry, so a leader's state
//! is complete. In between, a follower's state lags.
//!
//! # Invariants
//!
//! - While more old commands may follow, a snapshot holds the old state.
//! - The conversion is permanent: an old command can only continue an old state or begin an empty one.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::watch;
use tollgate_raft::Position;
use tollgate_raft::codec::{self, DecodeError};
use tollgate_raft::group_state::{
    EntryContent, GroupState, Install, LogId, Payload, ReplicatedState, SnapshotMeta, SnapshotSource, StoredMembership,
};
use tollgate_storage::Progress;

use super::old_state::{OldState, VERSION, is_old};

pub(crate) struct Replay {
    live: Arc<dyn ReplicatedState>,
    new_state: fn() -> Box<dyn OldState>,
    /// Locked for writing only by old data, so that a snapshot delays no other entry.
    old: RwLock<Option<Old>>,
    /// Whether there is an old state, and the live one may still change without a later command.
    is_replaying: Arc<AtomicBool>,
    /// Whether the live state has a later command or snapshot.
    is_converted: AtomicBool,
    /// Whether the latest snapshot predates the conversion.
    is_unsaved: AtomicBool,
}

struct Old {
    state: Box<dyn OldState>,
    position: Position,
}

impl Old {
    /// Completes a snapshot, which is a state followed by its position.
    fn snapshot_of(&self, mut state: Vec<u8>) -> Vec<u8> {
        state.extend_from_slice(&codec::encode(&self.position)[1..]);
        state
    }

    fn convert_into(&self, live: &Arc<dyn ReplicatedState>) -> io::Result<Install> {
        Arc::clone(live).decode(&self.snapshot_of(self.state.converted()))
    }
}

impl Replay {
    pub(crate) fn new(
        live: Arc<dyn ReplicatedState>,
        new_state: fn() -> Box<dyn OldState>,
        is_replaying: Arc<AtomicBool>,
    ) -> Self {
        let (is_converted, is_unsaved) = Default::default();
        Self { live, new_state, old: RwLock::default(), is_replaying, is_converted, is_unsaved }
    }

    fn apply_old(&self, log_id: LogId, content: &EntryContent) -> io::Result<Payload> {
        if self.is_converted.load(Ordering::Relaxed) {
            return Err(DecodeError::Version { found: VERSION }.into());
        }
        let mut locked = self.old.write();
        let old = locked.get_or_insert_with(|| {
            let (applied, membership) = self.live.applied();
            Old { state: (self.new_state)(), position: Position { applied, membership } }
        });
        self.is_replaying.store(true, Ordering::Relaxed);

        old.position.advance(log_id, content);
        match content {
            EntryContent::Normal(command) => old.state.apply(&command.0)?,
            EntryContent::Blank | EntryContent::Membership(_) => old.convert_into(&self.live)?(SnapshotSource::Disk),
        }
        Ok(Payload::default())
    }

    /// Replaces the live state, and the old one behind it.
    fn install(&self, install: Install, source: SnapshotSource, old: Option<Old>) {
        let mut locked = self.old.write();
        install(source);
        self.is_replaying.store(old.is_some(), Ordering::Relaxed);
        self.is_converted.store(old.is_none(), Ordering::Relaxed);
        *locked = old;
    }
}

impl GroupState for Replay {
    fn applied(&self) -> (Option<LogId>, StoredMembership) {
        match &*self.old.read() {
            Some(old) => (old.position.applied, old.position.membership.clone()),
            None => self.live.applied(),
        }
    }

    fn encoded_bytes(&self) -> usize {
        self.live.encoded_bytes()
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.live.watch()
    }

    fn needs_snapshot(&self) -> bool {
        self.is_unsaved.load(Ordering::Relaxed)
    }
}

impl ReplicatedState for Replay {
    fn prepare(&self, command: Payload) -> Option<Payload> {
        self.live.prepare(command)
    }

    fn apply(&self, log_id: LogId, content: &EntryContent, is_wanted: bool) -> io::Result<Payload> {
        let is_replaying = self.is_replaying.load(Ordering::Relaxed);
        match content {
            EntryContent::Normal(command) if is_old(&command.0) => return self.apply_old(log_id, content),
            EntryContent::Normal(_) if is_replaying => {
                let converted = self.old.read().as_ref().map(|old| old.convert_into(&self.live)).transpose()?;
                converted.into_iter().for_each(|install| self.install(install, SnapshotSource::Disk, None));
                self.is_unsaved.store(true, Ordering::Relaxed);
            }
            EntryContent::Normal(_) => self.is_converted.store(true, Ordering::Relaxed),
            EntryContent::Blank | EntryContent::Membership(_) if is_replaying => {
                return self.apply_old(log_id, content);
            }
            EntryContent::Blank | EntryContent::Membership(_) => {}
        }
        self.live.apply(log_id, content, is_wanted)
    }

    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes) {
        let locked = self.old.read();
        if let Some(old) = &*locked {
            return (old.position.snapshot_meta(), old.snapshot_of(old.state.save()).into());
        }
        self.is_unsaved.store(false, Ordering::Relaxed);
        self.live.snapshot(progress)
    }

    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install> {
        let (install, old) = if is_old(snapshot) {
            let mut state = (self.new_state)();
            let read = state.load(snapshot)?;
            let old = Old { state, position: codec::decode(&[&[codec::VERSION], &snapshot[read..]].concat())? };
            (old.convert_into(&self.live)?, Some(old))
        } else {
            (Arc::clone(&self.live).decode(snapshot)?, None)
        };
        Ok(Box::new(move |source| self.install(install, source, old)))
    }

    fn finish_opening(&self) -> io::Result<()> {
        // The lock keeps out the entries that Raft may already be applying.
        if let Some(old) = &*self.old.write() {
            old.convert_into(&self.live)?(SnapshotSource::Disk);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tollgate_raft::leadership;

    use super::*;
    use crate::encoding_3::old_state;

    /// Adds up its commands.
    #[derive(Default)]
    struct Sum(Mutex<(u64, Position)>);

    impl GroupState for Sum {
        fn applied(&self) -> (Option<LogId>, StoredMembership) {
            (self.0.lock().1.applied, StoredMembership::default())
        }

        fn encoded_bytes(&self) -> usize {
            0
        }

        fn watch(&self) -> watch::Receiver<u64> {
            watch::channel(0).1
        }
    }

    impl ReplicatedState for Sum {
        fn apply(&self, log_id: LogId, content: &EntryContent, _is_wanted: bool) -> io::Result<Payload> {
            let (sum, position) = &mut *self.0.lock();
            position.advance(log_id, content);
            if let EntryContent::Normal(command) = content {
                *sum += codec::decode::<u64>(&command.0)?;
            }
            Ok(Payload::default())
        }

        fn snapshot(&self, _progress: Progress<'_>) -> (SnapshotMeta, Bytes) {
            let state = self.0.lock();
            (state.1.snapshot_meta(), codec::encode(&*state).into())
        }

        fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install> {
            let decoded = codec::decode(snapshot)?;
            Ok(Box::new(move |_| *self.0.lock() = decoded))
        }
    }

    /// Takes each command as a decimal digit, so old and current rules give different results.
    struct Digits(u32);

    impl OldState for Digits {
        fn load(&mut self, snapshot: &[u8]) -> Result<usize, DecodeError> {
            let length;
            (self.0, length) = old_state::decode_prefix(snapshot)?;
            Ok(length)
        }

        fn save(&self) -> Vec<u8> {
            old_state::encode(&self.0)
        }

        fn apply(&mut self, command: &[u8]) -> Result<(), DecodeError> {
            self.0 = self.0 * 10 + old_state::decode::<u32>(command)?;
            Ok(())
        }

        fn converted(&self) -> Vec<u8> {
            codec::encode(&u64::from(self.0))
        }
    }

    fn open() -> (Arc<Replay>, Arc<Sum>) {
        let sum = Arc::new(Sum::default());
        (Arc::new(Replay::new(Arc::clone(&sum) as _, || Box::new(Digits(0)), Arc::default())), sum)
    }

    fn apply(replay: &Replay, index: usize, command: Option<&Vec<u8>>) -> io::Result<Payload> {
        let content = command.map_or(EntryContent::Blank, |bytes| EntryContent::Normal(Payload(bytes.clone().into())));
        replay.apply(LogId::new(leadership(1, 1), index as u64), &content, false)
    }

    #[test]
    fn an_old_command_after_a_current_one_is_rejected_and_keeps_the_state() {
        let (replay, sum) = open();
        apply(&replay, 0, Some(&codec::encode(&5_u64))).expect("the command decodes");
        let error = apply(&replay, 1, Some(&old_state::encode(&1_u32))).expect_err("the state is already current");
        assert!(error.to_string().starts_with("encoded in format 3"), "{error}");
        assert_eq!(sum.0.lock().0, 5);
    }

    #[test]
    fn the_migrated_state_does_not_depend_on_the_index_of_the_snapshot() {
        let (old, current) = (|digit: u32| Some(old_state::encode(&digit)), |units: u64| Some(codec::encode(&units)));
        let log = [None, old(1), None, old(2), None, current(5), current(1)];
        let sums = [Some(0), None, Some(1), None, Some(12), Some(17), Some(18)];
        for restart_at in 2..log.len() {
            let (mut replay, mut sum) = open();
            for (index, (command, expected)) in log.iter().zip(sums).enumerate() {
                if index == restart_at {
                    let (_, snapshot) = replay.snapshot(&mut |_| ());
                    (replay, sum) = open();
                    Arc::clone(&replay).decode(&snapshot).expect("the snapshot decodes")(SnapshotSource::Disk);
                }
                apply(&replay, index, command.as_ref()).expect("the command decodes");
                assert_eq!(replay.applied().0.map(|applied| applied.index), Some(index as u64));
                assert!(expected.is_none_or(|expected| sum.0.lock().0 == expected), "{index}, restart at {restart_at}");
                assert_eq!(replay.is_replaying.load(Ordering::Relaxed), (1..5).contains(&index));
            }
            assert_eq!(replay.needs_snapshot(), restart_at <= 5);
        }
    }
}
