//! The route tables of the HTTP API.

use std::sync::Arc;

use axum::Router;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tollgate_api::Problem;
use tollgate_api_service::ApiService;

use crate::admin::{
    alerts, analytics, audit, backup, cluster, doctor, full_backup, observe, redis, replication, restore, silences,
    tokens,
};
use crate::cluster_stats::{history, lanes, overview};
use crate::console::session;
use crate::erased::{documented, erased};
use crate::limits::{
    acquire, activity, batches, bucket_list, buckets, corrections, counter_admin, counter_pruning, counters,
    definitions, explain, mode, pipeline, replay, review, search, settle, size_bounds, stats, sync, usage,
};
use crate::llm::call_paths::missing_root;
use crate::llm::{budget, keys, neutral_call, prices, programs, providers, spend, stats as llm_stats};
use crate::respond::{self, ProblemResponse};
use crate::{envoy_json, index, jobs, legacy};

documented! {
    /// The routes that decide requests.
    Decisions {
        post "/v1/acquire" => acquire::acquire,
        post "/v1/acquire_many" => acquire::acquire_many,
        post "/v1/pipeline" => pipeline::pipeline,
        post "/v1/acquire_batch" => batches::acquire,
        post "/v1/report" => batches::report,
        post "/v1/outcomes" => batches::outcomes,
        post "/v1/reset" => buckets::reset_inline,
        post "/v1/reserve" => settle::reserve,
        post "/v1/renew" => settle::renew,
        post "/v1/settle" => settle::settle,
        post "/v1/counters" => counters::post,
        post "/v1/llm/call" => neutral_call::call_neutrally,
    }
}

