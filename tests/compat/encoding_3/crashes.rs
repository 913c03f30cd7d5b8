//! Tests the migration from encoding 3 under crashes, and on replicas whose data differs.

use tokio::time::timeout;
use tollgate_limiter::Costs;
use tollgate_node::{ENCODING_VERSION, SettleReservationError};
use tollgate_storage::{GroupId, LogBatch, MemoryStorage, MetadataKey, Storage};

use super::disk::{done, old_groups, snapshot_encoding};
use super::fixture::Fixture;
use super::in_process::{DEADLINE, Machines};

const NO_OUTAGE: usize = usize::MAX;

/// Cuts the power after every `step`th write of the migration in turn, and restarts.
fn check_outages(name: &str, step: usize) {
    let fixture = Fixture::unpack(name);
    let (recorded, nodes) = (Machines::load(&fixture), fixture.nodes());
    for writes in (0..).step_by(step) {
        let mut machines = recorded.fork();
        let has_finished = machines.run(writes, async |cluster| cluster.migrate(&nodes).await);
        for node in &nodes {
            assert_untouched_or_fenced(&recorded.data[node], &machines.data[node]);
        }

        eprintln!("restarting after {writes} writes");
        machines.run(NO_OUTAGE, async |cluster| {
            cluster.migrate(&nodes).await;
            cluster.assert_intact().await;
        });
        if has_finished {
            assert!(writes > 10, "the outages did not interrupt the migration");
            return;
        }
    }
}

/// The old version reads the identity first. If it can still decode that, it must find its own data.
fn assert_untouched_or_fenced(before: &MemoryStorage, after: &MemoryStorage) {
    let identity = after.metadata(GroupId(0), MetadataKey::Identity).expect("the node has an identity");
    let summary = |data: &MemoryStorage, group| {
        (data.log_bounds(group), MetadataKey::ALL.map(|key| data.metadata(group, key)), snapshot_encoding(data, group))
    };
    if identity[0] != ENCODING_VERSION {
        old_groups().for_each(|group| assert_eq!(summary(before, group), summary(after, group)));
    }
}

#[test]
fn single_node_survives_a_crash_after_every_write() {
    check_outages("single", 1);
}

#[test]
fn cluster_survives_crashes_throughout_the_migration() {
    check_outages("replaced", 17);
}

#[test]
fn replicas_with_different_logs_converge_whichever_majority_starts_first() {
    let fixture = Fixture::unpack("crashed");
    let recorded = Machines::load(&fixture);
    let end = |node, group| recorded.data[&node].log_bounds(group).map(|bounds| *bounds.end());
    for group in old_groups() {
        assert_eq!([1, 2].map(|node| snapshot_encoding(&recorded.data[&node], group)), [Some(3), None]);
        assert!(end(3, group) < end(2, group), "node 3 lags");
    }
    assert!(old_groups().any(|group| end(2, group) < end(1, group)), "node 1 has uncommitted entries");

    for (first, last) in [([1, 2], 3), ([1, 3], 2), ([2, 3], 1)] {
        recorded.fork().run(NO_OUTAGE, async |cluster| {
            cluster.migrate(&first).await;
            cluster.assert_intact().await;
            cluster.migrate(&[last]).await;
            cluster.assert_intact().await;
        });
    }
}

#[test]
fn lagging_replica_catches_up_from_an_old_snapshot() {
    let fixture = Fixture::unpack("crashed");
    let mut machines = Machines::load(&fixture);

    // Node 2 keeps its vote and its first entry. Node 1 can commit nothing before it has sent its snapshots.
    let (recorded, lagging) = (&machines.data[&2], MemoryStorage::new());
    let mut batch = LogBatch::new();
    for group in old_groups() {
        let (_, first) = done(recorded.entries(group, 0..1)).remove(0);
        batch.append(group, 0, vec![first]);
        for key in [MetadataKey::Vote, MetadataKey::Identity] {
            recorded.metadata(group, key).map(|value| batch.put_metadata(group, key, value));
        }
    }
    done(lagging.write(batch));
    machines.data.insert(2, lagging);

    machines.run(NO_OUTAGE, async |cluster| {
        cluster.migrate(&[1, 2]).await;
        cluster.assert_intact().await;
    });
}

#[test]
fn node_does_not_start_before_a_majority_is_upgraded() {
    let fixture = Fixture::unpack("replaced");
    let mut machines = Machines::load(&fixture);
    machines.run(NO_OUTAGE, async |cluster| assert!(timeout(DEADLINE, cluster.start(1)).await.is_err()));
    machines.run(NO_OUTAGE, async |cluster| {
        cluster.migrate(&[1, 2]).await;
        cluster.assert_intact().await;
    });
}

#[test]
fn old_reservations_are_settled_once_and_refill_nothing() {
    let fixture = Fixture::unpack("single");
    Machines::load(&fixture).run(NO_OUTAGE, async |cluster| {
        cluster.migrate(&[1]).await;
        let settle = async |name: &str, actual| {
            let settled = cluster.any_node().settle(&fixture.expected.reservations[name], Costs::of_requests(actual));
            settled.await.map(|units| (units[0].reserved, units[0].returned, units[0].charged))
        };

        // Each reservation holds 2 of 5 units.
        for (name, limit, actual, outcome, remaining) in [
            ("open", "token", 3, Ok((2, 0, 1)), 2),
            ("unused", "sliding", 0, Ok((2, 0, 0)), 3),
            ("permit", "permits", 2, Ok((2, 2, 0)), 5),
            ("settled", "fixed", 0, Err(SettleReservationError::AlreadySettled), 2),
        ] {
            assert_eq!(settle(name, actual).await, outcome, "{name}");
            assert_eq!(settle(name, actual).await, Err(SettleReservationError::AlreadySettled), "{name}");
            assert_eq!(cluster.remaining(limit, name).await, remaining, "{name}");
        }
    });
}
