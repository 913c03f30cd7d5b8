//! Tests Raft groups over an in-memory network, using small state machines that are independent of Tollgate's.

mod cluster;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, Store, StoreError, Table};
use tollgate_raft::{Machine, ProposeError, StoredGroup, StoredMachine, leadership};

use cluster::{Cluster, InMemory, InRecords};

/// A sum that commands add to, and that they return.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
struct Sum(i64);

impl Machine for Sum {
    type Command = i64;
    type Applied = i64;
    type Reading = ();

    fn apply(&mut self, addend: &i64) -> i64 {
        self.0 += addend;
        self.0
    }

    fn encoded_bytes(&self) -> usize {
        8
    }
}

/// Lines of text, which return their number. Its clock counts how often it was read.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
struct Lines(Vec<String>);

impl Machine for Lines {
    type Command = String;
    type Applied = usize;
    type Reading = u64;

    fn apply(&mut self, line: &String) -> usize {
        self.0.push(line.clone());
        self.0.len()
    }

    fn encoded_bytes(&self) -> usize {
        self.0.iter().map(String::len).sum()
    }
}

/// Lines of text on a disk, which return their number.
#[derive(Debug)]
struct Pages;

const PAGES: Table<u64, String> = Table::new(1);

impl StoredMachine for Pages {
    type Command = String;
    type Applied = u64;
    type Reading = ();

    fn apply(store: &mut dyn Store, _index: u64, line: &String) -> Result<u64, StoreError> {
        let number = count(store.as_read())? + 1;
        PAGES.put(store, &number, line)?;
        Ok(number)
    }
}

fn count(store: &dyn Read) -> Result<u64, StoreError> {
    let mut last = 0;
    PAGES.scan(store, &(), None, |number, _| {
        last = number;
        ControlFlow::Continue(())
    })?;
    Ok(last)
}

/// Returns whether a replica has so many lines.
fn has_lines(lines: u64) -> impl Fn(&StoredGroup<Pages>) -> bool {
    move |group| count(&*group.state().view().expect("memory can be read")).expect("memory can be read") == lines
}

#[tokio::test]
async fn a_state_on_disk_recovers_from_its_last_sync_and_the_log() {
    let mut cluster = Cluster::start(3, InRecords::<Pages>(|| ())).await;
    for number in 1..=5 {
        assert_eq!(cluster.propose(format!("line {number}")).await, number);
    }
    cluster.until("all have the lines", has_lines(5)).await;
    let hashes: BTreeSet<_> = cluster.groups.values().map(|group| group.state().fingerprint(|_| true)).collect();
    assert_eq!(hashes.len(), 1, "{hashes:?}");

    // What was synced when the log was cut is not in the log any more.
    cluster.groups[&2].compact(true).await;
    let last = cluster.propose("the last".to_owned()).await;
    cluster.until("all have it", has_lines(last)).await;
    cluster.crash(2).await;
    cluster.open(2).await;
    cluster.until("node 2 has them again", has_lines(last)).await;
}

#[tokio::test]
async fn a_leaders_blank_entry_records_no_arrival() {
    let cluster = Cluster::start(1, InRecords::<Pages>(|| ())).await;
    cluster.leader().await;
    let group = &cluster.groups[&1];
    group.caught_up(group.leadership().expect("it leads")).await;
    assert!(group.state().last_arrival().is_none(), "there was none yet");
    cluster.propose("a line".to_owned()).await;
    assert!(group.state().last_arrival().is_some());
}

#[tokio::test]
async fn a_new_member_is_sent_the_records_in_parts() {
    let mut cluster = Cluster::start(1, InRecords::<Pages>(|| ())).await;
    for number in 0..40 {
        cluster.propose(format!("{number:060000}")).await;
    }
    cluster.groups[&1].compact(true).await;
    cluster.add(2).await;
    let members = BTreeSet::from([1, 2]);
    cluster.groups[&1].change_members(&members, &BTreeSet::new()).await.expect("node 2 is there");
    cluster.until("node 2 has all lines", has_lines(40)).await;
    assert_eq!(cluster.propose("one more".to_owned()).await, 41);
    cluster.until("it goes on", has_lines(41)).await;
}

#[tokio::test]
async fn a_group_replicates_any_state_machine() {
    let sums = Cluster::start(3, InMemory::<Sum>(|| ())).await;
    assert_eq!(sums.propose(40).await, 40);
    assert_eq!(sums.propose(2).await, 42);
    sums.until("all have applied it", |group| group.state().read(|sum| *sum == Sum(42))).await;

    let lines = Cluster::start(3, InMemory::<Lines>(|| 0)).await;
    assert_eq!(lines.propose("one".to_owned()).await, 1);
    assert_eq!(lines.propose("two".to_owned()).await, 2);
    let expected = Lines(vec!["one".to_owned(), "two".to_owned()]);
    lines.until("all have applied it", |group| group.state().read(|lines| *lines == expected)).await;
}

#[tokio::test]
async fn a_proposal_under_another_leadership_is_rejected() {
    let cluster = Cluster::start(3, InMemory::<Sum>(|| ())).await;
    let leader = cluster.leader().await;
    let group = &cluster.groups[&leader];
    let term = group.term();
    for (claim, other) in [("of a later term", leadership(term + 1, leader)), ("of another node", leadership(term, 99))]
    {
        let rejected = group.propose(other, &7).await;
        assert!(matches!(rejected, Err(ProposeError::NotLeader)), "{claim}: {rejected:?}");
    }
    assert_eq!(cluster.propose(1).await, 1, "none of them was applied");
}

#[tokio::test]
async fn a_group_survives_its_leader_which_catches_up_after_a_restart() {
    let mut cluster = Cluster::start(3, InMemory::<Sum>(|| ())).await;
    assert_eq!(cluster.propose(5).await, 5);
    let first = cluster.leader().await;
    cluster.stop(first).await;
    assert_ne!(cluster.leader().await, first);
    assert_eq!(cluster.propose(6).await, 11);

    cluster.open(first).await;
    cluster.until("the first leader has caught up", |group| group.state().read(|sum| *sum == Sum(11))).await;
}

#[tokio::test]
async fn a_new_member_receives_purged_entries_as_a_snapshot() {
    let mut cluster = Cluster::start(1, InMemory::<Lines>(|| 0)).await;
    for number in 0..100 {
        cluster.propose(format!("{number:01000}")).await;
    }
    let group = &cluster.groups[&1];
    group.compact(true).await;
    cluster.add(2).await;
    let members = BTreeSet::from([1, 2]);
    cluster.groups[&1].change_members(&members, &BTreeSet::new()).await.expect("node 2 is there");
    cluster.until("node 2 has all lines", |group| group.state().read(|lines| lines.0.len() == 100)).await;
    assert_eq!(cluster.groups[&1].voters(), members);
}

#[tokio::test]
async fn the_last_arrival_does_not_survive_a_restart() {
    let mut cluster = Cluster::start(1, InMemory::<Lines>(|| 7)).await;
    cluster.propose("one".to_owned()).await;
    let arrival = |cluster: &Cluster<InMemory<Lines>>| cluster.groups[&1].state().read_arrival(|lines| lines.0.len());
    let (lines, arrived) = arrival(&cluster);
    let arrived = arrived.expect("it arrived in this process");
    assert_eq!((lines, arrived.at, arrived.is_from_proposer), (1, 7, true));

    cluster.stop(1).await;
    cluster.open(1).await;
    cluster.until("the log is applied again", |group| group.state().read(|lines| lines.0.len() == 1)).await;
    assert!(arrival(&cluster).1.is_none(), "it was in the log already");
}
