//! The HTTP routes of envoyproxy/ratelimit: `POST /json` and `GET /healthcheck`.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_rls::{JsonResponse, Rls, RlsError};

use crate::admin::observe;
use crate::body::Raw;
use crate::confirmation::refusal;
use crate::erased::erased;
use crate::respond::{JSON, ProblemResponse, not_found, problem};

/// Returns the routes. `/json` needs the service in the request extensions.
pub(crate) fn router() -> Router<Arc<ApiService>> {
    Router::new().route("/json", post(erased!(decide))).route("/healthcheck", get(erased!(healthcheck)))
}

async fn decide(
    rls: Option<Extension<Arc<Rls>>>,
    Extension(permissions): Extension<Permissions>,
    Raw(body): Raw,
) -> Response {
    let Some(Extension(rls)) = rls else {
        return not_found("the Envoy rate limit service is off: configure `rls`").into_response();
    };
    match rls.decide_json(&permissions, &body).await {
        Ok(JsonResponse { is_over_limit, body }) => {
            let status = if is_over_limit { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::OK };
            (status, [(CONTENT_TYPE, JSON)], body).into_response()
        }
        Err(error) => failure(&error),
    }
}

fn failure(error: &RlsError) -> Response {
    let status = match error {
        RlsError::Invalid(_) | RlsError::Unsupported(_) | RlsError::Incomplete => StatusCode::BAD_REQUEST,
        RlsError::TooLarge(..) => StatusCode::PAYLOAD_TOO_LARGE,
        RlsError::Access(error) => return refusal(error).into_response(),
        RlsError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    ProblemResponse(problem(status, error.to_string())).into_response()
}

async fn healthcheck(api_service: State<Arc<ApiService>>) -> Result<&'static str, ProblemResponse> {
    observe::ready(api_service).await.map(|_| "OK")
}
