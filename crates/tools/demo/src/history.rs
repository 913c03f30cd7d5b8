//! Generates past spend, so that reports and budgets have data from the start.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_api::{AcquireRequest, DEFAULT_PREFIX};
use tollgate_ledger::{SpendAmount, SpendLabels};
use tollgate_llm_proxy::LlmProxy;

use crate::api::Api;
use crate::application::{Application, INPUT_TOKENS, OUTPUT_TOKENS, USERS};
use crate::error::DemoError;

const DAY_MS: i64 = 86_400_000;

/// Enough for any calendar month.
const DAYS: i64 = 31;

/// The percentage of calls that each of the users makes.
const USER_PERCENT: [u64; USERS.len()] = [42, 28, 19, 11];

/// Writes an application's past calls to the ledger.
pub(crate) fn record(application: &Application, llm: &LlmProxy) {
    // The prices are those of `scenario.json`. Dollars per million tokens equal micros per token.
    let (model, input_price, output_price) =
        if application.large_model { ("example-large", 3, 15) } else { ("example-small", 1, 4) };
    let usual_calls = DAY_MS.unsigned_abs() / application.interval_ms;
    let now_ms = llm.api_service().node().wall_ms();

    for days_ago in 0..DAYS {
        let at_ms = now_ms - days_ago * DAY_MS;
        // Day 0 of Unix time was a Thursday.
        let is_weekend = matches!(at_ms / DAY_MS % 7, 2 | 3);
        let percent = match days_ago {
            0 => 50,
            _ if is_weekend => fastrand::u64(30..50),
            _ => fastrand::u64(80..115) - days_ago.unsigned_abs(),
        };
        for (user, user_percent) in USERS.into_iter().zip(USER_PERCENT) {
            let calls = usual_calls * percent * user_percent / 10_000;
            let (input_tokens, output_tokens) = (calls * INPUT_TOKENS, calls * OUTPUT_TOKENS);
            let cost_micros = input_tokens * input_price + output_tokens * output_price;
            let labels = SpendLabels {
                prefix: DEFAULT_PREFIX.to_owned(),
                team: application.team().to_owned(),
                key: application.name().to_owned(),
                user: user.to_owned(),
                model: model.to_owned(),
                provider: "example".to_owned(),
            };
            let amount = SpendAmount { calls, input_tokens, output_tokens, cost_micros, ..SpendAmount::default() };
            llm.ledger().record(at_ms, labels, amount);
        }
    }
}

/// Charges the recorded spend of the current period, so that budgets agree with reports.
pub(crate) async fn charge_budgets(application: &Application, api: &Api, llm: &LlmProxy) -> Result<(), DemoError> {
    let path = format!("/v1/spend?key={}&since={}", application.name(), application.budget_since);
    let spend = api.retry(Method::GET, &path, &Value::Null).await?;
    let request = json!({
        "endpoint": "llm/chat/completions",
        "labels": {"token": application.name(), "team": application.team()},
        "costs": {"cost_micros": spend["total"]["cost_micros"]},
    });
    let request = request.to_string();
    let request: AcquireRequest<'_> = serde_json::from_str(&request).expect("the request is valid");

    // Only the LLM proxy may charge a key, so this cannot use HTTP. After a failure, the budget starts unused.
    drop(llm.api_service().acquire_for(None, &request, None, None, |_| false).await);
    Ok(())
}
