//! Implements OpenAI's Batch API and the Files API that it needs.

mod batches;
mod creation;
mod file_list;
mod files;
mod input;
mod line_error;
mod origin;
mod result_file;

use std::sync::Arc;

use axum::routing::{get, post};
use axum::{Extension, Router};
use tollgate_api_service::ApiService;

use crate::erased::erased;

/// Returns the routes for files and batches.
pub(super) fn router() -> Router<Arc<ApiService>> {
    // Azure's clients omit the version.
    below("/openai/v1").merge(below("/openai")).layer(Extension(result_file::Sizes::default()))
}

fn below(root: &str) -> Router<Arc<ApiService>> {
    let path = |rest| [root, rest].concat();
    // The batch service enforces its own file size limit.
    let files = post(erased!(files::create)).get(erased!(file_list::list));
    Router::new()
        .route(&path("/files"), files)
        .route(&path("/files/{file}"), get(erased!(files::get)).delete(erased!(files::delete)))
        .route(&path("/files/{file}/content"), get(erased!(files::content)))
        .route(&path("/batches"), post(erased!(batches::create)).get(erased!(batches::list)))
        .route(&path("/batches/{batch}"), get(erased!(batches::get)))
        .route(&path("/batches/{batch}/cancel"), post(erased!(batches::cancel)))
}
