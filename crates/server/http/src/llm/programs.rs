//! Handlers for programs that call LLM providers themselves, such as those that use the Python optimiser.

use std::sync::Arc;

use axum::extract::Extension;
use axum::http::StatusCode;
use tollgate_api::{
    LlmCheckAnswer, LlmCheckRequest, LlmProgramList, LlmProgramReport, LlmReportAnswer, Problem, validate_prefix,
};
use tollgate_api_service::{AccessError, Permissions};
use tollgate_auth::Scope;
use tollgate_llm_proxy::{InvalidationError, LlmProxy, ProgramFilter, ProgramTenant};
use tollgate_telemetry::analytics::documents;

use crate::body::Json;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, change_problem, problem};

/// The optimiser's default prefix.
const DEFAULT_PREFIX: &str = "llm";

/// Returns the caller's tenant within a prefix that its token covers.
fn tenant(permissions: &Permissions, prefix: Option<&str>) -> Result<ProgramTenant, ProblemResponse> {
    let prefix = prefix.unwrap_or(DEFAULT_PREFIX);
    validate_prefix(prefix).map_err(Problem::from)?;
    let labels = permissions.bound_labels().map(|(name, value)| (name.clone(), value.clone())).collect();
    if !permissions.sees(prefix, &labels) {
        return Err(problem(StatusCode::FORBIDDEN, AccessError::Bound.to_string()).into());
    }
    Ok(ProgramTenant { prefix: prefix.to_owned(), labels })
}

/// Returns the cache epoch and the mode for a program's LLM call.
///
/// A program sends this request before each call, and reuses only responses of the same epoch.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/llm/programs/check", request_body = LlmCheckRequest,
    responses(
        (status = 200, description = "The epoch and the mode", body = LlmCheckAnswer),
        (status = 400, description = "The request is invalid"),
    )
))]
pub(crate) async fn check(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    Json(request): Json<LlmCheckRequest>,
) -> Result<axum::Json<LlmCheckAnswer>, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    let epoch = proxy.programs().epoch(&tenant(&permissions, Some(&request.prefix))?, &request.context, &request.tags);
    Ok(axum::Json(LlmCheckAnswer { epoch, mode: documents::mode(proxy.api_service().node().guards().mode()) }))
}

/// Invalidates the LLM responses that the caller's programs have cached.
///
/// Affects the programs with this prefix whose tokens are bound to the same labels as the caller's.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/llm/programs/cache",
    params(
        ("prefix" = Option<String>, Query, description = "Prefix of the programs' calls. Defaults to `llm`"),
        ("context" = Option<String>, Query, description = "Invalidate only responses to calls with this context"),
        ("tag" = Option<String>, Query, description = "Invalidate only responses to calls with this tag"),
    ),
    responses(
        (status = 204, description = "No node reports the old epoch"),
        (status = 400, description = "A query parameter is invalid"),
        (status = 503, description = "Too many invalidations are queued, or the change could not be committed"),
    )
))]
pub(crate) async fn invalidate(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
) -> Result<StatusCode, ProblemResponse> {
    let [prefix, context, tag] = parameters.only(["prefix", "context", "tag"])?;
    let tenant = tenant(&permissions, prefix.as_deref())?;
    match proxy.programs().invalidate(&tenant, permissions.tenant(), (context.as_deref(), tag.as_deref())).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(error @ InvalidationError::Busy) => Err(problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into()),
        Err(InvalidationError::Change(error)) => Err(change_problem(&error).into()),
    }
}

/// Reports a program's LLM call statistics.
///
/// The node holds the latest report in memory, so a running program repeats it periodically.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/llm/programs", request_body = LlmProgramReport,
    responses(
        (status = 200, description = "The report was received", body = LlmReportAnswer),
        (status = 400, description = "The report is invalid"),
    )
))]
pub(crate) async fn report(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    Json(report): Json<LlmProgramReport>,
) -> Result<axum::Json<LlmReportAnswer>, ProblemResponse> {
    report.validate().map_err(Problem::from)?;
    proxy.programs().report(tenant(&permissions, Some(&report.prefix))?, permissions.tenant(), report);
    Ok(axum::Json(LlmReportAnswer { version: proxy.api_service().node().catalog().version() }))
}

/// Lists the LLM call statistics that programs reported to any node.
///
/// A token that is bound to labels, or that has only the scope `acquire`, sees the programs with the same bound labels.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/llm/programs",
    params(("prefix" = Option<String>, Query, description = "Prefix of the programs' calls. Defaults to `llm`")),
    responses(
        (status = 200, description = "The latest report of each program", body = LlmProgramList),
        (status = 400, description = "A query parameter is invalid"),
    )
))]
pub(crate) async fn list(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    Extension(scope): Extension<Scope>,
    parameters: Parameters,
) -> Result<axum::Json<LlmProgramList>, ProblemResponse> {
    let [prefix] = parameters.only(["prefix"])?;
    let tenant = tenant(&permissions, prefix.as_deref())?;
    let sees_all = scope == Scope::Read && tenant.labels.is_empty();
    let filter = if sees_all { ProgramFilter::Prefix(tenant.prefix) } else { ProgramFilter::Tenant(tenant) };
    Ok(axum::Json(proxy.programs().list(&filter).await))
}
