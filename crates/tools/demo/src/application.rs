//! An imaginary application that calls the LLM proxy with its team's key.

use std::time::Duration;

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::api::Api;
use crate::error::DemoError;

/// The users of every application.
pub(crate) const USERS: [&str; 4] = ["amara", "ben", "chen", "dana"];

/// The approximate mean size of a call.
pub(crate) const INPUT_TOKENS: u64 = 300;
pub(crate) const OUTPUT_TOKENS: u64 = 400;

#[derive(Deserialize)]
pub(crate) struct Application {
    /// The body of `POST /v1/keys`.
    pub(crate) key: Value,
    /// The start of the current period of the key's budgets, as `since` of `GET /v1/spend`.
    pub(crate) budget_since: String,
    /// Whether it calls `example-large` instead of `example-small`.
    pub(crate) large_model: bool,
    /// Mean time between its calls.
    pub(crate) interval_ms: u64,
}

impl Application {
    pub(crate) fn name(&self) -> &str {
        self.key["name"].as_str().expect("a key has a name")
    }

    pub(crate) fn team(&self) -> &str {
        self.key["team"].as_str().expect("a key has a team")
    }

    pub(crate) fn submits_batches(&self) -> bool {
        self.key["jobs"] == true
    }

    /// Makes one call at a time, until the user revokes or rotates the key.
    pub(crate) async fn run(self, api: Api) {
        for number in 0.. {
            let delay_ms = self.interval_ms / 2 + fastrand::u64(..self.interval_ms);
            let next = Instant::now() + Duration::from_millis(delay_ms);
            let response = api.send(Method::POST, "/openai/v1/chat/completions", &self.call(number)).await;
            if matches!(response, Err(DemoError::Rejected { status: 401, .. })) {
                return;
            }
            sleep_until(next).await;
        }
    }

    fn call(&self, number: u64) -> Value {
        // Both names select the mock, even if the user adds a real provider.
        let model = if self.large_model { "assistant" } else { "example/example-small" };

        // Every fourth call is identical, so that the cache saves something.
        let (user, temperature, tokens, delay_ms) = if number.is_multiple_of(4) {
            (USERS[0], 0, OUTPUT_TOKENS, 100)
        } else {
            let tokens = OUTPUT_TOKENS / 2 + fastrand::u64(..OUTPUT_TOKENS);
            (USERS[fastrand::usize(..USERS.len())], 1, tokens, if self.large_model { 2 * tokens } else { tokens })
        };
        let context = "Answer the question from the catalog. ".repeat(32);
        let message = json!({"role": "user", "content": format!("{context}\n/tokens {tokens}\n/delay {delay_ms}")});
        json!({"model": model, "user": user, "temperature": temperature, "max_tokens": 800, "messages": [message]})
    }
}
