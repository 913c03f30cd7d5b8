//! `GET /v1/budget`: the limits on a token's LLM calls, and their usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::{Extension, Json};
use jiff::Timestamp;
use tollgate_api::{BudgetAnswer, KeyLimit, Problem, validate_labels};
use tollgate_api_service::{ApiService, Permissions, TOKEN_LABEL};
use tollgate_config::document_from_limit;
use tollgate_limiter::{Algorithm, BUDGET_UNITS, BucketStatus, Limit, Pattern, Selector, ShardTime, endpoint_of_route};
use tollgate_llm::{ALLOWED_MODELS_LABEL, COST_UNIT, MODEL_LABEL, PROVIDER_LABEL, ROUTE_LABEL, TEAM_LABEL, USER_LABEL};
use tollgate_llm_proxy::{LlmProxy, user_label};
use tollgate_node::BucketReading;
use tollgate_text::decimal_dollars;

use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field, bad_request, refusal};

/// The labels that differ between the calls of one token.
const CALL_LABELS: [&str; 6] = ["endpoint", "queue", USER_LABEL, MODEL_LABEL, PROVIDER_LABEL, ROUTE_LABEL];

const SECOND_NS: i64 = 1_000_000_000;

/// More than a shard's calendar can differ from this node's clock, and less than any calendar window.
const CLOCK_SKEW_NS: i64 = 7_200 * SECOND_NS;

/// Returns the caller's own budgets and rate limits.
///
/// The response covers the limits on the LLM calls of the request's key or API token, including its team's.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/budget",
    params(
        ("user" = Option<String>, Query, description = "Show this user's usage of the caller's per-user limits"),
        ("model" = Option<String>, Query, description = "Show this model's usage of the caller's per-model limits"),
    ),
    responses(
        (status = 200, description = "The limits and their usage", body = BudgetAnswer),
        (status = 400, description = "The query is invalid, or the request has no token"),
        (status = 503, description = "The usage could not be read"),
    )
))]
pub(crate) async fn get(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
) -> Result<Json<BudgetAnswer>, ProblemResponse> {
    let names = [USER_LABEL, MODEL_LABEL];
    let [user, model] = parameters.only(names)?;
    let Some(key) = permissions.token_name().map(str::to_owned) else {
        return Err(bad_request(
            "send the key whose budget to show (TOLLGATE_TOKEN), or run `tollgate keys show NAME`",
        ));
    };
    let mut holder = Holder::new(permissions.prefix(), permissions.labels());
    for (name, value) in names.into_iter().zip([user.map(user_label), model]) {
        let Some(value) = value else { continue };
        validate_labels([(name, &value)]).map_err(Problem::from)?;
        if holder.queried.insert(name.to_owned(), value.clone()).is_some_and(|bound| bound != value) {
            return Err(bad_field(name, "differs from the label that the token is bound to"));
        }
    }

    let limits = holder.read(&proxy, holder.limits(proxy.api_service())).await?;
    let (team, models) = (holder.bound.get(TEAM_LABEL).cloned(), allowed_models(&holder.bound));
    Ok(Json(BudgetAnswer { key, team, models, limits }))
}

/// The model patterns of a token with these labels.
pub(super) fn allowed_models(labels: &BTreeMap<String, String>) -> Vec<String> {
    labels.get(ALLOWED_MODELS_LABEL).map_or("*", String::as_str).split(',').map(str::to_owned).collect()
}

/// The holder of a token, as limits see it.
pub(super) struct Holder {
    prefix: String,
    /// The labels on all of the token's calls.
    bound: BTreeMap<String, String>,
    /// The bound labels and those of the query.
    queried: BTreeMap<String, String>,
}

impl Holder {
    pub(super) fn new(prefix: &str, bound: BTreeMap<String, String>) -> Self {
        Self { prefix: prefix.to_owned(), queried: bound.clone(), bound }
    }

    /// The enforced limits that the holder's calls can match, with money limits first.
    pub(super) fn limits(&self, api_service: &ApiService) -> Vec<Arc<Limit>> {
        let all = api_service.node().limits();
        let mut limits: Vec<_> =
            all.iter().map(|(_, limit)| limit).filter(|limit| self.matches(limit)).cloned().collect();

        // A limit that only some of the calls escape still applies to the others.
        let of_every_call =
            |name: &str| self.bound.get(name).map(String::as_str).or((name == "endpoint").then_some("llm/*"));
        let may_be_exempt = |limit: &Limit| {
            let may_hold = |one: &Selector| self.bound.get(&one.label).is_none_or(|value| one.takes(value));
            limit.exceptions.iter().any(|exception| exception.iter().all(may_hold))
        };
        let replacing: Vec<_> = all.replacing(&self.prefix, of_every_call).filter(|one| !may_be_exempt(one)).collect();
        limits.retain(|limit| {
            limit.exception_for(of_every_call).is_none() && !replacing.iter().any(|one| one.lifts(limit))
        });

        limits.sort_by_key(|limit| limit.unit.as_str() != COST_UNIT);
        limits
    }

    fn matches(&self, limit: &Limit) -> bool {
        let labels = self.labels_for(limit);
        let can_match = |selector: &Selector| match (labels.get(&selector.label), selector.label.as_str()) {
            (Some(value), _) => selector.takes(value),
            (None, "endpoint") => selector.any_of.iter().any(is_for_llm_calls),
            // The patterns of a shared limit may name the users and queues of other tenants.
            (None, USER_LABEL | "queue") => self.owns(limit) || selector.takes("*"),
            (None, label) => CALL_LABELS.contains(&label),
        };
        !limit.shadow
            && limit.name.provider().is_none()
            && (BUDGET_UNITS.contains(&limit.unit.as_str()) || limit.unit.as_str() == "requests")
            && limit.prefix.as_ref().is_none_or(|prefix| *prefix == self.prefix)
            && limit.selectors.iter().all(can_match)
    }

