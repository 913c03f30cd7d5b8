//! Moves and snapshots of shards, applied directly to the states of their groups.

use super::*;
use crate::codec::decode;
use crate::group_state::SnapshotSource;
use crate::machine::Machine;
use crate::tests::harness::Text;
use crate::type_config::leadership;

/// A text may move unless it ends in `!`.
impl ShardMachine for Text {
    type Departure = String;

    fn apply_shared(&mut self, command: &String) {
        self.apply(command);
    }

    fn may_move(&self) -> bool {
        !self.0.ends_with('!')
    }

    fn arrive(&mut self, departure: &String) {
        self.apply(departure);
    }
}

type State = Sharded<Text>;

fn open(first: &[u32], snapshot: Option<&[u8]>) -> State {
    let state = Sharded::new(first, Arc::new(Arrivals::new(Arc::new(|| ()))));
    snapshot.inspect(|snapshot| state.restore(snapshot::decode(snapshot).expect("the snapshot decodes"), None));
    state
}

fn apply_entry(state: &State, entry: Vec<u8>) -> Vec<Outcome<Text>> {
    let index = state.applied().0.map_or(0, |applied| applied.index + 1);
    let content = EntryPayload::Normal(Payload(entry.into()));
    let outcomes = state.apply(LogId::new(leadership(1, 1), index), &content, true).expect("the entry decodes");
    decode(&outcomes.0).expect("the outcomes decode")
}

/// Returns `None` for a command that was applied.
fn apply(state: &State, shard: u32, moves: u32, operation: Operation<Text>) -> Option<Residence> {
    match apply_entry(state, encode_entry(&Item { shard, moves, operation }))[..] {
        [Outcome::Resides(residence)] => Some(residence),
        _ => None,
    }
}

fn command(text: &str) -> Operation<Text> {
    Operation::Command(text.to_owned())
}

fn text(state: &State, shard: u32) -> Option<String> {
    Some(state.shard(shard)?.state.read(|text| text.0.clone()))
}

/// Seals a shard, and returns all its pieces.
fn seal(source: &State, shard: u32, moves: u32) -> Vec<Piece<String>> {
    apply(source, shard, moves, Operation::Seal { to: 9 });
    let export = source.export(shard, moves).expect("the shard is sealed");
    let next = |last: &Piece<String>| {
        last.end.is_none().then(|| export.piece(last.offset + last.bytes.len() as u64, ">".to_owned()))
    };
    std::iter::successors(Some(export.piece(0, ">".to_owned())), next).collect()
}

fn import(target: &State, shard: u32, moves: u32, pieces: &[Piece<String>]) -> Option<Residence> {
    pieces.iter().filter_map(|piece| apply(target, shard, moves, Operation::Import(piece.clone()))).last()
}

#[test]
fn a_shard_takes_commands_in_one_group_at_a_time_however_often_a_step_is_repeated() {
    let (first, second) = (open(&[3], None), open(&[4], None));
    apply(&first, 3, 0, command("a"));
    let outward = seal(&first, 3, 0);

    // No command changes a sealed shard, and the target does not have it yet.
    apply(&first, 3, 0, Operation::SoleCommand("x".to_owned()));
    assert!(apply(&first, 3, 0, command("x")).is_some() && apply(&second, 3, 1, command("x")).is_some());
    import(&second, 3, 1, &outward);
    assert_eq!(apply(&second, 3, 1, command("b")), None);
    import(&second, 3, 1, &outward);
    assert_eq!([text(&first, 3), text(&second, 3)], [Some("a".to_owned()), Some("a>b".to_owned())]);

    // The shard returns before its first copy was dropped. Every late step of the first move then arrives.
    let back = seal(&second, 3, 1);
    import(&first, 3, 2, &back);
    apply(&second, 3, 1, Operation::Drop);
    for operation in [Operation::Drop, Operation::Seal { to: 9 }, command("x")] {
        apply(&first, 3, 0, operation);
    }
    assert!(import(&second, 3, 1, &outward).is_some_and(|residence| residence.has_opened(1)));
    assert_eq!(apply(&first, 3, 2, command("c")), None);
    assert_eq!([text(&first, 3), text(&second, 3)], [Some("a>b>c".to_owned()), None]);
}

#[test]
fn a_late_drop_of_an_earlier_move_keeps_the_only_copy_of_a_later_one() {
    let (first, second) = (open(&[3], None), open(&[4], None));
    apply(&first, 3, 0, command("a"));
    import(&second, 3, 1, &seal(&first, 3, 0));
    import(&first, 3, 2, &seal(&second, 3, 1));
    seal(&first, 3, 2);

    assert_eq!(apply(&first, 3, 0, Operation::Drop), Some(Residence { moves: 2, stage: Stage::Sealed { to: 9 } }));
    import(&second, 3, 3, &seal(&first, 3, 2));
    assert_eq!(text(&second, 3).as_deref(), Some("a>>>"));
}

#[test]
fn a_shard_that_could_lose_something_is_not_sealed_and_an_open_one_is_not_dropped() {
    let state = open(&[1], None);
    apply(&state, 1, 0, command("!"));
    for operation in [Operation::Seal { to: 9 }, Operation::Drop] {
        assert_eq!(apply(&state, 1, 0, operation), Some(Residence::FIRST));
    }
    assert!(state.export(1, 0).is_none());
}

