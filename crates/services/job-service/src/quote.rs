//! Describes a message to the LLM proxy, which validates and prices it at submission.

use std::collections::BTreeMap;
use std::time::Duration;

use tollgate_api::{FieldError, Labels};
use tollgate_jobs::{NewBatch, QueueName, QueueSettings, tenant_prefix};
use tollgate_llm::{CacheControl, Catalog};
use tollgate_llm_proxy::{Attempts, BatchForecast, Call, Quote, check_batch_api, check_destination};
use tollgate_node::Node;

use crate::conversation::ProviderRequest;
use crate::defaults::{Defaults, uses_batch_api};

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
    if let Some(problem) = missing_destination(&catalog, settings, request) {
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

/// Adds a request to a forecast, in the name of the token that submits it.
pub(crate) fn add_to_forecast(
    forecast: &mut BatchForecast,
    request: &ProviderRequest,
    batch: &NewBatch,
    settings: &QueueSettings,
) {
    let (body, mut labels) = (request.body.to_string(), Labels::from(batch.labels.clone()));
    labels.set(QUEUE_LABEL, batch.queue.as_str());
    let prefix = tenant_prefix(&batch.tenant).to_owned();

    // An invalid request is never sent.
    drop(forecast.add(&Call {
        prefix,
        labels,
        ..anonymous_call(request, &body, &batch.queue, settings, Duration::ZERO)
    }));
}

/// Returns the route or provider that the name of a `model` selects now, unless the queue selects its own.
pub(crate) fn destination_of(node: &Node, model: &str, settings: &QueueSettings) -> Option<String> {
    let is_by_name = !model.is_empty() && settings.route.is_empty() && settings.providers.is_empty();
    is_by_name.then(|| node.catalog().resolve(model).ok()).flatten().map(|resolved| resolved.route)
}

/// Notes in a batch's defaults what serves its model, or else its queue's.
pub(crate) fn with_destination(node: &Node, mut batch: Defaults, settings: &QueueSettings) -> Defaults {
    let of_queue = Defaults::decode(&settings.defaults).unwrap_or_default().destination;
    if let Some(model) = &batch.model {
        batch.destination = destination_of(node, model, settings);
    } else if of_queue.is_none_or(|name| is_served(&node.catalog(), &name)) {
        let destination = destination_of(node, &settings.model, settings);
        batch.inherited_destination = destination.map(|name| (settings.model.clone(), name));
    }
    batch
}

/// Returns whether a name is that of a provider, or of a route that has one.
fn is_served(catalog: &Catalog, name: &str) -> bool {
    catalog.provider(name).is_some() || catalog.routes().get(name).is_some_and(|route| !route.providers.is_empty())
}

/// Describes a request's deleted route or providers. It must not reach another provider that accepts its model.
pub(crate) fn missing_destination(
    catalog: &Catalog,
    QueueSettings { route, providers, .. }: &QueueSettings,
    ProviderRequest { model, destination, .. }: &ProviderRequest,
) -> Option<String> {
    let exists = |id: &String| catalog.providers().contains_key(id);
    if let Some(name) = destination.as_ref().filter(|name| !is_served(catalog, name))
        && route.is_empty()
        && providers.is_empty()
    {
        return Some(format!(
            "`{name}` served the model `{model}`, but was removed; add a provider or route with that name, \
             or give the queue another model or a route"
        ));
    }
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
