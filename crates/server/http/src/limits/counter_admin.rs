//! Handlers that list, read and delete counters: `GET /v1/counters` and `/v1/counter`.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::Extension;
use axum::http::StatusCode;
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use tollgate_api::{CounterList, CounterReading};
use tollgate_api_service::{ApiService, CounterContents, Permissions, shown_label};
use tollgate_telemetry::{CounterTraffic, ShownCounter};

use super::counter_query::{id_of, select};
use crate::cluster_stats::busiest_counters::BusiestCounters;
use crate::cluster_stats::shared::ClusterStats;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, not_found, refusal};

/// Maximum number of counters in a list. Each costs one read at its shard's leader.
const MAX_LISTED: usize = 100;

/// Maximum wait for the values of a list. It covers an election, and the names are useful without the values.
const READ_DEADLINE: Duration = Duration::from_secs(3);

/// Lists the busiest counters of the whole cluster, with their values.
///
/// The list covers the counters of the Redis protocol and of `POST /v1/counters` that received commands in the last five
/// minutes. The numbers of commands are up to a second old, and the values are current. A bound token sees only the
/// counters of its own prefixes and labels.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/counters",
    responses(
        (status = 200, description = "The counters", body = CounterList),
        (status = 400, description = "The request has a query parameter"),
    )
))]
pub(crate) async fn list(
    Extension(stats): Extension<Arc<ClusterStats>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
) -> Result<Json<CounterList>, ProblemResponse> {
    let [] = parameters.only([])?;
    let BusiestCounters { missing, steps, commands } = BusiestCounters::gather(&stats, &permissions).await;

    let (api_service, until) = (&*stats.api_service, Instant::now() + READ_DEADLINE);
    let read = |(counter, commands): (ShownCounter, u64)| async move {
        let read = timeout_at(until, api_service.read_counter(counter.address, until)).await.ok().and_then(Result::ok);
        let exists = read.as_ref().map(Option::is_some);
        CounterReading { commands: Some(commands), exists, ..reading(api_service, counter, read.flatten()) }
    };
    let reads = Vec::from_iter(commands.into_iter().take(MAX_LISTED).map(read));
    let mut counters = join_all(reads).await;

    // Many libraries use a new key for each window, and the expired ones would hide the current ones.
    counters.sort_by_key(|counter| counter.exists == Some(false));
    Ok(Json(CounterList { missing, window_ms: CounterTraffic::WINDOW.as_secs() * 1_000, steps, counters }))
}

/// Returns the value and the expiry of a counter.
///
/// Pass one of `name`, `endpoint` and `id`. With `name`, add each label that the token of the counter's clients binds, as in
/// `label.team=red`. With `endpoint`, add all labels of the counter in that form.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/counter",
    params(
        ("name" = Option<String>, Query, description = "Key of the Redis protocol, in which `\\xNN` stands for a byte"),
        ("database" = Option<u8>, Query, description = "With `name`, the database, from 0 to 15. Defaults to 0"),
        ("endpoint" = Option<String>, Query, description = "Endpoint of a counter of `POST /v1/counters`"),
        ("id" = Option<String>, Query, description = "ID of a counter that `GET /v1/counters` lists"),
        ("prefix" = Option<String>, Query, description = "Prefix (namespace) of the counter. Defaults to the token's first prefix, or else `app`"),
    ),
    responses(
        (status = 200, description = "The counter", body = CounterReading),
        (status = 400, description = "A query parameter is invalid"),
        (status = 404, description = "The counter does not exist, or no listed counter has the ID"),
        (status = 503, description = "The counter could not be read"),
    )
))]
pub(crate) async fn get(
    Extension(stats): Extension<Arc<ClusterStats>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
) -> Result<Json<CounterReading>, ProblemResponse> {
    let (api_service, counter) = (&stats.api_service, select(&stats, &permissions, parameters).await?);
    let until = Instant::now() + api_service.node().router().max_count_wait();
    let contents = api_service.read_counter(counter.address, until).await.map_err(|error| refusal(&error))?;
    let contents = contents.ok_or_else(|| absent(&counter))?;
    Ok(Json(reading(api_service, counter, Some(contents))))
}

/// Deletes a counter.
///
/// Select it as for reading it. If the name holds a window of `INCREX`, that is deleted.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/counter",
    params(
        ("name" = Option<String>, Query, description = "Key of the Redis protocol, in which `\\xNN` stands for a byte"),
        ("database" = Option<u8>, Query, description = "With `name`, the database, from 0 to 15. Defaults to 0"),
        ("endpoint" = Option<String>, Query, description = "Endpoint of a counter of `POST /v1/counters`"),
        ("id" = Option<String>, Query, description = "ID of a counter that `GET /v1/counters` lists"),
        ("prefix" = Option<String>, Query, description = "Prefix (namespace) of the counter. Defaults to the token's first prefix, or else `app`"),
    ),
    responses(
        (status = 204, description = "The counter was deleted"),
        (status = 400, description = "A query parameter is invalid"),
        (status = 404, description = "The counter does not exist, or no listed counter has the ID"),
        (status = 503, description = "The deletion could not be confirmed"),
    )
))]
pub(crate) async fn delete(
    Extension(stats): Extension<Arc<ClusterStats>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
) -> Result<StatusCode, ProblemResponse> {
    let counter = select(&stats, &permissions, parameters).await?;
    let existed = stats.api_service.delete_counter(&counter).await.map_err(|error| refusal(&error))?;
    if existed { Ok(StatusCode::NO_CONTENT) } else { Err(absent(&counter)) }
}

fn reading(api_service: &ApiService, counter: ShownCounter, contents: Option<CounterContents>) -> CounterReading {
    let (id, tokens, exists) = (id_of(&counter), api_service.node().tokens(), Some(contents.is_some()));
    let ShownCounter { name, database, prefix, mut labels, .. } = counter;
    for (label, value) in &mut labels {
        *value = shown_label(&tokens, label, value, true).into_owned();
    }
    let CounterContents { value, fields, ttl_ms } = contents.unwrap_or_default();
    CounterReading { id, name, database, prefix, labels, commands: None, exists, value, fields, ttl_ms }
}

/// Names the key space, because a counter is usually missed by looking in the wrong one.
fn absent(ShownCounter { name, database, prefix, labels, .. }: &ShownCounter) -> ProblemResponse {
    let binding = if labels.is_empty() { "without bound labels" } else { "with these labels" };
    not_found(match database {
        Some(database) => format!("no counter `{name}` in database {database} of the prefix {prefix}, {binding}"),
        None => format!("no counter `{name}` under the prefix {prefix}"),
    })
}
