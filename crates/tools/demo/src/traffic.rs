//! Generates the requests of an imaginary shop. Errors are ignored, because the user may change any limit.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::api::Api;

const TICK: Duration = Duration::from_millis(200);

const CUSTOMERS: [&str; 24] = [
    "amara", "ben", "chen", "dana", "elif", "farid", "grace", "hugo", "ines", "jonas", "kiran", "lena", "mateo", "nia",
    "omar", "priya", "quinn", "rosa", "sven", "tariq", "uma", "viktor", "wei", "yara",
];

/// Sends about 50 requests a second: customers in waves, a scraper in bursts, and repeated logins from one address.
pub(crate) async fn requests(api: Api) {
    let start = Instant::now();
    loop {
        let seconds = start.elapsed().as_secs_f64();
        let customers = 8.0 + 2.5 * (seconds / 9.0).sin() + 2.0 * (seconds / 97.0).sin() + fastrand::f64();
        let mut requests: Vec<_> = (0..customers as usize).map(|_| customer_request()).collect();

        let scrapes = if (10.0..22.0).contains(&(seconds % 50.0)) { 4 } else { 1 } + fastrand::usize(..2);
        requests.extend(vec![json!({"endpoint": "search", "labels": {"user": "scraper"}}); scrapes]);
        if fastrand::u8(..4) == 0 {
            requests.push(json!({"endpoint": "login", "labels": {"ip": "203.0.113.66"}}));
        }
        drop(api.send(Method::POST, "/v1/acquire_many", &json!({"requests": requests})).await);
        sleep(TICK).await;
    }
}

fn customer_request() -> Value {
    // The smaller of two draws makes the first customers the busiest.
    let rank = fastrand::usize(..CUSTOMERS.len()).min(fastrand::usize(..CUSTOMERS.len()));
    let tier = match rank {
        0..3 => "enterprise",
        3..12 => "pro",
        _ => "basic",
    };
    let endpoint = match fastrand::u8(..100) {
        0..45 => "search",
        45..82 => "products",
        82..96 => "checkout",
        _ => return json!({"endpoint": "login", "labels": {"ip": format!("198.51.100.{}", fastrand::u8(1..250))}}),
    };
    json!({"endpoint": endpoint, "labels": {"user": CUSTOMERS[rank], "tier": tier}})
}

/// Drives an adaptive lane. Its upstream has a fixed cost per call and slows down with large batches.
pub(crate) async fn embeddings(api: Api) {
    let mut size = 10;
    loop {
        let request = json!({"endpoint": "embeddings", "items": (0..size).collect::<Vec<u64>>()});
        let grant = api.send(Method::POST, "/v1/acquire_batch", &request).await.unwrap_or_default();
        let granted = grant["granted"].as_u64().unwrap_or(0);
        let latency_ms = 200 + 2 * granted + granted * granted / 10 + fastrand::u64(..20);
        sleep(Duration::from_millis(latency_ms)).await;

        if granted > 0 {
            let report = json!({"batch_id": grant["batch_id"], "succeeded": granted, "latency_ms": latency_ms});
            let advice = api.send(Method::POST, "/v1/report", &report).await.unwrap_or_default();
            size = advice["batch_size"].as_u64().unwrap_or(size);
        }
    }
}