#[test]
fn a_copy_continues_after_lost_and_repeated_pieces_and_a_restart_and_rejects_foreign_pieces() {
    let (source, first) = (open(&[1, 2], None), []);
    let large = "a".repeat(600_000);
    apply(&source, 1, 0, command(&large));
    apply(&source, 2, 0, command(&"b".repeat(600_000)));
    let ([a, b, c], foreign) = (seal(&source, 1, 0).try_into().expect("three pieces"), seal(&source, 2, 0));
    let arriving = |received| Some(Residence { moves: 1, stage: Stage::Arriving { received } });

    let target = open(&first, None);
    assert_eq!(import(&target, 1, 1, &[a.clone(), foreign[1].clone(), c.clone()]), arriving(0));
    assert_eq!(import(&target, 1, 1, &[a.clone(), a, c.clone()]), arriving(b.offset));
    assert!(!target.is_empty() && target.shards().is_empty());

    let restarted = open(&first, Some(&target.snapshot(&mut |_| ()).1));
    import(&restarted, 1, 1, &[b, c]);
    assert_eq!(text(&restarted, 1), Some(large + ">"));
}

#[test]
fn entries_that_are_applied_during_a_snapshot_take_effect_once() {
    let first = [1, 2];
    let both = || {
        let items = [1, 2].map(|shard| Item { shard, moves: 0, operation: command("b") });
        items.iter().fold(entry::begin(0), entry::append)
    };
    let state = open(&first, None);
    apply(&state, 1, 0, command(&"a".repeat(10_000)));

    // The first shard reports progress while it is encoded, before the second is copied.
    let (meta, snapshot) = state.snapshot(&mut |_| drop(apply_entry(&state, both())));
    assert_eq!((meta.last_log_id.map(|id| id.index), text(&state, 2).as_deref()), (Some(0), Some("b")));

    let installed = Arc::new(open(&first, None));
    Arc::clone(&installed).decode(&snapshot).expect("the snapshot decodes")(SnapshotSource::Leader);
    let restored = open(&first, Some(&snapshot));
    let saved_again = open(&first, Some(&restored.snapshot(&mut |_| ()).1));
    for replica in [&*installed, &restored, &saved_again] {
        assert_eq!(replica.fingerprint(|_| true), None);
        apply_entry(replica, both());
        assert_eq!(replica.fingerprint(|_| true), Some(state.fingerprint(|_| true).expect("it is consistent")));
    }
}

#[test]
fn an_installed_snapshot_removes_the_shards_that_it_lacks() {
    let (state, replica) = (open(&[1], None), Arc::new(open(&[1, 2], None)));
    apply(&state, 1, 0, command("abc"));
    let kept = replica.shard(1).expect("it is here");
    Arc::clone(&replica).decode(&state.snapshot(&mut |_| ()).1).expect("the snapshot decodes")(SnapshotSource::Leader);
    assert_eq!((kept.state.read(|text| text.0.clone()).as_str(), text(&replica, 2)), ("abc", None));
    assert_eq!(replica.encoded_bytes(), 3);
}

#[test]
fn a_shard_that_has_left_does_not_return_with_a_restart() {
    let state = open(&[3], None);
    seal(&state, 3, 0);
    apply(&state, 3, 0, Operation::Drop);
    assert!(open(&[3], Some(&state.snapshot(&mut |_| ()).1)).is_empty());
}

#[test]
fn the_encoding_of_entries_is_stable() {
    let piece = Piece { offset: 2, bytes: Bytes::from_static(b"p"), end: Some((3, "d".to_owned())) };
    let operations = [command("c"), Operation::Seal { to: 1 }, Operation::Import(piece), Operation::Drop];
    let items = operations.map(|operation| Item { shard: 5, moves: 6, operation });
    let expected = [
        "ff",
        "0b 05000000 06000000 00000000 010000000000000063",
        "0b 05000000 06000000 01000000 01000000",
        "0b 05000000 06000000 02000000 0200000000000000 010000000000000070 01 03000000000000000000000000000000 010000000000000064",
        "0b 05000000 06000000 03000000",
    ];
    assert_eq!(hex(&items.iter().fold(entry::begin(0), entry::append)), expected.concat().replace(' ', ""));
}

#[test]
fn the_encoding_of_snapshots_is_stable() {
    let state = open(&[1, 2, 3], None);
    apply(&state, 1, 0, command("a"));
    seal(&state, 2, 0);
    seal(&state, 3, 0);
    apply(&state, 3, 0, Operation::Drop);
    import(&state, 4, 1, &[Piece { offset: 0, bytes: Bytes::from_static(b"p"), end: None }]);
    let expected = [
        "ff",
        "0b 01 0100000000000000 0100000000000000 0400000000000000 00 0000000000000000 0000000000000000",
        "0b 01000000 0500000000000000 00000000 02000000 0000000000000000 010000000000000061",
        "0b 02000000 0500000000000000 00000000 03000000 09000000 0000000000000000 0000000000000000",
        "0b 03000000 0500000000000000 00000000 00000000 0000000000000000 0000000000000000",
        "0b 04000000 0500000000000000 01000000 01000000 0100000000000000 0100000000000000 010000000000000070 0000000000000000",
    ];
    assert_eq!(hex(&state.snapshot(&mut |_| ()).1), expected.concat().replace(' ', ""));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
