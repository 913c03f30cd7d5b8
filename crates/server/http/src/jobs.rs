//! The HTTP API for batch jobs: the native routes, and the OpenAI and Anthropic batch APIs.

mod anthropic;
pub(crate) mod authorized_jobs;
pub(crate) mod batches;
mod dead_letters;
mod document;
pub(crate) mod file;
mod form;
pub(crate) mod headers;
mod messages;
mod openai;
pub(crate) mod paths;
pub(crate) mod problems;
mod protocol;
mod queues;
mod settings;
mod spool;
pub(crate) mod upload;
mod webhooks;
mod workers;

use std::sync::Arc;

use axum::Router;
use tollgate_api::Problem;
use tollgate_api_service::ApiService;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{DefaultPredicate, NotForContentType, Predicate};

use crate::erased::documented;

/// Compresses responses, because results are large text. Skips errors, which outer middleware may rewrite.
pub(crate) fn compression() -> CompressionLayer<impl Predicate> {
    let is_no_error = NotForContentType::const_new(Problem::MEDIA_TYPE);
    CompressionLayer::new().compress_when(DefaultPredicate::new().and(is_no_error))
}

/// The batch APIs of OpenAI and Anthropic.
pub(crate) fn provider_protocols() -> Router<Arc<ApiService>> {
    let router = openai::router().merge(anthropic::router());
    router.layer(compression())
}

/// The native API of the batch service.
pub(crate) fn router() -> Router<Arc<ApiService>> {
    Jobs::add_to(Router::new()).layer(compression())
}

documented! {
    /// The routes of queues, batches, messages and workers.
    Jobs {
        post "/v1/queues" => queues::create,
        get "/v1/queues" => queues::list,
        get "/v1/queues/{queue}" => queues::get,
        patch "/v1/queues/{queue}" => queues::change,
        delete "/v1/queues/{queue}" => queues::delete,
        post "/v1/queues/{queue}/pause" => queues::pause,
        post "/v1/queues/{queue}/resume" => queues::resume,
        post "/v1/queues/{queue}/drain" => queues::drain,
        post "/v1/queues/{queue}/clear" => queues::clear,
        post "/v1/queues/{queue}/batches" => upload::submit,
        post "/v1/queues/{queue}/batches/estimate" => upload::estimate,
        post "/v1/queues/{queue}/batches/preview" => upload::preview,
        get "/v1/batches" => batches::list,
        get "/v1/batches/{batch}" => batches::get,
        delete "/v1/batches/{batch}" => batches::delete,
        post "/v1/batches/{batch}/cancel" => batches::cancel,
        post "/v1/batches/{batch}/resume" => batches::resume,
        post "/v1/batches/{batch}/retry_failed" => batches::retry_failed,
        get "/v1/batches/{batch}/results" => batches::results,
        get "/v1/batches/{batch}/events" => batches::events,
        get "/v1/batches/{batch}/messages" => batches::messages,
        get "/v1/batches/{batch}/errors" => dead_letters::batch_errors,
        get "/v1/queues/{queue}/errors" => dead_letters::queue_errors,
        get "/v1/queues/{queue}/dead" => dead_letters::list,
        post "/v1/queues/{queue}/dead/redrive" => dead_letters::redrive,
        get "/v1/queues/{queue}/workers" => workers::list,
        put "/v1/queues/{queue}/workers" => workers::scale,
        get "/v1/workers/{worker}" => workers::get,
        delete "/v1/workers/{worker}" => workers::dismiss,
        get "/v1/workers/{worker}/logs" => workers::logs,
        post "/v1/queues/{queue}/messages" => messages::submit,
        get "/v1/messages/{message}" => messages::get,
        delete "/v1/messages/{message}" => messages::cancel,
        get "/v1/webhooks/secret" => webhooks::secret,
    }
}
