//! Tests plans, credits and lockouts on three nodes, through crashes and the end of a month.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, READY, patient_places};
use tollgate_test_support::http::Answer;
use tollgate_test_support::wait::until;

use crate::machine::Machine;

/// 2027-02-27T12:00:00Z, half a day before the month of a customer with day 31 ends.
const NOON_SECONDS: i64 = 1_803_729_600;

const HOUR_MS: u64 = 3_600_000;

fn monthly() -> Value {
    json!({
        "match": {"endpoint": "api"}, "by": "customer", "algorithm": "fixed_window", "rate": "3/month", "calendar": "utc",
        "rate_by": {"label": "plan", "values": {"pro": 8}}, "anchor": "billing_day",
    })
}

fn call(plan: &str, day: &str) -> Value {
    json!({"endpoint": "api", "labels": {"customer": "ann", "plan": plan, "billing_day": day}})
}

/// Sends a request to each node in turn until all have denied it. Returns the admissions, and the last wait in ms.
async fn drain(cluster: &Cluster, request: &Value) -> (u32, u64) {
    let (mut admitted, mut wait_ms) = (0, 0);
    for node in (1..=3).cycle().take(15) {
        let Answer { status, body, .. } = cluster.post(node, "/v1/acquire", request.clone()).await;
        assert!([200, 429].contains(&status), "{status}: {body}");
        admitted += u32::from(status == 200);
        wait_ms = body["retry_after_ms"].as_u64().unwrap_or(0);
    }
    (admitted, wait_ms)
}

async fn crash(cluster: &mut Cluster) {
    cluster.numbers().for_each(|node| cluster.kill(node));
    cluster.start_all().await;
    cluster.exact().await;
}

#[tokio::test]
async fn a_customer_keeps_one_bucket_through_plans_credits_and_months() {
    let Some(machine) = Machine::make() else { return };
    let step_seconds = NOON_SECONDS - jiff::Timestamp::now().as_second();
    machine.step_wall(step_seconds);
    let mut cluster = Cluster::of(&Vec::from_iter(patient_places(3).into_iter().map(|it| machine.place(it)))).await;
    let url = cluster.urls().remove(0);
    cluster.put_limit(1, "monthly", monthly()).await;

    let (admitted, wait_ms) = drain(&cluster, &call("free", "31")).await;
    assert_eq!((admitted, wait_ms.div_ceil(HOUR_MS)), (3, 12));
    assert_eq!(drain(&cluster, &call("pro", "31")).await.0, 5);
    let bucket = cluster.get(2, "/v1/buckets/monthly?customer=ann").await.body;
    assert_eq!([&bucket["limit"], &bucket["used"], &bucket["remaining"]], [3, 8, 0]);
    let reasons = cluster.post(3, "/v1/explain", call("gold", "0")).await.body.to_string();
    assert!(reasons.contains("the default of 3") && reasons.contains("not a day from 1 to 31"), "{reasons}");

    let grant = "buckets grant monthly 4 --label customer=ann --label plan=pro --id INV-1";
    assert_eq!(run(&url, grant, 0), "granted 4; 4 of 12 left\n");
    crash(&mut cluster).await;
    assert!(run(&url, grant, 0).starts_with("this ID has already granted"));
    assert!(run(&url, &grant.replace(" 4 ", " 5 "), 2).contains("already granted 4 units"));
    assert!(run(&url, "buckets grant monthly 4 --id INV-2", 2).contains("--label customer=VALUE"));
    assert_eq!(drain(&cluster, &call("pro", "26")).await.0, 4);
    assert_eq!(cluster.get(1, "/v1/audit").await.body.to_string().matches("credits_granted").count(), 1);

    // The new day would start a month on 27 March, less than a month after this one.
    machine.step_wall(step_seconds + 86_400);
    let has_begun = async || cluster.get(1, "/v1/buckets/monthly?customer=ann").await.body["used"] == 0;
    until("the next month has begun", READY, has_begun).await;
    let (admitted, wait_ms) = drain(&cluster, &call("pro", "27")).await;
    assert_eq!((admitted, wait_ms.div_ceil(24 * HOUR_MS)), (8, 58));
    assert!(run(&url, "buckets adjust monthly -3 --label customer=bob", 0).starts_with("freed only 0 of 3"));
    run(&url, "buckets grant monthly 500 --label customer=bob --id INV-3", 0);
    assert!(run(&url, "buckets set monthly 300 --label customer=bob", 2).contains("--label billing_day=DAY"));
    run(&url, "buckets set monthly 300 --label customer=bob --label billing_day=15", 0);
    run(&url, "buckets adjust monthly 5 --label customer=bob", 0);
}

