//! `GET /v1/usage/{limit}`: the recorded usage of a limit's keys, from the ledger.

mod report;

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures::stream::{self, StreamExt};
use tollgate_api::{UsageAnswer, UsageRow};
use tollgate_api_service::Permissions;
use tollgate_job_service::csv_row;
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::FOLDED_LABEL;

use self::report::Report;
use crate::parameters::{Name, Parameters};
use crate::reports::{byte_order_mark, csv_headers, label_cell, wants_csv};
use crate::respond::ProblemResponse;

/// A response in JSON ends with the page of the ledger that reaches this many rows.
const PAGE_ROWS: usize = 5_000;

/// Reports the recorded usage of a limit's keys.
///
/// The limit needs `record: true`. Pass some of its `by` labels as query parameters to select keys, with `label.` in
/// front of a name such as `format` that is also a parameter's. A bound token sees only its own keys.
/// Days are those of the limit's `calendar`, or else UTC.
///
/// A response in JSON is one page, and `next` leads to the rest. A response in CSV has all rows.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/usage/{limit}",
    params(
        ("limit" = String, Path, description = "Name of the limit"),
        ("by" = Option<String>, Query, description = "`month`, `day` or `hour`. If omitted, each key has one row"),
        ("since" = Option<String>, Query, description = "First day: a date, a month, an RFC 3339 time, a duration such as `7d`, `today`, `yesterday`, `week` or `month`. Defaults to the start of the month of `until`, or by hour to `until`"),
        ("until" = Option<String>, Query, description = "Last day, inclusive, in the same forms. Defaults to today"),
        ("prefix" = Option<String>, Query, description = "Report only the keys of this prefix"),
        ("after" = Option<String>, Query, description = "The `next` of the previous page"),
        ("format" = Option<String>, Query, description = "`json` or `csv`. Defaults to the `Accept` header, or else JSON"),
    ),
    responses(
        (status = 200, description = "The report", content((UsageAnswer = "application/json"), (String = "text/csv"))),
        (status = 400, description = "The query is invalid"),
        (status = 404, description = "The limit does not exist, and has no usage on these days"),
        (status = 409, description = "The limit records no usage, or the cluster has no job groups to hold the ledger"),
        (status = 503, description = "The ledger is unavailable"),
    )
))]
pub(crate) async fn get(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    Name(name): Name,
    headers: HeaderMap,
    Parameters(mut parameters): Parameters,
) -> Result<Response, ProblemResponse> {
    let is_csv = wants_csv(parameters.remove("format").as_deref(), &headers)?;
    let mut report = Report::new(proxy, &permissions, name, parameters)?;
    let mut answer = report.first_page().await?;
    if is_csv {
        return Ok(csv(report, &answer));
    }
    while answer.rows.len() < PAGE_ROWS
        && let Some(rows) = report.next_page().await?
    {
        answer.rows.extend(rows);
    }
    Ok(Json(UsageAnswer { next: report.cursor(), ..answer }).into_response())
}

/// Streams the report. If the ledger fails, the body ends with an error, so that no client takes it for complete.
fn csv(report: Report, first: &UsageAnswer) -> Response {
    let mut titles = Vec::from_iter(first.labels.iter().map(|name| label_cell(name)));
    let columns =
        ["prefix"].into_iter().chain(report.period_name()).chain(["allowed", "denied", "overage", "since", "until"]);
    titles.extend(columns.map(str::to_owned));
    let start = [byte_order_mark(report.has_unicode), &csv_row(&titles), &csv_rows(first, &first.rows)].concat();

    let heading = UsageAnswer { rows: Vec::new(), ..first.clone() };
    let rest = stream::try_unfold((report, heading), async |(mut report, heading)| {
        let rows = report.next_page().await.map_err(|problem| io::Error::other(problem.detail))?;
        Ok::<_, io::Error>(rows.map(|rows| (csv_rows(&heading, &rows), (report, heading))))
    });
    let body = Body::from_stream(stream::iter([Ok(start)]).chain(rest));
    (csv_headers(&format!("usage-{}", first.name), &first.since, &first.until), body).into_response()
}

fn csv_rows(UsageAnswer { labels, since, until, .. }: &UsageAnswer, rows: &[UsageRow]) -> Vec<u8> {
    let encode = |row: &UsageRow| {
        let missing = if row.prefix == FOLDED_LABEL { FOLDED_LABEL } else { "" };
        let mut cells =
            Vec::from_iter(labels.iter().map(|name| label_cell(row.labels.get(name).map_or(missing, |it| it))));
        cells.extend([row.prefix_cell(labels)].into_iter().chain(row.period.clone()));
        cells.extend([row.allowed, row.denied, row.overage].map(|units| units.to_string()));
        cells.extend([since, until].map(String::clone));
        csv_row(&cells)
    };
    rows.iter().flat_map(encode).collect()
}
