//! OpenAI's Batch API, for its own clients: files of requests, and batches of them.

mod batches;
mod files;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use tollgate_gateway::Gateway;

/// The calls.
pub(super) fn router() -> Router<Arc<Gateway>> {
    // Files are as large as the batch service takes them.
    let files = post(files::create).layer(DefaultBodyLimit::disable()).get(files::list);
    Router::new()
        .route("/openai/v1/files", files)
        .route("/openai/v1/files/{file}", get(files::get).delete(files::delete))
        .route("/openai/v1/files/{file}/content", get(files::content))
        .route("/openai/v1/batches", post(batches::create).get(batches::list))
        .route("/openai/v1/batches/{batch}", get(batches::get))
        .route("/openai/v1/batches/{batch}/cancel", post(batches::cancel))
}
