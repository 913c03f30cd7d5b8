//! Handlers that manage alert silences under `/v1/silences`.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::{IntoResponse, Response};
use tollgate_alerts::{Matcher, Silence, Unmatchable};
use tollgate_api::{LabelPatterns, Problem, SilenceAnswer, SilenceList, SilenceRequest};
use tollgate_node::ChangeError;

use crate::body::Json;
use crate::parameters::Name;
use crate::respond::{ProblemResponse, bad_field, change_problem, not_found};
use tollgate_api_service::ApiService;

/// Maximum time until a silence ends, in milliseconds. Disable a rule to mute its alerts permanently.
const LONGEST_MS: i64 = 366 * 24 * 60 * 60 * 1_000;

/// Creates a silence.
///
/// Matching alerts are still evaluated, but send no notifications. If they still fire when the silence ends, their
/// receivers are notified.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/silences", request_body = SilenceRequest,
    responses(
        (status = 201, description = "The silence was persisted and applies on every node", body = SilenceAnswer),
        (status = 400, description = "The silence is invalid"),
        (status = 409, description = "The maximum number of silences is reached"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn add(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<SilenceRequest>,
) -> Result<Response, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    let now_ms = api_service.node().alerts().time_ms();
    let silence = silence(request, now_ms)?;

    // A custom rule may be configured only on other nodes.
    let mut vocabulary = api_service.node().alerts().vocabulary();
    if vocabulary.check(&silence.matchers).is_err() {
        let rules = api_service.node().alerts().peer_rules().await;
        vocabulary.rules.extend(rules);
    }
    let checked = vocabulary.check(&silence.matchers);
    checked.map_err(|Unmatchable { label, problem }| bad_field(&format!("matchers.{label}"), problem))?;
    let id = api_service.node().alerts().put_silence(silence.clone()).await.map_err(|error| change_problem(&error))?;
    let answer = silence_answer(id, silence, now_ms);
    Ok((StatusCode::CREATED, [(LOCATION, format!("/v1/silences/{id}"))], axum::Json(answer)).into_response())
}

fn silence(request: SilenceRequest, now_ms: i64) -> Result<Silence, ProblemResponse> {
    let SilenceRequest { matchers, from_ms, until_ms, duration_ms, author, comment } = request;
    let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let from_ms = from_ms.map_or(now_ms, signed);
    let lasts_until_ms = duration_ms.map(|lasts_ms| from_ms.saturating_add(signed(lasts_ms)));
    let until_ms = until_ms.map(signed).or(lasts_until_ms).unwrap_or(now_ms);

    // Report errors on the field that specified the end.
    let said = if duration_ms.is_some() { "duration_ms" } else { "until_ms" };
    if until_ms <= now_ms.max(from_ms) {
        return Err(bad_field(
            said,
            format!("must end in the future and after its start: ends at {until_ms}, now is {now_ms}"),
        ));
    }

    if until_ms.saturating_sub(now_ms) > LONGEST_MS {
        return Err(bad_field(
            said,
            "must end within 366 days; to mute alerts permanently, set `enabled: false` on their rule",
        ));
    }

    let matcher = |(label, patterns): (String, LabelPatterns)| Matcher { label, any_of: patterns.as_slice().to_vec() };
    Ok(Silence { matchers: matchers.into_iter().map(matcher).collect(), from_ms, until_ms, author, comment })
}

fn silence_answer(id: u64, silence: Silence, now_ms: i64) -> SilenceAnswer {
    let Silence { matchers, from_ms, until_ms, author, comment } = silence;
    let matcher = |Matcher { label, any_of }| Some((label, LabelPatterns::new(any_of)?));
    let matchers = matchers.into_iter().filter_map(matcher).collect();
    SilenceAnswer { id, matchers, from_ms, until_ms, author, comment, active: from_ms <= now_ms }
}

/// Lists active and scheduled silences.
#[cfg_attr(test, utoipa::path(get, path = "/v1/silences", responses((status = 200, description = "The silences", body = SilenceList))))]
pub(crate) async fn list(State(api_service): State<Arc<ApiService>>) -> axum::Json<SilenceList> {
    axum::Json(SilenceList { silences: all(&api_service) })
}

fn all(api_service: &ApiService) -> Vec<SilenceAnswer> {
    let now_ms = api_service.node().alerts().time_ms();
    let answer = |(id, silence): (u64, &Silence)| silence_answer(id, silence.clone(), now_ms);
    api_service.node().alerts().read(|ledger| ledger.silences(now_ms).map(answer).collect())
}

/// Returns an active or scheduled silence.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/silences/{id}", params(("id" = u64, Path, description = "ID of the silence")),
    responses(
        (status = 200, description = "The silence", body = SilenceAnswer),
        (status = 400, description = "The silence ID is invalid"),
        (status = 404, description = "The silence does not exist or has ended"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    name: Name,
) -> Result<axum::Json<SilenceAnswer>, ProblemResponse> {
    let id = number(&name)?;
    let silence = all(&api_service).into_iter().find(|silence| silence.id == id);
    silence.map(axum::Json).ok_or_else(|| unknown(id))
}

/// Ends a silence.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/silences/{id}", params(("id" = u64, Path, description = "ID of the silence")),
    responses(
        (status = 204, description = "The silence was ended"),
        (status = 400, description = "The silence ID is invalid"),
        (status = 404, description = "The silence does not exist or has already ended"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn delete(
    State(api_service): State<Arc<ApiService>>,
    name: Name,
) -> Result<StatusCode, ProblemResponse> {
    let id = number(&name)?;
    let ended = api_service.node().alerts().end_silence(id).await;
    ended.map_err(|error| match error {
        ChangeError::UnknownSilence => unknown(id),
        error => change_problem(&error).into(),
    })?;
    Ok(StatusCode::NO_CONTENT)
}

fn number(Name(text): &Name) -> Result<u64, ProblemResponse> {
    text.parse().map_err(|_| bad_field("id", format!("must be a numeric silence ID, got {text:?}")))
}

fn unknown(id: u64) -> ProblemResponse {
    not_found(format!("silence {id} does not exist or has ended"))
}