    /// Returns whether only calls with the holder's value of `label` share its bucket.
    fn is_separated_by(&self, limit: &Limit, label: &str) -> bool {
        let Some(value) = self.bound.get(label) else { return false };
        let is_exact = |selector: &Selector| selector.any_of.iter().all(|pattern| pattern.as_str() == value);
        limit.counts_by(label) || limit.selectors.iter().any(|selector| selector.label == label && is_exact(selector))
    }

    fn owns(&self, limit: &Limit) -> bool {
        self.bound.keys().any(|label| self.is_separated_by(limit, label))
    }

    /// A query cannot select a bucket of a shared limit, which may be another tenant's.
    fn labels_for(&self, limit: &Limit) -> &BTreeMap<String, String> {
        if self.owns(limit) { &self.queried } else { &self.bound }
    }

    /// Describes a limit without its usage.
    pub(super) fn describe(&self, limit: &Limit) -> KeyLimit {
        let varies = |label: &String| CALL_LABELS.contains(&label.as_str()) && !self.bound.contains_key(label);
        let conditions = limit.selectors.iter().filter(|selector| varies(&selector.label) && !selector.takes("llm/*"));
        let patterns = |selector: &Selector| {
            selector
                .any_of
                .iter()
                .map(|pattern| tollgate_text::hide_credential(pattern.as_str()).into_owned())
                .collect()
        };
        let scopes = [(TOKEN_LABEL, "key"), (TEAM_LABEL, "team")];
        let scope = scopes.into_iter().find(|(label, _)| self.is_separated_by(limit, label));
        let document = document_from_limit(limit);
        let capacity = if limit.is_ban { 0 } else { limit.algorithm.capacity() };
        KeyLimit {
            name: document.name,
            scope: scope.map_or("shared", |(_, scope)| scope).to_owned(),
            by: document.by.into_iter().filter(varies).collect(),
            only: conditions.map(|selector| (selector.label.clone(), patterns(selector))).collect(),
            unit: limit.unit.to_string(),
            per: document.per.map(|per| per.to_string()).or(document.requests_per_minute.map(|_| "1m".to_owned())),
            limit: capacity,
            refill: (document.rate.or(document.requests_per_minute))
                .filter(|rate| *rate > 0 && document.algorithm == Some(tollgate_api::Algorithm::TokenBucket)),
            limit_usd: in_dollars(limit, capacity),
            ..KeyLimit::default()
        }
    }

    /// Describes limits, with the usage of those in which the holder's labels select one bucket.
    pub(super) async fn read(&self, proxy: &LlmProxy, limits: Vec<Arc<Limit>>) -> Result<Vec<KeyLimit>, Problem> {
        let mut described = Vec::new();
        for limit in limits {
            let (mut entry, labels) = (self.describe(&limit), self.labels_for(&limit));
            if entry.by.iter().all(|label| labels.contains_key(label)) {
                let read = proxy.read_budget(None, &entry.name, &self.prefix, labels).await;
                let Some((BucketReading { status, used, .. }, reserved)) = read.map_err(|error| refusal(&error))?
                else {
                    continue;
                };
                let (remaining, spent) = (status.remaining, used - reserved);
                (entry.reserved, entry.reserved_usd) = (Some(reserved), in_dollars(&limit, reserved));
                (entry.limit, entry.limit_usd) = (status.limit, in_dollars(&limit, status.limit));
                (entry.spent, entry.spent_usd) = (Some(spent), in_dollars(&limit, spent));
                (entry.remaining, entry.remaining_usd) = (Some(remaining), in_dollars(&limit, remaining));
                entry.resets_at = reset_time(&limit, &status, proxy.api_service().node().wall_ms());
            }
            described.push(entry);
        }
        Ok(described)
    }
}

/// Returns whether an endpoint pattern can match below `llm/`.
fn is_for_llm_calls(pattern: &Pattern) -> bool {
    let text = endpoint_of_route(pattern.as_str());
    text.starts_with("llm/") || text.split_once('*').is_some_and(|(start, _)| "llm/".starts_with(start))
}

fn in_dollars(limit: &Limit, units: u64) -> Option<String> {
    (limit.unit.as_str() == COST_UNIT).then(|| decimal_dollars(units))
}

/// The time at which the bucket is full again, rounded to its calendar's midnight or else to a second.
fn reset_time(limit: &Limit, status: &BucketStatus, now_ms: i64) -> Option<String> {
    let now = ShardTime::from_nanos(now_ms.saturating_mul(1_000_000));
    let at = match (&limit.algorithm, status.reset_after_ns) {
        (_, BucketStatus::NEVER) => return None,
        (Algorithm::FixedWindow(_, Some(calendar)), wait_ns) if limit.anchor.is_none() => {
            calendar.wall_window(now.plus((wait_ns - CLOCK_SKEW_NS).max(0))).1
        }
        (_, 0) => return None,
        (_, wait_ns) => now.plus(wait_ns).plus(SECOND_NS / 2),
    };
    Timestamp::from_second(at.nanos() / SECOND_NS).ok().map(|at| at.to_string())
}
