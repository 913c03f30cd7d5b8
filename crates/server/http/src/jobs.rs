//! The HTTP API of the batch service: queues, batches and messages, and batches by the protocols of others.

mod anthropic;
pub(crate) mod batches;
mod dead_letters;
pub(crate) mod desk;
mod document;
mod lines;
mod messages;
mod openai;
pub(crate) mod paths;
pub(crate) mod problems;
mod protocol;
mod queues;
pub(crate) mod upload;
mod webhooks;
mod workers;

use std::sync::Arc;

use axum::Router;
use tollgate_api::Problem;
use tollgate_gateway::Gateway;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{DefaultPredicate, NotForContentType, Predicate};
use utoipa_axum::router::OpenApiRouter;

use crate::erased::documented;

/// Results are large, and texts. Errors are put into other forms further out.
pub(crate) fn compression() -> CompressionLayer<impl Predicate> {
    let is_no_error = NotForContentType::const_new(Problem::MEDIA_TYPE);
    CompressionLayer::new().compress_when(DefaultPredicate::new().and(is_no_error))
}

/// The batch APIs of OpenAI and Anthropic.
#[inline]
pub(crate) fn provider_protocols() -> Router<Arc<Gateway>> {
    let router = openai::router().merge(anthropic::router());
    router.layer(compression())
}

/// The calls of the batch service.
#[inline]
pub(crate) fn routes(router: OpenApiRouter<Arc<Gateway>>) -> OpenApiRouter<Arc<Gateway>> {
    router
        .routes(documented!(queues: create, list))
        .routes(documented!(queues: get, change, delete))
        .routes(documented!(queues: pause))
        .routes(documented!(queues: resume))
        .routes(documented!(queues: drain))
        .routes(documented!(queues: clear))
        .routes(documented!(upload: submit))
        .routes(documented!(batches: list))
        .routes(documented!(batches: get, delete))
        .routes(documented!(batches: cancel))
        .routes(documented!(batches: retry_failed))
        .routes(documented!(batches: results))
        .routes(documented!(batches: events))
        .routes(documented!(batches: messages))
        .routes(documented!(dead_letters: list))
        .routes(documented!(dead_letters: redrive))
        .routes(documented!(workers: list, scale))
        .routes(documented!(workers: get, dismiss))
        .routes(documented!(workers: logs))
        .routes(documented!(messages: submit))
        .routes(documented!(messages: get, cancel))
        .routes(documented!(webhooks: secret))
        .layer(compression())
}
