//! `GET /v1/spend`: the cluster's LLM spend, from the ledger.

mod csv;

use std::cmp::Reverse;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tollgate_api::{Problem, SpendAnswer, SpendGroup};
use tollgate_api_service::{ApiService, Permissions, TOKEN_LABEL};
use tollgate_auth::{Scope, Token};
use tollgate_llm::{ALLOWED_MODELS_LABEL, SpendAmount, SpendDimension, SpendQuery, SpendRow, TEAM_LABEL, USER_LABEL};
use tollgate_llm_proxy::{LlmProxy, user_label};
use tollgate_text::decimal_dollars;

use crate::parameters::Parameters;
use crate::reports::{csv_headers, days, ledger_problem, wants_csv};
use crate::respond::{ProblemResponse, bad_field, problem};

/// The dimensions by name, in the order of the handler's filter parameters.
const DIMENSIONS: [(&str, SpendDimension); 7] = [
    ("team", SpendDimension::Team),
    ("key", SpendDimension::Key),
    ("user", SpendDimension::User),
    ("model", SpendDimension::Model),
    ("provider", SpendDimension::Provider),
    ("prefix", SpendDimension::Prefix),
    ("day", SpendDimension::Day),
];

/// The token labels that the ledger records.
const RECORDED_LABELS: [(&str, SpendDimension); 3] =
    [(TEAM_LABEL, SpendDimension::Team), (TOKEN_LABEL, SpendDimension::Key), (USER_LABEL, SpendDimension::User)];

type Filters = Vec<(SpendDimension, Vec<String>)>;

/// Reports the cluster's LLM spend in whole UTC days.
///
/// A key, or a token with only the scope `llm` or `jobs`, sees its own calls. A bound token with the scope `read` sees
/// those of its prefixes, team and user.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/spend",
    params(
        ("by" = Option<String>, Query, description = "Comma-separated dimensions: `team` (default), `key`, `user`, `model`, `provider`, `prefix`, `day`"),
        ("since" = Option<String>, Query, description = "First day: a date, a month, midnight as an RFC 3339 time, a duration such as `7d`, `today`, `yesterday`, `week` or `month`. Defaults to the start of the month of `until`"),
        ("until" = Option<String>, Query, description = "Last day, inclusive, in the same forms. Defaults to today"),
        ("team" = Option<String>, Query, description = "Count only this team"),
        ("key" = Option<String>, Query, description = "Count only the key or API token with this name"),
        ("user" = Option<String>, Query, description = "Count only this user"),
        ("model" = Option<String>, Query, description = "Count only this model"),
        ("provider" = Option<String>, Query, description = "Count only this provider"),
        ("prefix" = Option<String>, Query, description = "Count only this prefix"),
        ("format" = Option<String>, Query, description = "`json` or `csv`. Defaults to the `Accept` header, or else JSON"),
    ),
    responses(
        (status = 200, description = "The report", content((SpendAnswer = "application/json"), (String = "text/csv"))),
        (status = 400, description = "The query is invalid"),
        (status = 409, description = "The cluster has no job groups to hold the ledger"),
        (status = 422, description = "The report has too many rows"),
        (status = 503, description = "The ledger is unavailable"),
    )
))]
pub(crate) async fn get(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    Extension(scope): Extension<Scope>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let [by, since, until, format, team, key, user, model, provider, prefix] =
        parameters.only(["by", "since", "until", "format", "team", "key", "user", "model", "provider", "prefix"])?;
    let is_csv = wants_csv(format.as_deref(), &headers)?;
    let names: Vec<_> = by.as_deref().unwrap_or("team").split(',').map(|name| name.trim().to_owned()).collect();
    let now = Timestamp::from_millisecond(proxy.api_service().node().wall_ms()).unwrap_or_default();
    let days = days::whole_days(since.as_deref(), until.as_deref(), now, &TimeZone::UTC).map_err(Problem::from)?;

    let mut filters = visible(proxy.api_service(), &permissions, scope)?;
    let values = [team, key, user.map(user_label), model, provider, prefix];
    filters.extend(DIMENSIONS.into_iter().zip(values).filter_map(|((_, by), value)| Some((by, vec![value?]))));
    let query = SpendQuery { days, by: dimensions(&names)?, filters };
    let rows = proxy.ledger().report(&query).await.map_err(|error| ledger_problem(&error))?;

    let report = report(&query, names, rows);
    if !is_csv {
        return Ok(Json(report).into_response());
    }
    Ok((csv_headers("spend", &report.since, &report.until), csv::encode(&report)).into_response())
}

