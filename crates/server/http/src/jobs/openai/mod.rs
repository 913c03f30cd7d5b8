//! Implements OpenAI's Batch API and the Files API that it needs.

mod batches;
mod files;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use tollgate_gateway::Gateway;

use crate::erased::erased;

/// Returns the routes for files and batches.
#[inline]
pub(super) fn router() -> Router<Arc<Gateway>> {
    // The batch service enforces its own file size limit.
    let files = post(erased!(files::create)).layer(DefaultBodyLimit::disable()).get(erased!(files::list));
    Router::new()
        .route("/openai/v1/files", files)
        .route("/openai/v1/files/{file}", get(erased!(files::get)).delete(erased!(files::delete)))
        .route("/openai/v1/files/{file}/content", get(erased!(files::content)))
        .route("/openai/v1/batches", post(erased!(batches::create)).get(erased!(batches::list)))
        .route("/openai/v1/batches/{batch}", get(erased!(batches::get)))
        .route("/openai/v1/batches/{batch}/cancel", post(erased!(batches::cancel)))
}
