//! Tests request routing, replication and failover of job groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tollgate_jobs::query::{Found, FoundMessage, Query};
use tollgate_jobs::{
    Applied, BatchId, BatchOptions, BatchPhase, CallDetails, CallResult, CallSummary, Change, Completion, Finish,
    LeaseRequest, LeasedMessage, MAX_MESSAGE_BYTES, MessagePhase, NewBatch, NewMessage, Progress, QueueName,
    QueueSettings, Report, WaitCause, WorkerId,
};
use tollgate_storage::StorageHealth;

use super::cluster::{Cluster, took};

const WAIT: Duration = Duration::from_millis(500);

fn queue() -> QueueName {
    QueueName::new("mail").expect("a valid name")
}

fn worker_of(number: u64) -> WorkerId {
    WorkerId { node: 1, random: number }
}

async fn change(cluster: &Cluster, node: u64, group: u8, change: Change) -> Applied {
    cluster.nodes[&node].jobs().change(group, change).await.expect("the group is led")
}

/// Submits a batch at a node.
async fn submit(cluster: &Cluster, node: u64, count: usize) -> BatchId {
    upload(cluster, node, count, BatchOptions::default(), Some(Completion::default())).await
}

async fn upload(
    cluster: &Cluster,
    node: u64,
    count: usize,
    options: BatchOptions,
    completion: Option<Completion>,
) -> BatchId {
    let id = cluster.nodes[&node].jobs().new_batch_id(&queue()).expect("there are groups");
    let batch = NewBatch {
        id,
        queue: queue(),
        tenant: "ann".to_owned(),
        labels: BTreeMap::new(),
        priority: 3,
        delay_ms: 0,
        expires_in_ms: None,
        webhook: None,
        metadata: String::new(),
        protocol: String::new(),
        options,
    };
    let message = NewMessage {
        custom_id: String::new(),
        key: String::new(),
        priority: None,
        delay_ms: 0,
        tokens: 1,
        payload: Bytes::from_static(b"why?"),
    };
    let submission = Change::Submit { batch: Box::new(batch), messages: vec![message; count], completion };
    assert_eq!(change(cluster, node, id.group(), submission).await, Applied::Submitted(id));
    id
}

/// The first request for messages of a worker.
fn request(worker: u64, most: u32) -> LeaseRequest {
    LeaseRequest { queue: queue(), worker: worker_of(worker), most, number: 1 }
}

async fn lease(cluster: &Cluster, node: u64, worker: u64, most: u32) -> Vec<LeasedMessage> {
    match cluster.nodes[&node].jobs().lease(&request(worker, most), WAIT).await {
        Ok(Applied::Leased(messages)) => messages,
        other => panic!("{other:?}"),
    }
}

async fn succeed(cluster: &Cluster, node: u64, leased: &[LeasedMessage]) {
    let report = |leased: &LeasedMessage| Report {
        message: leased.id,
        lease: leased.lease,
        result: CallResult::Succeeded(CallSummary::default(), Bytes::from_static(b"because")),
    };
    let group = leased[0].id.batch.group();
    let reported = change(cluster, node, group, Change::Report(leased.iter().map(report).collect())).await;
    assert_eq!(reported, Applied::Reported(vec![true; leased.len()]));
}

