//! Handler for `GET /v1/analytics`, the node's historical statistics.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use tollgate_api::{ANALYTICS_SCHEMA, AnalyticsAnswer};
use tollgate_api_service::ApiService;

use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field, problem};

/// Returns this node's historical statistics.
///
/// The history covers several days in five-minute intervals.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/analytics",
    params(
        ("from_ms" = Option<i64>, Query, description = "Start of the range, in Unix milliseconds. Defaults to the oldest stored interval"),
        ("until_ms" = Option<i64>, Query, description = "End of the range, in Unix milliseconds. Defaults to now"),
    ),
    responses(
        (status = 200, description = "The statistics of each interval in the range", body = AnalyticsAnswer),
        (status = 400, description = "A query parameter is invalid"),
        (status = 500, description = "The analytics files could not be read"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
) -> Result<axum::Json<AnalyticsAnswer>, ProblemResponse> {
    let [from_ms, until_ms] = parameters.only(["from_ms", "until_ms"])?;
    let (from_ms, until_ms) = (time("from_ms", from_ms, 0)?, time("until_ms", until_ms, i64::MAX)?);
    let read = api_service.analytics().read(from_ms, until_ms).await;
    let (intervals, next_ms) =
        read.map_err(|error| problem(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to read analytics: {error}")))?;
    let node = api_service.node().number();
    Ok(axum::Json(AnalyticsAnswer { schema_version: ANALYTICS_SCHEMA, node, intervals, next_ms }))
}

/// Parses a query parameter as Unix milliseconds.
fn time(name: &str, value: Option<String>, default: i64) -> Result<i64, ProblemResponse> {
    let is_wrong = |_| bad_field(name, "must be a time in Unix milliseconds");
    value.map_or(Ok(default), |value| value.parse().map_err(is_wrong))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_unix_milliseconds() {
        for (value, expected) in
            [(None, Ok(7)), (Some("5"), Ok(5)), (Some("noon"), Err("from_ms")), (Some(""), Err("from_ms"))]
        {
            let found = time("from_ms", value.map(str::to_owned), 7);
            let found = found.map_err(|ProblemResponse(problem)| problem.field.unwrap_or_default());
            assert_eq!(found, expected.map_err(str::to_owned), "{value:?}");
        }
    }
}
