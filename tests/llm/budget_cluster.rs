//! Tests a budget against the provider's own bill, with concurrent callers and the loss of a node.

use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::llm::nodes_with;
use tollgate_test_support::wait::until;

use crate::billing::{BillingProvider, add_budget, charged, reported};
use crate::scripted::{CHAT, prompt};

const CALLERS: usize = 200;

/// About 10,000 calls. A call in flight at the kill can stay charged at its worst case. For all callers together,
/// that is just under 5% of this budget.
const BUDGET_MICROS: u64 = 20_000_000;
const MAX_TOKENS: u64 = 400;

/// Long enough for a debug build on a busy machine.
const DEADLINE: Duration = Duration::from_secs(600);

/// Calls until the budget is spent, and moves to the next node when one fails. Its `user` is `NODE-CALLER`.
async fn call_until_spent(urls: &[String], caller: usize, max_tokens: Option<u64>) {
    let (client, mut node) = (client(), caller % urls.len() + 1);
    loop {
        let user = format!("{node}-{caller}");
        let mut body = prompt("m", json!({"user": user, "stream": fastrand::bool()}));
        if let Some(max_tokens) = max_tokens {
            body["max_tokens"] = json!(max_tokens);
        }
        let Ok(response) = client.post(format!("{}{CHAT}", urls[node - 1])).json(&body).send_checked().await else {
            node = node % urls.len() + 1;
            continue;
        };

        let is_final = response.headers().get("x-should-retry").is_some_and(|value| value == "false");
        match (response.status().as_u16(), response.text().await) {
            (200, _) => {}
            (429, _) if is_final => return,
            (429 | 503, _) => sleep(Duration::from_millis(200)).await,
            unexpected => panic!("{unexpected:?}"),
        }
    }
}

/// The shard of the budget. Finding it costs one micro-dollar.
async fn budget_shard(cluster: &Cluster) -> usize {
    let decision = cluster.post(1, "/v1/acquire", json!({"endpoint": "probe", "costs": {"cost_micros": 1}})).await;
    decision.body["limits"][0]["shard"].as_u64().unwrap_or_else(|| panic!("{decision:?}")) as usize
}

async fn leader_of(cluster: &Cluster, shard: usize) -> usize {
    loop {
        if let Some(leader) = cluster.get(1, "/v1/cluster").await.body["shards"][shard]["leader"].as_u64() {
            return leader as usize;
        }
    }
}

/// Lists the users whose reported spend differs from their bill, other than by their last call on the killed node.
async fn disagreements(cluster: &Cluster, provider: &BillingProvider, killed: usize) -> Vec<String> {
    let report = reported(cluster, killed % 3 + 1).await;
    let bill = provider.bill.lock();
    assert!(report.iter().all(|(user, cost)| *cost == 0 || bill.contains_key(user)), "{report:?}");
    let disagreement = |(user, costs): (&String, &Vec<u64>)| {
        let (billed, reported) = (costs.iter().sum::<u64>(), report.get(user).copied().unwrap_or(0));
        let in_flight = costs.last().filter(|_| user.starts_with(&format!("{killed}-"))).unwrap_or(&0);
        (reported != billed && reported != billed - in_flight).then(|| format!("{user}: {reported} of {costs:?}"))
    };
    bill.iter().filter_map(disagreement).collect()
}

#[tokio::test]
async fn without_a_quorum_a_call_under_a_budget_gets_503_and_is_not_billed() {
    let (mut cluster, urls) = nodes_with(3, &[("TOLLGATE_CLUSTER__DEADLINE", "1s")]).await;
    let provider = BillingProvider::start(&urls[0]).await;
    add_budget(&urls[0], BUDGET_MICROS).await;
    let body = |stream: bool| prompt("m", json!({"user": "ada", "max_tokens": MAX_TOKENS, "stream": stream}));
    until("a call succeeds", READY, async || cluster.post(1, CHAT, body(false)).await.status == 200).await;
    let billed = provider.total();

    cluster.kill(2);
    cluster.kill(3);
    let is_lost = async || {
        let probe = cluster.post(1, "/v1/acquire", json!({"endpoint": "probe", "costs": {"cost_micros": 1}})).await;
        probe.status == 503 && probe.body.to_string().contains("no quorum")
    };
    until("the node reports that it has no quorum", READY, is_lost).await;

    let send =
        |stream| client().post(format!("{}{CHAT}", urls[0])).timeout(4 * READY).json(&body(stream)).send_checked();
    for response in join_all([false, true].map(send)).await {
        assert_eq!(response.expect("the node responds").status(), 503);
    }
    assert_eq!(provider.total(), billed);
}

#[tokio::test]
#[ignore = "it makes 10,000 calls: cargo xtask test --all"]
async fn the_bill_stays_within_the_budget_when_its_leader_is_killed() {
    assert!(spend_through_a_kill(|_| Some(MAX_TOKENS)).await >= 95.0);
}

/// A call without `max_tokens` reserves up to a quarter of the remainder, so the kill can leave much more of the budget unused.
#[tokio::test]
async fn the_bill_also_stays_within_the_budget_if_calls_have_no_max_tokens() {
    spend_through_a_kill(|caller| caller.is_multiple_of(2).then_some(MAX_TOKENS)).await;
}

/// Spends the budget, kills its leader midway, and checks the bill. Returns the percentage of the budget that was billed.
async fn spend_through_a_kill(max_tokens: fn(usize) -> Option<u64>) -> f64 {
    let (mut cluster, urls) = nodes_with(3, &[]).await;
    let provider = BillingProvider::start(&urls[0]).await;
    add_budget(&urls[0], BUDGET_MICROS).await;
    let shard = budget_shard(&cluster).await;

    let callers = join_all((0..CALLERS).map(|caller| call_until_spent(&urls, caller, max_tokens(caller))));
    let kill = async {
        until("a third of the budget is spent", DEADLINE, async || provider.total() > BUDGET_MICROS / 3).await;
        let leader = leader_of(&cluster, shard).await;
        cluster.kill(leader);
        leader
    };
    let (_, killed) = timeout(DEADLINE, async { tokio::join!(callers, kill) }).await.expect("the budget runs out");

    // Entries that could not commit during the election follow in the background.
    let deadline = Instant::now() + READY;
    while !disagreements(&cluster, &provider, killed).await.is_empty() && Instant::now() < deadline {
        sleep(Duration::from_millis(200)).await;
    }

    let (billed, calls) = (provider.total(), provider.bill.lock().values().flatten().count());
    let in_report: u64 = reported(&cluster, killed % 3 + 1).await.values().sum();
    let charged = charged(&cluster, killed % 3 + 1).await;
    let share = 100.0 * billed as f64 / BUDGET_MICROS as f64;
    eprintln!("{calls} calls; in micro-dollars: budget {BUDGET_MICROS}, charged {charged}");
    eprintln!("billed {billed} ({share:.2}%), reported {in_report}");
    assert!(billed <= charged && charged <= BUDGET_MICROS);
    assert_eq!(disagreements(&cluster, &provider, killed).await, [""; 0]);
    share
}
