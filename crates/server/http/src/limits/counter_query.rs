//! Selects one counter by the query of a request.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use tollgate_api::{Problem, validate_endpoint, validate_labels, validate_prefix};
use tollgate_api_service::{AccessError, DATABASES, Permissions, http_counter, redis_counter, redis_database};
use tollgate_telemetry::{ShownCounter, unescape_counter_name};

use crate::cluster_stats::busiest_counters::BusiestCounters;
use crate::cluster_stats::shared::ClusterStats;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field, problem};

/// Returns the ID of a counter in the API.
pub(super) fn id_of(counter: &ShownCounter) -> String {
    format!("{:016x}", counter.address.name_hash >> 64)
}

/// Returns the counter that `name`, `endpoint` or `id` selects.
///
/// # Errors
/// Fails if the query is invalid, the counter belongs to another tenant, or no listed counter has the ID.
pub(super) async fn select(
    stats: &ClusterStats,
    permissions: &Permissions,
    mut parameters: Parameters,
) -> Result<ShownCounter, ProblemResponse> {
    let labels = parameters.take_labels();
    let [name, endpoint, id, database, prefix, _] =
        parameters.only(["name", "endpoint", "id", "database", "prefix", "label.NAME"])?;
    if database.is_some() && name.is_none() {
        return Err(bad_field("database", "applies only to `name`"));
    }

    match (name, endpoint, id) {
        (Some(name), None, None) => {
            let database = check_database(database.map_or(Some(0), |database| database.parse().ok()))?;
            let (prefix, labels) = bind(permissions, prefix, labels)?;
            Ok(redis_counter(&prefix, labels, database, &unescape_counter_name(&name)))
        }
        (None, Some(endpoint), None) => {
            validate_endpoint(&endpoint).map_err(Problem::from)?;
            let (prefix, labels) = bind(permissions, prefix, labels)?;
            Ok(http_counter(permissions, &prefix, &endpoint, &labels.into()))
        }
        (None, None, Some(_)) if prefix.is_some() || !labels.is_empty() => {
            Err(bad_field("id", "cannot be combined with a prefix or labels"))
        }
        (None, None, Some(id)) => {
            let listed = BusiestCounters::gather(stats, permissions).await.commands.into_iter();
            let detail = "none of the busiest counters has this ID; select the counter by its name";
            let found = listed.map(|(counter, _)| counter).find(|counter| id_of(counter) == id);
            found.ok_or_else(|| problem(StatusCode::NOT_FOUND, detail).with_field("id").into())
        }
        _ => Err(bad_field("name", "exactly one of `name`, `endpoint` and `id` is required")),
    }
}

/// Validates a prefix and labels, and adds those of the caller's token that are omitted.
fn bind(
    permissions: &Permissions,
    prefix: Option<String>,
    mut labels: BTreeMap<String, String>,
) -> Result<(String, BTreeMap<String, String>), Problem> {
    let prefix = prefix.unwrap_or_else(|| permissions.prefix().to_owned());
    validate_prefix(&prefix)?;
    validate_labels(&labels)?;
    for (name, value) in permissions.bound_labels() {
        labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    if !permissions.sees(&prefix, &labels) {
        return Err(problem(StatusCode::FORBIDDEN, AccessError::Bound.to_string()));
    }
    Ok((prefix, labels))
}

/// Checks the number of a database, which is `None` if it is not a small integer.
pub(super) fn check_database(number: Option<u8>) -> Result<u8, ProblemResponse> {
    let problem = || bad_field("database", format!("the database must be from 0 to {}", DATABASES - 1));
    number.and_then(redis_database).ok_or_else(problem)
}
