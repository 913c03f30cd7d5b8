//! `POST /v1/limit_review`: how limits relate to the cluster's recent requests.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Extension, State};
use tollgate_api::{LimitReview, Problem, RecordingCoverage, ReviewAnswer, ReviewRequest, parse_json};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_review::{Review, review};

use super::activity::recording;
use super::background::Background;
use super::definitions::Reading;
use super::proposal::Proposal;
use super::recent_traffic;
use crate::body::Raw;
use crate::forward_auth::limit_warnings::ForwardAuthCheck;
use crate::parameters::Parameters;
use crate::respond::ProblemResponse;

/// A review usually takes a fraction of a second, and a script may put many limits concurrently.
static REVIEWS: Background = Background::new("review", 32, Duration::from_secs(8));

/// Compares limits with recent requests.
///
/// The limits are validated together, and nothing is saved. The response counts the recorded requests that each one
/// applies to. If there are none, it names the condition that similar requests fail.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/limit_review", request_body = ReviewRequest,
    params(("replace" = Option<bool>, Query, description = "As for `PUT /v1/limits/{name}`")),
    responses(
        (status = 200, description = "The review of each limit", body = ReviewAnswer),
        (status = 400, description = "A limit is invalid"),
        (status = 413, description = "The request body exceeds 32 MiB"),
        (status = 429, description = "Too many reviews are waiting"),
    )
))]
pub(crate) async fn post(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Extension(check): Extension<Arc<ForwardAuthCheck>>,
    parameters: Parameters,
    Raw(body): Raw,
) -> Result<Json<ReviewAnswer>, ProblemResponse> {
    let reading = Reading::of(api_service.node(), parameters)?;
    Ok(Json(
        REVIEWS.run(move |is_overdue| answer(&api_service, &permissions, &check, &body, reading, is_overdue)).await?,
    ))
}

fn answer(
    api_service: &ApiService,
    permissions: &Permissions,
    check: &ForwardAuthCheck,
    body: &[u8],
    reading: Reading,
    is_overdue: &dyn Fn() -> bool,
) -> Result<ReviewAnswer, Problem> {
    let ReviewRequest { limits: documents } = parse_json(body)?;
    let Proposal { proposed, limits } =
        Proposal::new(&api_service.node().limits(), documents, reading, |index| format!("limits[{index}]"))?;

    let recorded = recent_traffic::read(&recording(api_service, permissions));
    let is_read = recorded.is_some();
    let (records, coverage) = recorded.unwrap_or_default();
    let traffic = recent_traffic::traffic(&records);
    let reviews = review(&limits, &Vec::from_iter(&proposed), &traffic, is_overdue).filter(|_| is_read);

    let (requests, mut reviews) = (traffic.total(), reviews.into_iter().flatten());
    let check = check.observing(&traffic);
    let describe = |limit| {
        let review = reviews.next();
        let (summary, review) = (summary(review.as_ref(), requests, &coverage), review.unwrap_or_default());
        let warnings = [check.warnings(limit, &limits, &review), review.missing_keys].concat();
        let near_miss = review.near_miss.map(|it| it.finding);
        LimitReview { name: limit.name.to_string(), matched: review.matched, summary, near_miss, warnings }
    };
    Ok(ReviewAnswer { limits: proposed.iter().map(describe).collect(), requests, coverage })
}

fn summary(review: Option<&Review>, requests: u64, coverage: &RecordingCoverage) -> String {
    let traffic = recent_traffic::describe(requests, coverage);
    match review.map(|review| review.matched) {
        None => "cannot be compared with traffic, because that took too long".to_owned(),
        Some(_) if requests == 0 => {
            format!("cannot be compared with traffic, because {}", recent_traffic::why_empty(coverage))
        }
        Some(0) => format!("matches none of the {traffic}"),
        Some(matched) => format!("matches {matched} of the {traffic}"),
    }
}
