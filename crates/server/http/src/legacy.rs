//! Implements the legacy batch service's API, with its paths and field names. The `/api/v1` prefix is optional.

mod forms;
mod messages;
mod provider_config;
mod providers;
mod queues;
mod warnings;

use std::sync::Arc;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, patch, post};
use serde_json::{Value, json};
use tollgate_api::Problem;
use tollgate_api_service::ApiService;

use crate::erased::erased;

/// The optional path prefix.
const ROOT: &str = "/api/v1";

/// Maximum size of an error body to translate.
const MAX_PROBLEM_BYTES: usize = 1 << 20;

/// Returns the routes of the legacy API.
pub(super) fn router() -> Router<Arc<ApiService>> {
    let calls = Router::new()
        .route("/message/batch", post(erased!(messages::submit_batch)))
        .route("/message/create", post(erased!(messages::submit)))
        .route("/message/read/{message}", get(erased!(messages::read)))
        .route("/message/delete/{message}", delete(erased!(messages::delete)))
        .route("/batch/{batch}/messages", get(erased!(messages::of_batch)))
        .route("/batch/{batch}/results", get(erased!(messages::results)))
        .route("/queues", get(erased!(queues::list)))
        .route("/queues/", get(erased!(queues::list)))
        .route("/queue/create", post(erased!(queues::create)))
        .route("/queue/{queue}", get(erased!(queues::get)))
        .route("/queue/delete/{queue}", delete(erased!(queues::delete)))
        .route("/queue/clear/{queue}", post(erased!(queues::clear)))
        .route("/providers", get(erased!(providers::list)))
        .route("/provider/create", post(erased!(providers::create)))
        .route("/provider/update/{provider}", patch(erased!(providers::update)))
        .route("/provider/delete/{provider}", delete(erased!(providers::delete)))
        .route("/worker/create/{queue}", post(erased!(queues::add_workers)))
        .route("/worker/logs/{worker}", get(erased!(queues::worker_log)))
        .route("/worker/delete/{worker}", delete(erased!(queues::dismiss_worker)))
        .layer(from_fn(translate_errors));
    Router::new().nest(ROOT, calls.clone()).merge(calls)
}

/// Rewrites problem responses in the legacy error format.
async fn translate_errors(request: Request, next: Next) -> Response {
    let (head, body) = next.run(request).await.into_parts();
    if head.headers.get(CONTENT_TYPE).is_none_or(|media_type| media_type != Problem::MEDIA_TYPE) {
        return Response::from_parts(head, body);
    }
    let body = to_bytes(body, MAX_PROBLEM_BYTES).await.unwrap_or_default();
    let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
    let answer =
        json!({"success": false, "message": problem["detail"], "error": problem["title"], "field": problem["field"]});
    (head.status, axum::Json(answer)).into_response()
}