documented! {
    /// The routes that configure and observe a cluster.
    Management {
        post "/v1/explain" => explain::post,
        get "/v1/limits" => definitions::list,
        get "/v1/limits/{name}" => definitions::get,
        put "/v1/limits/{name}" => definitions::put,
        delete "/v1/limits/{name}" => definitions::delete,
        post "/v1/limits/{name}/check" => definitions::check,
        get "/v1/activity" => activity::get,
        get "/v1/decisions" => activity::decisions,
        post "/v1/replay" => replay::post,
        post "/v1/limit_review" => review::post,
        post "/v1/limit_sync" => sync::post,
        get "/v1/limit_search" => search::get,
        get "/v1/buckets" => bucket_list::list,
        get "/v1/buckets/{limit}" => buckets::get,
        delete "/v1/buckets/{limit}" => buckets::reset,
        patch "/v1/buckets/{limit}" => corrections::correct,
        post "/v1/buckets/{limit}/credits" => corrections::grant_credits,
        post "/v1/buckets/{limit}/reconcile" => corrections::reconcile,
        get "/v1/counters" => counter_admin::list,
        post "/v1/counters/prune" => counter_pruning::post,
        get "/v1/counter" => counter_admin::get,
        delete "/v1/counter" => counter_admin::delete,
        get "/v1/usage/{limit}" => usage::get,
        get "/v1/cluster" => cluster::get,
        post "/v1/cluster/nodes" => cluster::add,
        delete "/v1/cluster/nodes/{id}" => cluster::remove,
        post "/v1/cluster/nodes/{id}/drain" => cluster::drain,
        delete "/v1/cluster/nodes/{id}/drain" => cluster::undrain,
        post "/v1/cluster/finalize" => cluster::finalize,
        post "/v1/cluster/resume" => cluster::resume,
        get "/v1/cluster/replication" => replication::get,
        put "/v1/cluster/replication" => replication::put,
        post "/v1/cluster/tokens" => cluster::make_token,
        post "/v1/drain" => cluster::drain_process,
        get "/v1/backup" => backup::get,
        get "/v1/backup/full" => full_backup::get,
        post "/v1/backup/full" => full_backup::report,
        post "/v1/restore" => restore::post,
        post "/v1/tokens" => tokens::create,
        get "/v1/tokens" => tokens::list,
        delete "/v1/tokens/{id}" => tokens::revoke,
        get "/v1/session" => session::get,
        post "/v1/session" => session::create,
        delete "/v1/session" => session::delete,
        post "/v1/keys" => keys::create,
        get "/v1/keys" => keys::list,
        get "/v1/keys/{name}" => keys::get,
        patch "/v1/keys/{name}" => keys::update,
        delete "/v1/keys/{name}" => keys::revoke,
        post "/v1/keys/{name}/rotate" => keys::rotate,
        get "/v1/budget" => budget::get,
        get "/v1/spend" => spend::get,
        post "/v1/providers" => providers::add,
        get "/v1/providers" => providers::list,
        get "/v1/providers/{id}" => providers::get,
        patch "/v1/providers/{id}" => providers::change,
        delete "/v1/providers/{id}" => providers::delete,
        get "/v1/prices" => prices::list,
        get "/v1/routes" => providers::list_routes,
        get "/v1/routes/{name}" => providers::get_route,
        put "/v1/routes/{name}" => providers::put_route,
        delete "/v1/routes/{name}" => providers::delete_route,
        post "/v1/secrets/rotate" => providers::rotate_secrets,
        delete "/v1/llm/cache" => providers::invalidate_answers,
        get "/v1/llm/stats" => llm_stats::get,
        post "/v1/llm/cleanup" => llm_stats::clean_up,
        get "/v1/llm/programs" => programs::list,
        post "/v1/llm/programs" => programs::report,
        post "/v1/llm/programs/check" => programs::check,
        delete "/v1/llm/programs/cache" => programs::invalidate,
        get "/v1/audit" => audit::get,
        get "/v1/doctor" => doctor::get,
        get "/v1/overview" => overview::get,
        get "/v1/overview/history" => history::get,
        get "/v1/lanes" => lanes::list,
        get "/v1/stats" => stats::get,
        get "/v1/analytics" => analytics::get,
        get "/v1/mode" => mode::get,
        put "/v1/mode" => mode::put,
        put "/v1/sizing" => mode::put_sizing,
        get "/v1/sizing/bounds" => size_bounds::list,
        put "/v1/sizing/bounds/{lane}" => size_bounds::put,
        delete "/v1/sizing/bounds/{lane}" => size_bounds::delete,
        post "/v1/redis/import" => redis::import,
        get "/v1/alerts" => alerts::list,
        post "/v1/alerts/test" => alerts::test,
        get "/v1/alerts/explain" => alerts::explain,
        get "/v1/alerts/rules" => alerts::rules,
        post "/v1/silences" => silences::add,
        get "/v1/silences" => silences::list,
        get "/v1/silences/{id}" => silences::get,
        delete "/v1/silences/{id}" => silences::delete,
        get "/health" => observe::health,
        get "/ready" => observe::ready,
        get "/metrics" => observe::metrics,
    }
}

/// All routes but those of LLM calls in the providers' own formats.
pub(crate) fn router(api_service: Arc<ApiService>) -> Router {
    Management::add_to(Decisions::add_to(jobs::router()))
        .route("/openapi.json", axum::routing::get(erased!(index::document)))
        .route("/", axum::routing::get(erased!(index::calls)))
        .merge(envoy_json::router())
        .merge(jobs::provider_protocols())
        .merge(legacy::router().layer(jobs::compression()))
        .method_not_allowed_fallback(method_not_allowed)
        .fallback(not_found)
        .with_state(api_service)
}

async fn not_found(uri: Uri) -> Response {
    let detail = match missing_root(uri.path()) {
        Some(root) => format!("no such route: {}; for LLM calls, the client's base URL must end in {root}", uri.path()),
        None => format!("no such route: {}; see /openapi.json", uri.path()),
    };
    respond::not_found(detail).into_response()
}

async fn method_not_allowed(method: Method, uri: Uri) -> Response {
    let detail = format!("{} does not support {method}", uri.path());
    let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED.as_u16(), "Method not allowed", detail);
    ProblemResponse(problem).into_response()
}
