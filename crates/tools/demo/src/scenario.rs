//! Creates the limits, providers, routes, queues and keys of `scenario.json`.

use std::net::SocketAddr;

use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;
use tollgate_llm_proxy::LlmProxy;

use crate::api::Api;
use crate::application::Application;
use crate::error::DemoError;
use crate::history;

/// Request bodies of the HTTP API.
#[derive(Deserialize)]
struct Scenario {
    limits: Vec<Value>,
    providers: Vec<Value>,
    routes: Vec<Value>,
    queues: Vec<Value>,
    applications: Vec<Application>,
}

/// Creates the example data. Returns each application with a client that has its key.
pub(crate) async fn create(api: &Api, llm: &LlmProxy, mock: SocketAddr) -> Result<Vec<(Application, Api)>, DemoError> {
    let scenario: Scenario = serde_json::from_str(include_str!("scenario.json")).expect("the scenario is valid");
    api.retry(Method::GET, "/ready", &Value::Null).await?;

    for mut provider in scenario.providers {
        provider["base_url"] = format!("http://{mock}/v1").into();
        api.retry(Method::POST, "/v1/providers", &provider).await?;
    }
    for (kind, documents) in [("limits", &scenario.limits), ("routes", &scenario.routes)] {
        for document in documents {
            let name = document["name"].as_str().expect("limits and routes have names");
            api.retry(Method::PUT, &format!("/v1/{kind}/{name}"), document).await?;
        }
    }
    for queue in &scenario.queues {
        api.retry(Method::POST, "/v1/queues", queue).await?;
    }

    let mut applications = Vec::new();
    for application in scenario.applications {
        let key = api.retry(Method::POST, "/v1/keys", &application.key).await?;
        history::record(&application, llm);
        history::charge_budgets(&application, api, llm).await?;
        applications.push((application, api.with_key(key["token"].as_str())));
    }
    Ok(applications)
}
