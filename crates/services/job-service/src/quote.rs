//! Describes a message to the LLM proxy, which validates and prices it at submission.

use std::collections::BTreeMap;
use std::time::Duration;

use tollgate_api::{FieldError, Labels};
use tollgate_jobs::{NewBatch, QueueName, QueueSettings, tenant_prefix};
use tollgate_llm::{CacheControl, Catalog};
use tollgate_llm_proxy::{Attempts, Call, Quote, RoundEstimate, check_batch_api, check_destination};
use tollgate_node::Node;

use crate::conversation::ProviderRequest;
use crate::defaults::uses_batch_api;

/// The label that holds a call's queue name.
pub(crate) const QUEUE_LABEL: &str = "queue";

/// Checks that a provider can serve the request of a caller with these labels.
pub(crate) fn check_model(
    node: &Node,
    request: &ProviderRequest,
    queue: &QueueName,
    settings: &QueueSettings,
    labels: &BTreeMap<String, String>,
) -> Result<(), FieldError> {
    let catalog = node.catalog();
    if let Some(problem) = missing_destination(&catalog, settings) {
        return Err(FieldError::new("model", problem));
    }
    let is_batched = uses_batch_api(settings);
    let body = if request.translates || is_batched { request.body.to_string() } else { String::new() };
    let call = Call {
        labels: Labels::from(labels.clone()),
        ..anonymous_call(request, &body, queue, settings, Duration::ZERO)
    };
    let check = if is_batched { check_batch_api } else { check_destination };
    check(&catalog, &call, &request.model).map_err(|error| FieldError::new("model", error.to_string()))
}

/// Estimates a request's tokens and cost.
pub(crate) fn quote(node: &Node, request: &ProviderRequest, queue: &QueueName, settings: &QueueSettings) -> Quote {
    let body = request.body.to_string();
    let call = anonymous_call(request, &body, queue, settings, Duration::ZERO);
    // An invalid request is never sent.
    let free = Quote {
        input_tokens: 0,
        max_output_tokens: Some(0),
        input_cost_micros: Some(0),
        max_cost_micros: Some(0),
        batch_input_cost_micros: Some(0),
        batch_max_cost_micros: Some(0),
    };
    tollgate_llm_proxy::quote(&node.catalog(), &call).unwrap_or(free)
}

/// Adds a request to an estimate, in the name of the token that submits it.
pub(crate) fn add_to_rounds(
    rounds: &mut RoundEstimate,
    request: &ProviderRequest,
    batch: &NewBatch,
    settings: &QueueSettings,
) {
    let (body, mut labels) = (request.body.to_string(), Labels::from(batch.labels.clone()));
    labels.set(QUEUE_LABEL, batch.queue.as_str());
    let prefix = tenant_prefix(&batch.tenant).to_owned();

    // An invalid request is never sent.
    drop(rounds.add(&Call {
        prefix,
        labels,
        ..anonymous_call(request, &body, &batch.queue, settings, Duration::ZERO)
    }));
}

/// Describes a queue's deleted route or providers. Its messages must not reach a provider that accepts any model.
pub(crate) fn missing_destination(
    catalog: &Catalog,
    QueueSettings { route, providers, .. }: &QueueSettings,
) -> Option<String> {
    let exists = |id: &String| catalog.providers().contains_key(id);
    if !route.is_empty() && !exists(route) && !catalog.routes().contains_key(route) {
        return Some(format!("the queue's route `{route}` does not exist"));
    }
    (!providers.is_empty() && !providers.iter().any(exists))
        .then(|| format!("none of the queue's providers exists: {}", providers.join(", ")))
}

/// Builds the call for a request and its encoded `body`, without the caller's identity.
pub(crate) fn anonymous_call<'a>(
    request: &ProviderRequest,
    body: &'a str,
    queue: &'a QueueName,
    settings: &'a QueueSettings,
    limit_wait: Duration,
) -> Call<'a> {
    Call {
        operation: request.operation,
        body: body.as_bytes(),
        content_type: "application/json",
        model: None,
        cap_output: None,
        traceparent: None,
        among: (!settings.providers.is_empty()).then_some((queue.as_str(), &settings.providers)),
        headers: request.headers.clone(),
        prefix: String::new(),
        labels: Labels::default(),
        tenant: String::new(),
        owner: String::new(),
        response_owner: String::new(),
        context: queue.to_string(),
        tags: Vec::new(),
        cache: CacheControl::default(),
        is_bound: false,
        priority: None,
        patience: None,
        attempts: Attempts::Single { limit_wait, translates: request.translates },
    }
}
