//! The price of the mock model, and the check that its calls are charged to their budgets.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::requests::{COMPLETION_TOKENS, MODEL};
use super::template::ORGS;
use super::workload::Limit;
use crate::http::ask;

/// Dollars per million tokens, which is also micros per token.
const INPUT_PRICE: f64 = 2.5;
const OUTPUT_PRICE: u64 = 10;

/// The `prices` of the mock provider.
pub(super) fn prices() -> Value {
    json!({MODEL: {"input": INPUT_PRICE, "output": OUTPUT_PRICE}})
}

/// Fails unless the users of `budget` have paid for the output of `calls` completions.
///
/// A response shows no charge, and a call that matches no budget succeeds too.
pub(crate) fn ensure_charged(node: SocketAddr, budget: &Limit, calls: u64) -> Result<()> {
    let mut charged_micros = 0;
    for user in 0..ORGS {
        let bucket = ask(node, "GET", &format!("/v1/buckets/{}?user=user{user:02}", budget.name), "")?;
        charged_micros += budget.capacity() - bucket["remaining"].as_u64().context("the bucket has no `remaining`")?;
    }

    let output_micros = calls * COMPLETION_TOKENS * OUTPUT_PRICE;
    ensure!(
        charged_micros >= output_micros,
        "the budgets were charged {charged_micros} micros, but the output of {calls} calls costs {output_micros}"
    );
    Ok(())
}
