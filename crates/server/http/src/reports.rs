//! What the reports of spend and usage share.

pub(crate) mod days;

use axum::http::header::{ACCEPT, CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use tollgate_api::Problem;
use tollgate_job_service::csv_text;
use tollgate_node::LedgerError;

use crate::respond::{ProblemResponse, bad_field, problem};

pub(crate) fn wants_csv(format: Option<&str>, headers: &HeaderMap) -> Result<bool, ProblemResponse> {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let quality = |media_type: &str| {
        let found = accepted.split(',').find_map(|entry| entry.trim().strip_prefix(media_type));
        found.map_or(0.0, |rest| rest.split_once("q=").and_then(|(_, value)| value.parse().ok()).unwrap_or(1.0_f32))
    };
    match format {
        None => Ok(quality("text/csv") > quality("application/json")),
        Some("csv") => Ok(true),
        Some("json") => Ok(false),
        Some(_) => Err(bad_field("format", "must be `json` or `csv`")),
    }
}

pub(crate) fn ledger_problem(error: &LedgerError) -> Problem {
    let status = match error {
        LedgerError::Disabled => StatusCode::CONFLICT,
        LedgerError::TooManyRows => StatusCode::UNPROCESSABLE_ENTITY,
        LedgerError::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
    };
    problem(status, error.to_string())
}

/// The headers of a download. `name` must be safe in a header.
pub(crate) fn csv_headers(name: &str, since: &str, until: &str) -> [(HeaderName, String); 2] {
    let file = format!("attachment; filename=\"{name}-{since}-to-{until}.csv\"");
    [(CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()), (CONTENT_DISPOSITION, file)]
}

/// Excel needs a byte order mark to read UTF-8. Other readers stumble over it, so ASCII files have none.
pub(crate) fn byte_order_mark(has_unicode: bool) -> &'static [u8] {
    if has_unicode { "\u{feff}".as_bytes() } else { b"" }
}

/// Escapes formulas, also after a semicolon, where Excel starts a new cell in many locales.
pub(crate) fn label_cell(text: &str) -> String {
    let escaped = |cell: &str| {
        // An import can strip spaces and quotes. Skipping apostrophes keeps the labels `=x` and `'=x` distinct.
        let bare = cell.trim_start_matches([' ', '"', '\'']);
        if csv_text(bare) == bare { cell.to_owned() } else { format!("'{cell}") }
    };
    text.split(';').map(escaped).collect::<Vec<_>>().join(";")
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_formulas_are_escaped_and_labels_stay_distinct() {
        for (text, expected) in
            [("=x", "'=x"), ("'=x", "''=x"), (" =x", "' =x"), ("a;\"=x", "a;'\"=x"), ("'t Hart", "'t Hart"), ("", "")]
        {
            assert_eq!(label_cell(text), expected);
        }
    }
}