fn dimensions(names: &[String]) -> Result<Vec<SpendDimension>, ProblemResponse> {
    let mut by = Vec::new();
    for name in names {
        let Some((_, dimension)) = DIMENSIONS.into_iter().find(|(known, _)| known == name) else {
            let known = DIMENSIONS.map(|(name, _)| name).join(", ");
            return Err(bad_field("by", format!("{name:?} is not one of {known}")));
        };
        if by.contains(&dimension) {
            return Err(bad_field("by", format!("names `{name}` twice")));
        }
        by.push(dimension);
    }
    Ok(by)
}

/// The filters that confine a report to the calls that the caller may see.
fn visible(api_service: &ApiService, permissions: &Permissions, scope: Scope) -> Result<Filters, Problem> {
    let Some(token) = permissions.token() else { return Ok(Vec::new()) };
    let is_recorded = |label: &String| RECORDED_LABELS.iter().any(|(recorded, _)| recorded == label);
    let (labels, prefixes) = if scope == Scope::Read && token.labels.keys().all(is_recorded) {
        (token.labels.clone(), token.prefixes.clone())
    } else {
        // The ledger identifies a token by its name, which other tenants may also use.
        let is_confused = |other: &Token| {
            let differs =
                |label: &String| label != ALLOWED_MODELS_LABEL && other.labels.get(label) != token.labels.get(label);
            other.name == token.name
                && other.covers(permissions.prefix())
                && token.labels.keys().chain(other.labels.keys()).any(differs)
                && !token.labels.keys().any(|label| is_recorded(label) && differs(label))
        };
        if api_service.node().tokens().iter().any(|(_, other)| is_confused(other)) {
            let detail = "the token's spend is recorded under a name that is not unique; use a key instead";
            return Err(problem(StatusCode::FORBIDDEN, detail));
        }
        (permissions.labels(), vec![permissions.prefix().to_owned()])
    };
    let of_labels = RECORDED_LABELS.into_iter().filter_map(|(label, by)| Some((by, vec![labels.get(label)?.clone()])));
    Ok(of_labels.chain((!prefixes.is_empty()).then_some((SpendDimension::Prefix, prefixes))).collect())
}

fn report(query: &SpendQuery, by: Vec<String>, mut rows: Vec<SpendRow>) -> SpendAnswer {
    rows.sort_by_key(|row| (row.day, Reverse(row.amount.cost_micros)));
    let mut total = SpendAmount::default();
    for row in &rows {
        total += row.amount;
    }

    let grouped = |dimension, value| query.by.contains(&dimension).then_some(value);
    let rows = rows.into_iter().map(|SpendRow { day, labels, amount }| SpendGroup {
        team: grouped(SpendDimension::Team, labels.team),
        key: grouped(SpendDimension::Key, labels.key),
        user: grouped(SpendDimension::User, tollgate_text::hide_credential(&labels.user).into_owned()),
        model: grouped(SpendDimension::Model, labels.model),
        provider: grouped(SpendDimension::Provider, labels.provider),
        prefix: grouped(SpendDimension::Prefix, labels.prefix),
        day: day.map(days::text),
        ..amounts(&amount)
    });
    let (since, until) = (days::text(*query.days.start()), days::text(*query.days.end()));
    SpendAnswer { since, until, by, rows: rows.collect(), total: amounts(&total) }
}

fn amounts(amount: &SpendAmount) -> SpendGroup {
    SpendGroup {
        calls: amount.calls,
        unpriced_calls: amount.unpriced_calls,
        estimated_calls: amount.estimated_calls,
        input_tokens: amount.input_tokens,
        cached_input_tokens: amount.cached_input_tokens,
        output_tokens: amount.output_tokens,
        cost_micros: amount.cost_micros,
        cost_usd: decimal_dollars(amount.cost_micros),
        ..SpendGroup::default()
    }
}
