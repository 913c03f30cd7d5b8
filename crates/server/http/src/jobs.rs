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
use utoipa_axum::routes;

/// Results are large, and texts. Errors are put into other forms further out.
pub(crate) fn compression() -> CompressionLayer<impl Predicate> {
    let is_no_error = NotForContentType::const_new(Problem::MEDIA_TYPE);
    CompressionLayer::new().compress_when(DefaultPredicate::new().and(is_no_error))
}

/// The batch APIs of OpenAI and Anthropic.
pub(crate) fn provider_protocols() -> Router<Arc<Gateway>> {
    let router = openai::router().merge(anthropic::router());
    router.layer(compression())
}

/// The calls of the batch service.
pub(crate) fn routes(router: OpenApiRouter<Arc<Gateway>>) -> OpenApiRouter<Arc<Gateway>> {
    router
        .routes(routes!(queues::create, queues::list))
        .routes(routes!(queues::get, queues::change, queues::delete))
        .routes(routes!(queues::pause))
        .routes(routes!(queues::resume))
        .routes(routes!(queues::drain))
        .routes(routes!(queues::clear))
        .routes(routes!(upload::submit))
        .routes(routes!(batches::list))
        .routes(routes!(batches::get, batches::delete))
        .routes(routes!(batches::cancel))
        .routes(routes!(batches::retry_failed))
        .routes(routes!(batches::results))
        .routes(routes!(batches::events))
        .routes(routes!(batches::messages))
        .routes(routes!(dead_letters::list))
        .routes(routes!(dead_letters::redrive))
        .routes(routes!(workers::list, workers::scale))
        .routes(routes!(workers::get, workers::dismiss))
        .routes(routes!(workers::logs))
        .routes(routes!(messages::submit))
        .routes(routes!(messages::get, messages::cancel))
        .routes(routes!(webhooks::secret))
        .layer(compression())
}
