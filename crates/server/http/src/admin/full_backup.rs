//! Handlers for `/v1/backup/full`, which streams everything that the cluster stores.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use futures::stream::{StreamExt, unfold};
use tollgate_api::{FullBackupAnswer, FullBackupReport, Problem};
use tollgate_api_service::{ApiService, SecretError};
use tollgate_node::{BackupError, FullBackup};

use crate::body::Json;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field, change_problem, problem};

/// How far a backup's time may be ahead of this node's clock.
const MAX_SKEW_MS: i64 = 600_000;

/// Streams a full backup: definitions, usage, spend, queues, batches and results.
///
/// The backup is encrypted with the master key, and includes every change acknowledged before the request. A failure
/// after the response has begun ends the stream with its reason, so check the file with `tollgate backup --verify`.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/backup/full",
    responses(
        (status = 200, description = "The backup", content((String = "application/octet-stream"))),
        (status = 400, description = "The request has a query parameter"),
        (status = 409, description = "This node is already taking two full backups"),
        (status = 422, description = "This node lacks the cluster's master key"),
        (status = 503, description = "This node has no quorum"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let [] = parameters.only([])?;
    let backup = start(&api_service).await.inspect_err(|problem| {
        tracing::warn!(error = %problem.detail, "failed to start a full backup");
        // The backups that keep the node busy may still succeed.
        if problem.status != StatusCode::CONFLICT.as_u16() {
            api_service.node().note_failed_backup(&problem.detail);
        }
    })?;

    tracing::info!("streaming a full backup");
    let next = |mut backup: FullBackup| async move { Some((Ok::<_, Infallible>(backup.next_bytes().await?), backup)) };
    let headers = [(CONTENT_TYPE, "application/octet-stream"), (CACHE_CONTROL, "no-store")];
    Ok((headers, Body::from_stream(unfold(backup, next).fuse())).into_response())
}

async fn start(api_service: &ApiService) -> Result<FullBackup, Problem> {
    let Some(keys) = api_service.secrets().keys() else {
        let detail = format!("a full backup is encrypted with the master key, but {}", SecretError::NoMasterKey);
        return Err(problem(StatusCode::UNPROCESSABLE_ENTITY, detail));
    };

    // The cluster's real key could not open the backup.
    let catalog = api_service.node().catalog();
    let stored = || catalog.providers().values().filter_map(|provider| provider.api_key.as_ref());
    if stored().next().is_some() && stored().all(|key| api_service.secrets().open(key).is_err()) {
        let detail = "this node's master key is not the cluster's: it decrypts none of the providers' API keys";
        return Err(problem(StatusCode::UNPROCESSABLE_ENTITY, detail));
    }

    api_service.node().full_backup(keys).await.map_err(|error| {
        let status = match error {
            BackupError::Busy => StatusCode::CONFLICT,
            BackupError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        problem(status, error.to_string())
    })
}

/// Reports that a full backup is stored.
///
/// The alert `backup_age` and the metric `tollgate_last_backup_timestamp_seconds` follow the latest report.
/// `tollgate backup --full` sends it once the file is complete and durable.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/backup/full", request_body = FullBackupReport,
    responses(
        (status = 200, description = "The report was accepted", body = FullBackupAnswer),
        (status = 400, description = "The request is invalid, or the backup is of another cluster"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn report(
    State(api_service): State<Arc<ApiService>>,
    Json(FullBackupReport { cluster, taken_ms }): Json<FullBackupReport>,
) -> Result<axum::Json<FullBackupAnswer>, ProblemResponse> {
    let node = api_service.node();
    if cluster != format!("{:032x}", node.cluster()) {
        return Err(bad_field("cluster", "is not the ID of this cluster"));
    }
    if !(1..=node.agreed_wall_ms().unwrap_or_else(|| node.wall_ms()) + MAX_SKEW_MS).contains(&taken_ms) {
        return Err(bad_field("taken_ms", "must be a time in the past, in Unix milliseconds"));
    }
    node.note_backup(taken_ms).await.map_err(|error| change_problem(&error))?;
    Ok(axum::Json(FullBackupAnswer { is_recorded: true }))
}
