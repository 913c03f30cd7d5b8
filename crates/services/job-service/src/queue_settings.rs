//! Converts between a queue's stored settings and the types of the HTTP API.

use serde_json::Value;
use tollgate_api::{FieldError, JobOnLimit, QueueAnswer, QueueChange, QueueQuota, WorkerCount};
use tollgate_jobs::{OnLimit, Queue, QueueLoad, QueueName, QueuePhase, QueueSettings, Quota, Workers};

use crate::defaults::{Defaults, check_parameters};
use crate::documents::time;

const HOUR_MS: i64 = 60 * 60 * 1_000;

/// Applies a change to a queue's settings. `destination_of` looks up what serves the queue's model now.
pub(crate) fn changed(
    settings: QueueSettings,
    change: &QueueChange,
    destination_of: impl FnOnce(&QueueSettings) -> Option<String>,
) -> Result<QueueSettings, FieldError> {
    change.validate()?;
    let mut settings = settings;
    if let Some(route) = &change.route {
        settings.route.clone_from(route);
    }
    if let Some(providers) = &change.providers {
        settings.providers.clone_from(providers);
    }
    // `route` and `providers` are mutually exclusive, so setting one clears the other.
    if change.providers.as_ref().is_some_and(|providers| !providers.is_empty()) {
        settings.route.clear();
    } else if change.route.as_ref().is_some_and(|route| !route.is_empty()) {
        settings.providers.clear();
    }
    if let Some(model) = &change.model {
        settings.model.clone_from(model);
    }
    settings.priority = change.priority.unwrap_or(settings.priority);
    settings.attempts = change.attempts.unwrap_or(settings.attempts);
    if let Some(on_limit) = change.on_limit {
        settings.on_limit = match on_limit {
            JobOnLimit::Wait => OnLimit::Wait,
            JobOnLimit::Fail => OnLimit::Fail,
        };
    }
    if let Some(weights) = &change.weights {
        settings.weights.clone_from(weights);
    }
    if let Some(QueueQuota { messages, tokens }) = change.quota {
        settings.quota = Quota { messages, tokens };
    }
    if let Some(hours) = change.keep_results_hours {
        settings.keep_results_ms = i64::from(hours) * HOUR_MS;
    }
    if let Some(WorkerCount { per_node, total }) = change.workers {
        settings.workers = total.map_or(Workers::PerNode(per_node.unwrap_or(1)), Workers::InCluster);
    }
    if let Some(metadata) = &change.metadata {
        settings.metadata = Value::Object(metadata.clone()).to_string();
    }

    let mut defaults = Defaults::decode(&settings.defaults)?;
    if let Some(parameters) = &change.parameters {
        check_parameters(parameters)?;
        defaults.parameters = parameters.clone();
    }
    defaults.system_prompt = change.system_prompt.clone().or(defaults.system_prompt).filter(|text| !text.is_empty());
    defaults.batch_api = change.batch_api.unwrap_or(defaults.batch_api);
    defaults.destination =
        defaults.destination.filter(|_| change.model.is_none()).or_else(|| destination_of(&settings));
    settings.defaults = defaults.encode(&[])?;
    Ok(settings)
}

/// Converts a queue to its API type.
pub(crate) fn queue(name: &QueueName, queue: &Queue, load: &QueueLoad) -> QueueAnswer {
    let QueueSettings {
        route,
        providers,
        model,
        priority,
        attempts,
        on_limit,
        weights,
        quota,
        keep_results_ms,
        workers,
        ..
    } = &queue.settings;
    let defaults = Defaults::decode(&queue.settings.defaults).unwrap_or_default();
    let settings = QueueChange {
        name: Some(name.to_string()),
        route: Some(route.clone()).filter(|route| !route.is_empty()),
        providers: Some(providers.clone()).filter(|providers| !providers.is_empty()),
        model: Some(model.clone()).filter(|model| !model.is_empty()),
        system_prompt: defaults.system_prompt,
        parameters: Some(defaults.parameters).filter(|parameters| !parameters.is_empty()),
        priority: Some(*priority),
        attempts: Some(*attempts),
        on_limit: Some(match on_limit {
            OnLimit::Wait => JobOnLimit::Wait,
            OnLimit::Fail => JobOnLimit::Fail,
        }),
        weights: Some(weights.clone()),
        quota: Some(QueueQuota { messages: quota.messages, tokens: quota.tokens }),
        keep_results_hours: Some((keep_results_ms / HOUR_MS) as u32),
        workers: Some(match workers {
            Workers::PerNode(count) => WorkerCount { per_node: Some(*count), total: None },
            Workers::InCluster(count) => WorkerCount { per_node: None, total: Some(*count) },
        }),
        batch_api: Some(defaults.batch_api),
        metadata: Some(serde_json::from_str(&queue.settings.metadata).unwrap_or_default()),
    };
    let state = match queue.phase {
        QueuePhase::Running if queue.trouble.is_some() => "paused",
        QueuePhase::Running => "running",
        QueuePhase::Paused => "paused",
        QueuePhase::Draining => "draining",
    };
    QueueAnswer {
        settings,
        state: state.to_owned(),
        pause_reason: queue.trouble.clone(),
        waiting: load.waiting,
        in_flight: load.leased,
        dead: load.dead,
        created_at: time(queue.created_unix_ms),
    }
}
