//! Tests `record`, `warn_at` and `limits put --prune` with the real program.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::capture::Capture;
use tollgate_test_support::cluster::{Cluster, READY, patient_places};
use tollgate_test_support::wait::until;

fn monthly(more: &Value) -> Value {
    let mut limit = json!({"by": "customer", "rate": "10 per 30 days", "record": true});
    limit.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    limit
}

fn call(customer: &str, cost: u64) -> Value {
    json!({"endpoint": "api", "labels": {"customer": customer, "plan": "free"}, "cost": cost})
}

/// Returns the cells of the export, without its header and dates.
fn export(url: &str, options: &str) -> Vec<String> {
    let csv = run(url, format!("usage monthly --since 7d --csv {options}").trim_end(), 0);
    csv.lines().skip(1).map(|line| line.rsplitn(3, ',').last().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn usage_survives_stops_and_crashes_and_each_warning_is_sent_once() {
    let capture = Capture::start().await;
    let webhook = format!("http://127.0.0.1:{}/n1/webhook", capture.port);
    let places = patient_places(3).into_iter().map(|it| it.with("TOLLGATE_ALERTS__RECEIVERS__WEBHOOK__URL", &webhook));
    let mut cluster = Cluster::of(&Vec::from_iter(places)).await;
    let url = cluster.urls().remove(0);
    cluster.put_limit(1, "monthly", monthly(&json!({"match": {"endpoint": "api"}, "warn_at": [100, 80]}))).await;
    cluster.exact().await;

    for node in (1..=3).cycle().take(12) {
        cluster.post(node, "/v1/acquire", call("ann", 1)).await;
    }
    let reserved = cluster.post(2, "/v1/reserve", call("=bob", 9)).await.body;
    let settlement = json!({"reservation": reserved["reservation"], "actual": 2});
    assert_eq!(cluster.post(3, "/v1/settle", settlement.clone()).await.status, 200);
    assert_eq!(cluster.post(1, "/v1/settle", settlement).await.status, 409);

    // The last node to stop has no quorum.
    for node in 1..=3 {
        cluster.stop(node, READY).await;
    }
    cluster.start_all().await;
    let expected = ["'=bob,app,2,0,0", "ann,app,10,2,0"];
    until("all usage is reported", READY, async || export(&url, "") == expected).await;

    let warnings = || {
        let bodies = capture.seen_by("webhook").into_iter().map(|seen| seen.body);
        let mut warnings = Vec::from_iter(bodies.filter(|body| body["kind"] == "quota_warning"));
        warnings.sort_by_key(|body| body["quota_warning"]["percent"].as_u64());
        warnings.dedup_by_key(|body| body["id"].clone());
        Vec::from_iter(warnings.iter().map(|body| body["quota_warning"].clone()))
    };
    until("both warnings have arrived", Duration::from_secs(90), async || warnings().len() >= 2).await;

    cluster.numbers().for_each(|node| cluster.kill(node));
    cluster.start_all().await;
    cluster.exact().await;
    assert_eq!(cluster.post(1, "/v1/acquire", call("ann", 1)).await.status, 429);
    let reservation = cluster.post(1, "/v1/reserve", call("cy", 1)).await.body["reservation"].take();
    assert_eq!(cluster.post(2, "/v1/settle", json!({"reservation": reservation, "actual": 8})).await.status, 200);
    assert_eq!(export(&url, "--label customer=ann"), ["ann,app,10,3,0"]);
    until("the next customer is warned", Duration::from_secs(90), async || warnings().len() >= 3).await;
    let told = warnings().into_iter().map(|it| format!("{} {}", it["labels"]["customer"], it["percent"]));
    assert_eq!(Vec::from_iter(told), [r#""ann" 80"#, r#""cy" 80"#, r#""ann" 100"#]);
}

#[tokio::test]
async fn a_shadow_limit_records_what_exceeds_its_quota() {
    let cluster = Cluster::of(&patient_places(1)).await;
    let url = cluster.urls().remove(0);
    cluster.put_limit(1, "monthly", monthly(&json!({"shadow": true}))).await;
    for cost in [4, 4, 4, 4, 0] {
        assert_eq!(cluster.post(1, "/v1/acquire", call("ann", cost)).await.status, 200);
    }
    let batch = json!({"endpoint": "api", "labels": {"customer": "zoë"}, "count": 3});
    assert_eq!(cluster.post(1, "/v1/acquire_batch", batch).await.status, 200);
    until("the overage is exact", READY, async || export(&url, "") == ["ann,app,16,0,6", "zoë,app,3,0,0"]).await;
    assert!(
        run(&url, "usage monthly --since 7d --csv", 0).starts_with("\u{feff}customer,prefix,allowed,denied,overage,")
    );

    for (customer, before, reserved, actual, expected) in
        [("a", 0, 1, 50, "a,app,50,0,40"), ("b", 8, 5, 2, "b,app,10,0,0"), ("c", 0, 20, 12, "c,app,12,0,2")]
    {
        cluster.post(1, "/v1/acquire", call(customer, before)).await;
        let reservation = cluster.post(1, "/v1/reserve", call(customer, reserved)).await.body["reservation"].take();
        cluster.post(1, "/v1/settle", json!({"reservation": reservation, "actual": actual})).await;
        until(expected, READY, async || export(&url, &format!("--label customer={customer}")) == [expected]).await;
    }

    let hours = cluster.get(1, "/v1/usage/monthly?by=hour&since=yesterday&customer=zo%C3%AB").await.body;
    assert!(hours["rows"][0]["period"].as_str().unwrap().ends_with(":00:00+00:00"), "{hours}");
    let peek = json!({"endpoint": "other", "cost": 0, "limit": {"rate": "5/day"}, "labels": {"customer": "ann"}});
    let limits = cluster.post(1, "/v1/acquire", peek).await.body["limits"].clone();
    assert_eq!([&limits[0]["used"], &limits[1]["used"]], [10, 0]);
}

#[tokio::test]
async fn a_shadow_limit_warns_of_a_request_that_passes_beyond_it() {
    let capture = Capture::start().await;
    let webhook = format!("http://127.0.0.1:{}/n1/webhook", capture.port);
    let places = patient_places(1).into_iter().map(|it| it.with("TOLLGATE_ALERTS__RECEIVERS__WEBHOOK__URL", &webhook));
    let cluster = Cluster::of(&Vec::from_iter(places)).await;
    cluster.put_limit(1, "monthly", monthly(&json!({"shadow": true, "warn_at": 100}))).await;
    for _ in 0..2 {
        cluster.post(1, "/v1/acquire", call("ann", 6)).await;
    }
    let has_warned = async || capture.seen_by("webhook").iter().any(|seen| seen.body["quota_warning"]["used"] == 12);
    until("the warning has arrived", Duration::from_secs(90), has_warned).await;
}

#[tokio::test]
async fn usage_keeps_its_labels_unit_and_time_zone_through_edits() {
    let cluster = Cluster::of(&patient_places(1)).await;
    let url = cluster.urls().remove(0);
    let request = json!({"endpoint": "api", "labels": {"customer": "ann", "plan": "free"}, "costs": {"tokens": 5}});
    let kolkata = json!({"algorithm": "fixed_window", "rate": "10/month", "calendar": "Asia/Kolkata"});
    for edit in [kolkata, json!({"unit": "tokens"}), json!({"by": "plan"})] {
        cluster.call(1, Method::DELETE, "/v1/limits/monthly", Value::Null).await;
        cluster.put_limit(1, "monthly", monthly(&edit)).await;
        assert_eq!(cluster.post(1, "/v1/acquire", request.clone()).await.status, 200);
    }

    let rows =
        [",app (unit=tokens) (customer=ann),5,0,0", ",app (zone=Asia/Kolkata) (customer=ann),1,0,0", "free,app,1,0,0"];
    let tomorrow = format!("--until {}", jiff::Timestamp::now() + Duration::from_secs(86_400));
    until("all usage is reported", READY, async || export(&url, &tomorrow) == rows).await;
    assert!(run(&url, &format!("usage monthly --by hour --since yesterday {tomorrow}"), 0).contains(":00:00+05:30"));
}

#[tokio::test]
async fn a_customer_reads_only_its_own_usage_and_bad_queries_name_their_cause() {
    let cluster = Cluster::of(&patient_places(1)).await;
    let url = cluster.urls().remove(0);
    cluster.put_limit(1, "monthly", monthly(&json!({"rate_by": {"label": "plan", "values": {"pro": 20}}}))).await;
    cluster.put_limit(1, "secrets", monthly(&json!({"by": "api_key"}))).await;
    cluster.put_limit(1, "plans", monthly(&json!({"by": "plan"}))).await;
    cluster.put_limit(1, "silent", json!({"rate": "100/day"})).await;
    for customer in ["ann", "bob"] {
        cluster.post(1, "/v1/acquire", call(customer, 3)).await;
    }

    // The hash is stored for 400 days, so it must be the same in every release.
    cluster.post(1, "/v1/acquire", json!({"endpoint": "api", "labels": {"api_key": "abc"}})).await;
    assert!(run(&url, "usage secrets --label api_key=abc --since 7d", 0).contains("(hidden ef09e0f4895a)"));
    for (line, cause) in [
        ("usage silent", "set `record: true`"),
        ("usage absent", "not found"),
        ("usage monthly --label user=ann", "keyed by: customer"),
        ("usage monthly --by hour --since 30d", "14 days"),
        ("usage monthly --since 01/02/2027 --csv", "must be a date"),
    ] {
        assert!(run(&url, line, 2).contains(cause), "{line}");
    }

    let secret =
        |line: &str| serde_json::from_str::<Value>(&run(&url, line, 0)).unwrap()["token"].as_str().unwrap().to_owned();
    let admin = secret("tokens create --name root --scope admin --json");
    let token = secret(&format!("tokens create --name ann --scope read --label customer=ann --json --token {admin}"));
    assert_eq!(export(&url, &format!("--token {token}")), ["ann,app,3,0,0"]);
    for other in ["monthly --label customer=bob", "plans"] {
        assert!(run(&url, &format!("usage {other} --token {token}"), 2).contains("bound"), "{other}");
    }

    let of_plan = secret(&format!("tokens create --name pro --scope read --label plan=free --json --token {admin}"));
    assert!(run(&url, &format!("usage monthly --token {of_plan}"), 2).contains("bound"));

    run(&url, &format!("limits delete monthly --token {admin}"), 0);
    assert_eq!(export(&url, &format!("--token {admin}")).len(), 3);
}

#[tokio::test]
async fn pruning_leaves_the_limits_of_keys_and_of_a_nodes_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name).display().to_string()
    };
    let own = file("node.yaml", "{rate_limits: {}, limits: [{name: own, rate: 9/s}]}");
    let cluster =
        Cluster::of(&Vec::from_iter(patient_places(1).into_iter().map(|it| it.with("TOLLGATE_CONFIG", &own)))).await;
    let url = cluster.urls().remove(0);
    for name in ["own", "edited", "old", "same"] {
        cluster.put_limit(1, name, json!({"rate": "5/day"})).await;
    }
    let admin = serde_json::from_str::<Value>(&run(&url, "tokens create --name root --scope admin --json", 0)).unwrap();
    let run = |line: &str, code| run(&url, &format!("{line} --token {}", admin["token"].as_str().unwrap()), code);
    run("keys create --team search --name bot --rpm 5", 0);

    let list = file(
        "git.yaml",
        "limits: [{name: same, rate: 5/day}, {name: edited, rate: 6/day}, {name: new, by: ip, rate: 1/s}]",
    );
    let before = run("limits --json", 0);
    let preview = run(&format!("limits put {list} --prune --dry-run"), 0);
    for line in ["would create new", "would change edited", "would delete old", "key.bot.rpm, own\n"] {
        assert!(preview.contains(line) && !preview.contains("same"), "{preview}");
    }
    let invalid = file("bad.yaml", "limits: [{name: new, rate: 1/s, replaces: old}]");
    assert!(run(&format!("limits put {invalid} --prune"), 2).contains("bad.yaml:1"));
    assert!(
        run(&format!("limits put {} --prune", file("one.yaml", "{name: a, rate: 1/s}")), 2).contains("needs the list")
    );
    assert!(run(&format!("limits put {} --prune", file("none.yaml", "rate_limits: {}")), 2).contains("pass --force"));
    let renamed = file("renamed.yaml", "limits: [{name: renamed, rate: 5/day}]");
    assert!(run(&format!("limits put {renamed} --prune"), 2).contains("pass --force"));
    assert_eq!(run("limits --json", 0), before);

    assert!(run(&format!("limits put {list} --prune"), 0).contains("deleted old"));
    let limits = serde_json::from_str::<Value>(&run("limits --json", 0)).unwrap();
    let names =
        Vec::from_iter(limits["limits"].as_array().unwrap().iter().map(|limit| limit["name"].as_str().unwrap()));
    assert_eq!(names, ["edited", "key.bot.rpm", "new", "own", "same"]);
    assert!(
        run(&format!("limits put {list} --prune --dry-run"), 0).starts_with("the cluster has these limits already")
    );
}
