//! `GET /v1/limit_search`: one page of the limits, for clients that cannot load thousands of them.

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use tollgate_api::{LimitDocument, LimitPage, LimitSource};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_config::document_from_limit;
use tollgate_limiter::{Limit, Limits};

use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field};

const DEFAULT_COUNT: usize = 100;
const MAX_COUNT: usize = 1_000;

/// Every word of a search is compared with every limit.
const MAX_WORDS: usize = 16;

/// Searches the limits, and returns one page of the results.
///
/// Results are sorted by name. A bound token finds only the limits that its requests can match.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/limit_search",
    params(
        ("search" = Option<String>, Query, description = "Up to 16 words that must all occur, in any letter case, in the name, `prefix`, `match` or `except` (as `label=value`), `replaces` (as `replaces=name`), `by` or `unit`. The word `shadow` also finds shadow limits"),
        ("replacing" = Option<String>, Query, description = "Finds only the limits whose `replaces` has exactly this name"),
        ("first" = Option<String>, Query, description = "Comma-separated names of limits to sort before the others, in this order"),
        ("order" = Option<String>, Query, description = "`asc` (default), or `desc` to reverse the results"),
        ("offset" = Option<u32>, Query, description = "Number of results to skip. Defaults to 0"),
        ("count" = Option<u32>, Query, description = "Maximum number of results, up to 1000. Defaults to 100"),
    ),
    responses(
        (status = 200, description = "A page of limits", body = LimitPage),
        (status = 400, description = "A parameter is invalid"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
) -> Result<Json<LimitPage>, ProblemResponse> {
    let [search, replacing, first, order, offset, count] =
        parameters.only(["search", "replacing", "first", "order", "offset", "count"])?;
    let offset = number("offset", offset.as_deref(), u32::MAX as usize)?.unwrap_or(0);
    let count = number("count", count.as_deref(), MAX_COUNT)?.unwrap_or(DEFAULT_COUNT);
    let search = search.unwrap_or_default().to_lowercase();
    let words: Vec<_> = search.split_whitespace().collect();
    if words.len() > MAX_WORDS {
        return Err(bad_field("search", format!("must have at most {MAX_WORDS} words")));
    }

    // Search the caller's view, because the full patterns may name other tenants or hold secrets.
    let is_restricted = permissions.is_bound() || !api_service.is_admin(&permissions);
    let is_replacing =
        |limit: &Limit| replacing.as_ref().is_none_or(|name| limit.replaces.iter().any(|other| other.as_str() == name));
    let limits = api_service.node().limits();
    let is_found = |limit: &Limit| {
        let view = if is_restricted {
            api_service.shown_limit(&permissions, limit, &limits).map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(limit))
        };
        view.is_some_and(|view| is_replacing(&view) && mentions(&view, &words))
    };
    let found = limits.iter().map(|(_, limit)| &**limit).filter(|limit| is_found(limit)).collect();
    let mut found = move_to_front(found, first.as_deref().unwrap_or_default());
    match order.as_deref() {
        None | Some("asc") => {}
        Some("desc") => found.reverse(),
        Some(_) => return Err(bad_field("order", "must be `asc` or `desc`")),
    }

    let page =
        found.iter().skip(offset).take(count).filter_map(|limit| listed(&api_service, &permissions, limit, &limits));
    Ok(Json(LimitPage { limits: page.collect(), total: found.len() as u64 }))
}

/// Returns the caller's view of a limit, with its source.
pub(super) fn listed(
    api_service: &ApiService,
    permissions: &Permissions,
    limit: &Limit,
    limits: &Limits,
) -> Option<LimitDocument> {
    let document = document_from_limit(&api_service.shown_limit(permissions, limit, limits)?);
    let source = match limit.name.provider() {
        Some(_) => LimitSource::Provider,
        None if api_service.node().is_from_file(limit) => LimitSource::File,
        None => LimitSource::Api,
    };
    Some(LimitDocument { source: Some(source), ..document })
}

fn number(field: &str, text: Option<&str>, most: usize) -> Result<Option<usize>, ProblemResponse> {
    let invalid = || bad_field(field, format!("must be a whole number from 0 to {most}"));
    text.map(|text| text.parse().ok().filter(|number| *number <= most).ok_or_else(invalid)).transpose()
}

/// Returns whether the limit contains all of the lowercase `words`.
fn mentions(limit: &Limit, words: &[&str]) -> bool {
    if words.is_empty() {
        return true;
    }
    let mut text = String::with_capacity(128);
    text.extend([limit.name.as_str(), " ", limit.prefix.as_deref().unwrap_or_default()]);
    for selector in limit.conditions() {
        selector.any_of.iter().for_each(|pattern| text.extend([" ", selector.label.as_str(), "=", pattern.as_str()]));
    }
    limit.replaces.iter().for_each(|name| text.extend([" replaces=", name.as_str()]));
    limit.by.iter().for_each(|label| text.extend([" ", label.as_str()]));
    if let Some(unit) = limit.unit.shared() {
        text.extend([" ", &unit[..]]);
    }
    let text = text.to_lowercase();
    words.iter().all(|word| text.contains(word) || (limit.shadow && *word == "shadow"))
}

/// Reorders limits that are sorted by name, so that the comma-separated `names` come first.
fn move_to_front<'a>(mut sorted: Vec<&'a Limit>, names: &str) -> Vec<&'a Limit> {
    let mut front = Vec::new();
    for name in names.split(',') {
        if let Ok(place) = sorted.binary_search_by(|limit| limit.name.as_str().cmp(name)) {
            front.push(sorted.remove(place));
        }
    }
    front.append(&mut sorted);
    front
}