#[tokio::test]
async fn a_block_survives_a_crash_and_ends_with_a_reset() {
    let mut cluster = Cluster::of(&patient_places(3)).await;
    let login = json!({"rate": "5 per 15 minutes", "lockout": ["1h", "24h"]});
    let mut configured = login.clone();
    (configured["match"], configured["by"]) = (json!({"endpoint": "/login"}), json!("user"));
    cluster.put_limit(1, "login", configured).await;
    let requests = [
        json!({"endpoint": "/login", "labels": {"user": "ann"}}),
        json!({"endpoint": "/otp", "labels": {"user": "ann"}, "limit": login}),
    ];

    let assert_blocked = async |cluster: &Cluster, attempts| {
        for request in &requests {
            let (admitted, wait_ms) = drain(cluster, request).await;
            assert_eq!((admitted, wait_ms.div_ceil(HOUR_MS / 4)), (attempts, 4), "{request}");
        }
    };
    assert_blocked(&cluster, 5).await;
    crash(&mut cluster).await;
    assert_blocked(&cluster, 0).await;

    let reset = async || cluster.call(2, Method::DELETE, "/v1/buckets/login?user=ann", Value::Null).await.status == 204;
    until("the configured limit is reset", READY, reset).await;
    until("the inline limit is reset", READY, async || {
        cluster.post(3, "/v1/reset", requests[1].clone()).await.status == 200
    })
    .await;
    assert_blocked(&cluster, 5).await;
}

#[tokio::test]
async fn a_batch_gets_what_is_left_before_it_is_blocked() {
    let cluster = Cluster::of(&patient_places(1)).await;
    cluster.put_limit(1, "imports", json!({"rate": "10/day", "lockout": "15m"})).await;
    cluster.post(1, "/v1/acquire", json!({"endpoint": "api", "cost": 3})).await;
    let batch = cluster.post(1, "/v1/acquire_batch", json!({"endpoint": "api", "count": 9})).await.body;
    assert_eq!(batch["granted"], 7, "{batch}");
    assert!(run(&cluster.urls()[0], "buckets adjust imports -4", 0).contains("`lockout` has blocked this key"));
}

#[tokio::test]
async fn a_token_binds_its_plan() {
    let cluster = Cluster::of(&patient_places(1)).await;
    let url = cluster.urls().remove(0);
    cluster.put_limit(1, "monthly", monthly()).await;
    let secret =
        |line: &str| serde_json::from_str::<Value>(&run(&url, line, 0)).unwrap()["token"].as_str().unwrap().to_owned();
    let admin = secret("tokens create --name root --scope admin --json");
    let token = secret(&format!(
        "tokens create --name ann --scope acquire --scope read --label customer=ann --label plan=pro --json --token {admin}"
    ));

    run(&url, &format!("acquire api --cost 8 --label plan=free --token {token}"), 0);
    run(&url, &format!("acquire api --token {token}"), 1);
    assert!(run(&url, &format!("buckets get monthly --label customer=ann --token {token}"), 0).contains("0/8"));
    let rivals = r#"{"name": "c", "rate": "1/day", "by": "customer", "rate_by": {"label": "customer", "values": {"ann": 5, "rival": 9}}}"#;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("c.json"), rivals).unwrap();
    run(&url, &format!("limits put {}/c.json --token {admin}", folder.path().display()), 0);
    let shown = run(&url, &format!("limits get c --json --token {token}"), 0);
    assert!(shown.contains(r#""ann":5"#) && !shown.contains("rival"), "{shown}");
    run(&url, &format!("buckets grant monthly 9 --label customer=ann --id mine --token {token}"), 2);
}
