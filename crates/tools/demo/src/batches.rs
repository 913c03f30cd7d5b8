//! Keeps a batch of product reviews running.

use std::collections::VecDeque;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::api::Api;
use crate::error::DemoError;

/// A batch of this size runs for a few minutes.
const MESSAGES: usize = 500;

/// The number of batches to keep. Older ones are deleted.
const RETAINED: usize = 6;

const POLL: Duration = Duration::from_secs(2);

const REVIEWS: [&str; 5] = [
    "The kettle arrived a day early and boils in two minutes.",
    "The jacket runs small, and the zipper broke in the first week.",
    "Good headphones for the price, but the case feels cheap.",
    "Support replaced my lamp without any questions.",
    "The desk took three hours to assemble, and two screws were missing.",
];

/// Submits the next batch shortly before the current one ends.
pub(crate) async fn run(mut submitter: Api) {
    let operator = submitter.with_key(None);
    let mut paths = VecDeque::new();
    loop {
        match submitter.send(Method::POST, "/v1/queues/reviews/batches", &batch()).await {
            Ok(batch) => {
                let path = format!("/v1/batches/{}", batch["id"].as_str().unwrap_or_default());
                while has_work(&operator, &path).await {
                    sleep(POLL).await;
                }
                paths.push_back(path);
            }
            // The user revoked or rotated the key.
            Err(DemoError::Rejected { status: 401, .. }) => submitter = operator.clone(),
            Err(_) => {}
        }
        if paths.len() >= RETAINED
            && let Some(oldest) = paths.pop_front()
        {
            drop(operator.send(Method::DELETE, &oldest, &Value::Null).await);
        }
        sleep(POLL).await;
    }
}

async fn has_work(api: &Api, path: &str) -> bool {
    match api.send(Method::GET, path, &Value::Null).await {
        Ok(batch) => batch["status"] == "in_progress" && batch["percent"].as_f64() < Some(92.0),
        Err(error) => !matches!(error, DemoError::Rejected { status: 404 | 410, .. }),
    }
}

fn batch() -> Value {
    let message = |number: usize| {
        // A few messages fail, so that there are errors and dead letters to look at.
        let script = match number % 150 {
            4 => "/status 400".to_owned(),
            30 => "/needs example-large".to_owned(),
            _ => format!("/delay {}", fastrand::u32(700..1100)),
        };
        let prompt = format!("Summarize review {number}: {}\n{script}", REVIEWS[number % REVIEWS.len()]);
        json!({"custom_id": format!("review-{number}"), "prompt": prompt})
    };
    let messages: Vec<_> = (1..=MESSAGES).map(message).collect();
    json!({"messages": messages, "metadata": {"name": "Summarize product reviews"}})
}