async fn progress(cluster: &Cluster, node: u64, batch: BatchId) -> Progress {
    match cluster.nodes[&node].jobs().query(batch.group(), Query::Batch(batch)).await {
        Ok(Found::Batches(found)) => found.into_iter().next().expect("it was submitted").1,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_continues_on_any_node_after_its_leader_dies() {
    let mut cluster = Cluster::start_with_jobs(3, 2).await;
    let group = cluster.nodes[&1].jobs().group_of(&queue()).expect("there are groups");
    let put = Change::PutQueue { queue: queue(), settings: Box::default(), exists: None };
    assert_eq!(change(&cluster, 1, group, put).await, Applied::Created);
    let batch = submit(&cluster, 2, 20).await;
    let first = lease(&cluster, 3, 7, 8).await;
    assert_eq!(first.len(), 8);

    // Each node dies once and comes back, the leader among them; what it had applied and not synced is in the log.
    for (node, target) in [(1, 2), (2, 3), (3, 1)] {
        cluster.kill(node).await;
        let leased = lease_again(&cluster, target, 8 + node).await;
        succeed(&cluster, target, &leased).await;
        cluster.start_nodes(&[node]).await;
    }
    succeed(&cluster, 1, &first).await;
    let last = lease(&cluster, 1, 20, 9).await;
    assert_eq!(last.len(), 3);
    succeed(&cluster, 2, &last).await;

    let ended = progress(&cluster, 3, batch).await;
    assert_eq!((ended.ended.succeeded, ended.messages()), (20, 20), "{ended:?}");
    assert!(matches!(ended.phase, BatchPhase::Finalizing | BatchPhase::Ended), "{ended:?}");
    cluster.until("all replicas are the same", same_states).await;
}

#[tokio::test(start_paused = true)]
async fn a_query_that_went_to_a_dead_leader_goes_to_the_next_as_soon_as_that_is_elected() {
    let mut cluster = Cluster::start_with_jobs(3, 1).await;
    let put = Change::PutQueue { queue: queue(), settings: Box::default(), exists: None };
    assert_eq!(change(&cluster, 1, 0, put).await, Applied::Created);
    let batch = submit(&cluster, 1, 2).await;
    let leader = (1..=3).find(|node| cluster.nodes[node].jobs().leads(0)).expect("it has made changes");
    cluster.kill(leader).await;

    let sent = tokio::time::Instant::now();
    assert_eq!(progress(&cluster, leader % 3 + 1, batch).await.messages(), 2);
    assert!(sent.elapsed() < Duration::from_secs(3), "after {:?}", sent.elapsed());
}

#[tokio::test(start_paused = true)]
async fn adding_workers_is_not_retried_when_the_leader_stops_responding() {
    let cluster = Cluster::start_with_jobs(3, 1).await;
    let put = Change::PutQueue { queue: queue(), settings: Box::default(), exists: None };
    assert_eq!(change(&cluster, 1, 0, put).await, Applied::Created);
    let leader = (1..=3).find(|node| cluster.nodes[node].jobs().leads(0)).expect("it has made changes");
    cluster.cut_off(leader);

    // The caller cannot distinguish a lost request from a lost response.
    let other = leader % 3 + 1;
    let added = cluster.nodes[&other].jobs().change(0, Change::AddWorkers(queue(), 8)).await;
    assert!(added.is_err(), "{added:?}");
    assert_eq!(change(&cluster, other, 0, Change::AddWorkers(queue(), 8)).await, Applied::Done);
}

#[tokio::test(start_paused = true)]
async fn a_query_waits_until_its_group_is_led_again() {
    let mut cluster = Cluster::start_with_jobs(3, 1).await;
    let put = Change::PutQueue { queue: queue(), settings: Box::default(), exists: None };
    assert_eq!(change(&cluster, 1, 0, put).await, Applied::Created);
    let batch = submit(&cluster, 1, 2).await;
    for node in 1..=3 {
        cluster.kill(node).await;
    }

    // The nodes have just started: none has been elected yet.
    cluster.start_nodes_unready(&[1, 2, 3]).await;
    assert_eq!(progress(&cluster, 1, batch).await.messages(), 2);
}

/// Requests messages until the group is led again.
async fn lease_again(cluster: &Cluster, node: u64, worker: u64) -> Vec<LeasedMessage> {
    loop {
        if let Ok(Applied::Leased(leased)) = cluster.nodes[&node].jobs().lease(&request(worker, 3), WAIT).await {
            return leased;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn same_states(cluster: &Cluster) -> bool {
    let fingerprints = cluster.nodes.values().map(|node| {
        let of_jobs = node.fingerprints(|_, _| true).into_iter().filter(|one| one.group > 4);
        of_jobs.map(|one| (one.group, one.index, one.bits)).collect::<Vec<_>>()
    });
    fingerprints.collect::<BTreeSet<_>>().len() == 1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_worker_gets_messages_as_soon_as_they_are_ready() {
    let cluster = Cluster::start_with_jobs(1, 1).await;
    let put = Change::PutQueue { queue: queue(), settings: Box::default(), exists: None };
    change(&cluster, 1, 0, put).await;
    let waiting = async {
        let node = &cluster.nodes[&1];
        let waited = node.jobs().lease(&request(1, 0), Duration::from_secs(9)).await;
        assert_eq!(waited, Ok(Applied::Leased(Vec::new())));
        node.jobs().lease(&request(1, 5), Duration::ZERO).await
    };
    let submitting = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        submit(&cluster, 1, 2).await
    };
    let (leased, batch) = tokio::join!(waiting, submitting);
    assert!(matches!(leased, Ok(Applied::Leased(messages)) if messages.iter().all(|one| one.id.batch == batch)));
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_starts_no_message_but_repeats_an_earlier_lease() {
    let cluster = Cluster::start_with_jobs(1, 1).await;
    change(&cluster, 1, 0, Change::PutQueue { queue: queue(), settings: Box::default(), exists: None }).await;
    submit(&cluster, 1, 5).await;
    let first = lease(&cluster, 1, 1, 2).await;
    assert_eq!(first.len(), 2);

    cluster.storage(1).set_health(Some(StorageHealth::Full { reason: "test".into() }));
    assert_eq!(lease(&cluster, 1, 2, 9).await, []);
    assert_eq!(change(&cluster, 1, 0, Change::Lease(request(3, 9))).await, Applied::Leased(Vec::new()));
    assert_eq!(lease(&cluster, 1, 1, 2).await, first, "the first response may have been lost");

    cluster.storage(1).set_health(None);
    assert_eq!(lease(&cluster, 1, 4, 9).await.len(), 3);
}

/// Starts three nodes with the queue, and returns a node that does not lead its group.
async fn cluster_and_follower() -> (Cluster, u64) {
    let cluster = Cluster::start_with_jobs(3, 1).await;
    change(&cluster, 1, 0, Change::PutQueue { queue: queue(), settings: Box::default(), exists: None }).await;
    let follower = (1..=3).find(|node| !cluster.nodes[node].jobs().leads(0)).expect("only one node leads");
    (cluster, follower)
}

async fn first_message(cluster: &Cluster, node: u64, batch: BatchId) -> FoundMessage {
    match cluster.nodes[&node].jobs().query(0, Query::TheseMessages(vec![batch.message(0)])).await {
        Ok(Found::Messages(mut found)) => found.remove(0),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn fields_of_extension_4_reach_every_node_and_survive_a_restart() {
    let (mut cluster, follower) = cluster_and_follower().await;
    let options = BatchOptions { defaults: "{}".to_owned(), max_cost_micros: Some(9), ..BatchOptions::default() };
    let batch = upload(&cluster, follower, 2, options, Some(Completion::default())).await;
    let details = CallDetails { finish: Finish::Truncated, reasoning_tokens: 5, ..CallDetails::default() };
    let results = [
        CallResult::Succeeded(CallSummary { details, ..CallSummary::default() }, Bytes::new()),
        CallResult::Waiting { wait_ms: 60_000, cause: WaitCause::Account, reason: "no credit".to_owned() },
    ];
    let leased = lease(&cluster, follower, 7, 2).await.into_iter().zip(results);
    let reports = leased.map(|(leased, result)| Report { message: leased.id, lease: leased.lease, result });
    change(&cluster, follower, 0, Change::Report(reports.collect())).await;

    for node in 1..=3 {
        cluster.kill(node).await;
        cluster.start_nodes(&[node]).await;
        let found = first_message(&cluster, node, batch).await;
        assert_eq!((found.details.defaults.as_str(), found.details.has_max_cost), ("{}", true));
        assert!(matches!(found.message.phase, MessagePhase::Ended(end) if end.call.details == details));
        let totals = progress(&cluster, node, batch).await.details;
        assert_eq!((totals.truncated, totals.reasoning_tokens, totals.waiting_reason.as_str()), (1, 5, "no credit"));
        let queues = cluster.nodes[&node].jobs().query(0, Query::Queue(queue())).await;
        assert!(matches!(queues, Ok(Found::Queues(queues)) if queues[0].1.trouble.is_some()));
    }
    cluster.until("all replicas are the same", same_states).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_a_message_of_the_maximum_size() {
    let (cluster, follower) = cluster_and_follower().await;
    let batch = upload(&cluster, follower, 1, BatchOptions::default(), None).await;
    let mut payload = b"why?".to_vec();
    for part in 1..=43 {
        let bytes = Bytes::from(vec![part as u8; (MAX_MESSAGE_BYTES - payload.len()).min(384 << 10)]);
        payload.extend_from_slice(&bytes);
        let append = Change::AppendPayload { message: batch.message(0), part, bytes };
        assert_eq!(change(&cluster, follower, 0, append).await, Applied::Done);
    }
    let complete = Change::Append { batch, from: 1, messages: Vec::new(), completion: Some(Completion::default()) };
    change(&cluster, follower, 0, complete).await;

    let found = first_message(&cluster, follower, batch).await;
    assert_eq!(found.payload.len(), MAX_MESSAGE_BYTES);
    assert!(found.payload == payload, "the parts are out of order");
}

#[tokio::test(start_paused = true)]
async fn large_defaults_do_not_shorten_the_list_of_queues() {
    let (cluster, follower) = cluster_and_follower().await;
    let settings = Box::new(QueueSettings { defaults: "x".repeat(128 << 10), ..QueueSettings::default() });
    for number in 0..20 {
        let queue = QueueName::new(format!("q{number}")).expect("a valid name");
        change(&cluster, follower, 0, Change::PutQueue { queue, settings: settings.clone(), exists: None }).await;
    }

    let Ok(Found::Queues(queues)) = cluster.nodes[&follower].jobs().query(0, Query::Queues(None)).await else {
        panic!("the query failed")
    };
    assert_eq!(queues.iter().filter(|(_, queue, _)| queue.settings == *settings).count(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_delay_counts_observed_time_across_a_failover_and_wall_time_across_a_restart() {
    for nodes in [3, 1] {
        let mut cluster = Cluster::settled(nodes, Vec::new(), |options| options.job_groups = 1).await;
        change(&cluster, 1, 0, Change::PutQueue { queue: queue(), settings: Box::default(), exists: None }).await;
        submit(&cluster, 1, 1).await;
        let leased = lease(&cluster, 1, 7, 1).await.remove(0);
        let result = CallResult::Waiting { wait_ms: 12_000, cause: WaitCause::Limit, reason: String::new() };
        change(&cluster, 1, 0, Change::Report(vec![Report { message: leased.id, lease: leased.lease, result }])).await;

        let leader = (1..=nodes).find(|node| cluster.nodes[node].jobs().leads(0)).expect("a leader");
        cluster.run(2_000).await;
        cluster.kill(leader).await;
        if nodes == 1 {
            cluster.start_nodes(&[1]).await;
        } else {
            (1..=3).for_each(|id| cluster.clock(id).step_wall(3_600 * crate::harness::SECOND));
        }
        cluster.run(4_000).await;
        let node = &cluster.nodes[&(leader % nodes + 1)];
        let ready = cluster.timed(node.jobs().lease(&request(8, 0), Duration::from_secs(9))).await;
        assert_eq!(took(ready, 5_800..6_400), Ok(Applied::Leased(Vec::new())));
    }
}

#[tokio::test(start_paused = true)]
async fn an_ended_batch_is_reported_once_and_an_idle_group_commits_nothing() {
    let cluster = Cluster::start_with_jobs(1, 1).await;
    let node = &cluster.nodes[&1];
    change(&cluster, 1, 0, Change::PutQueue { queue: queue(), settings: Box::default(), exists: None }).await;
    let batch = submit(&cluster, 1, 1).await;
    let found = node.jobs().query(0, Query::Batch(batch)).await;
    assert!(matches!(found, Ok(Found::Batches(found)) if found[0].0.created_unix_ms == node.wall_ms()));
    succeed(&cluster, 1, &lease(&cluster, 1, 7, 1).await).await;
    cluster.run(1_000).await;
    assert_eq!([node.jobs().take_ended_batches(), node.jobs().take_ended_batches()], [vec![(queue(), None)], vec![]]);

    let applied = node.applied_indexes();
    assert!(took(cluster.timed(node.jobs().lease(&request(7, 0), WAIT)).await, 500..510).is_ok());
    assert_eq!(node.applied_indexes(), applied);
}

#[tokio::test(start_paused = true)]
async fn queues_are_spread_over_the_groups_and_each_is_stored_in_one() {
    let cluster = Cluster::start_with_jobs(1, 3).await;
    let node = &cluster.nodes[&1];
    let names = (0..20).map(|number| QueueName::new(format!("q{number}")).expect("a valid name"));
    assert_eq!(names.flat_map(|name| node.jobs().group_of(&name)).collect::<BTreeSet<_>>(), [0, 1, 2].into());
    assert_eq!(
        (0..40).flat_map(|_| node.jobs().new_file_id()).map(|id| id.group()).collect::<BTreeSet<_>>(),
        [0, 1, 2].into()
    );
    for group in 0..3 {
        let put = Change::PutQueue { queue: queue(), settings: Box::default(), exists: None };
        assert_eq!(change(&cluster, 1, group, put).await, Applied::Created);
    }
    assert_eq!(node.jobs().change(3, Change::Tick).await, Err(tollgate_node::JobError::Off));
}

#[tokio::test(start_paused = true)]
async fn a_request_to_a_silent_leader_fails_after_five_seconds() {
    let (cluster, follower) = cluster_and_follower().await;
    cluster.wires.lose(&["Jobs"]);
    assert!(took(cluster.timed(cluster.nodes[&follower].jobs().change(0, Change::Tick)).await, 5_000..5_100).is_err());
}
