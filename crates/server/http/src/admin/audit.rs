//! Handler for `GET /v1/audit`, and the JSON format of audit entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use serde_json::{Value, json};
use tollgate_api::{AuditEntryAnswer, AuditList};
use tollgate_api_service::{ApiService, deleted_counter, deleted_counters, shown_label};
use tollgate_auth::Tokens;
use tollgate_config::document_from_limit;
use tollgate_limiter::{Correction, Limit};
use tollgate_llm::CacheScope;
use tollgate_node::{AuditEntry, AuditEvent, BucketCorrection, BucketName};

use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field};

/// Maximum and default page size.
const MAX_ENTRIES: usize = 1_000;
const DEFAULT_ENTRIES: usize = 100;

/// Converts an audit entry to the format of the API and the audit file.
pub fn audit_entry(entry: &AuditEntry, tokens: &Tokens) -> AuditEntryAnswer {
    let (action, subject, before, after) = event(&entry.event, tokens);
    AuditEntryAnswer {
        number: entry.number,
        at_ms: entry.at_ms,
        by: entry.author.name.clone(),
        address: entry.author.address.clone(),
        action: action.to_owned(),
        subject,
        before,
        after,
    }
}

type Shown = (&'static str, String, Option<Value>, Option<Value>);

fn event(event: &AuditEvent, tokens: &Tokens) -> Shown {
    let says_all = |action, subject: String| (action, subject, None, None);
    let with_after = |action, subject: String, after| (action, subject, None, Some(after));
    match event {
        AuditEvent::Limit { name, before, after } => {
            let action = match (before, after) {
                (None, _) => "limit_created",
                (_, None) => "limit_deleted",
                _ => "limit_changed",
            };
            (action, name.to_string(), limit(before.as_deref()), limit(after.as_deref()))
        }
        AuditEvent::Reset(bucket) => reset(bucket, tokens),
        AuditEvent::Corrected(noted) => corrected(noted, tokens),
        AuditEvent::ReplicationChanged { before, after } => {
            let [before, after] = [before, after].map(|replication| Some(json!({"replication": replication})));
            ("replication_changed", String::new(), before, after)
        }
        AuditEvent::FullBackup(taken_ms) => {
            with_after("full_backup_stored", String::new(), json!({"taken_ms": taken_ms}))
        }
        AuditEvent::Recovered { predecessor, backup_ms: None } => {
            says_all("cluster_recovered", format!("{predecessor:032x}"))
        }
        AuditEvent::Recovered { predecessor, backup_ms: Some(taken_ms) } => {
            with_after("cluster_restored", format!("{predecessor:032x}"), json!({"taken_ms": taken_ms}))
        }
        AuditEvent::Resumed => says_all("cluster_resumed", String::new()),
        AuditEvent::NodeExpected(node, peer) => with_after("node_added", node.to_string(), json!({"peer": peer})),
        AuditEvent::JoinTokenMade(token) => says_all("join_token_created", format!("{token:032x}")),
        AuditEvent::NodeJoined(token, instance) => {
            with_after("join_token_used", format!("{token:032x}"), json!({"instance": format!("{instance:032x}")}))
        }
        AuditEvent::NodeRemoved(node) => says_all("node_removed", node.to_string()),
        AuditEvent::NodeDrained(node, true) => says_all("node_drained", node.to_string()),
        AuditEvent::NodeDrained(node, false) => says_all("node_undrained", node.to_string()),
        AuditEvent::UpgradeFinalized => says_all("upgrade_finalized", String::new()),
        AuditEvent::TokenMade(id, name, scopes) => {
            let scopes: Vec<&str> = scopes.iter().map(|scope| scope.name()).collect();
            with_after("token_created", id.clone(), json!({"name": name, "scopes": scopes}))
        }
        AuditEvent::TokenRevoked(id, name) => ("token_revoked", id.clone(), Some(json!({"name": name})), None),
        AuditEvent::ProviderPut(id) => says_all("provider_set", id.clone()),
        AuditEvent::ProviderDeleted(id) => says_all("provider_deleted", id.clone()),
        AuditEvent::RoutePut(name) => says_all("route_set", name.clone()),
        AuditEvent::RouteDeleted(name) => says_all("route_deleted", name.clone()),
        AuditEvent::AnswersInvalidated(CacheScope::All) => says_all("answers_invalidated", String::new()),
        AuditEvent::AnswersInvalidated(CacheScope::Context(name) | CacheScope::Tag(name)) => {
            says_all("answers_invalidated", name.clone())
        }
        AuditEvent::Silenced(silence) => {
            let matchers =
                silence.matchers.iter().map(|matcher| format!("{}={}", matcher.label, matcher.any_of.join("|")));
            let matchers: Vec<String> = matchers.collect();
            let after = json!({"from_ms": silence.from_ms, "until_ms": silence.until_ms, "comment": silence.comment});
            with_after("silence_created", matchers.join(" "), after)
        }
        AuditEvent::SilenceEnded(silence) => says_all("silence_ended", silence.to_string()),
        AuditEvent::ModeChosen(mode, until_ms) => {
            with_after("mode_chosen", format!("{mode:?}").to_lowercase(), json!({"until_ms": until_ms}))
        }
        AuditEvent::SizesFrozen(true) => says_all("sizes_frozen", String::new()),
        AuditEvent::SizesFrozen(false) => says_all("sizes_adapt", String::new()),
        AuditEvent::SizesBounded(lane, Some(bounds)) => {
            with_after("size_bounds_set", lane.clone(), json!({"min_size": bounds.min, "max_size": bounds.max}))
        }
        AuditEvent::SizesBounded(lane, None) => says_all("size_bounds_removed", lane.clone()),
    }
}

fn key_of(BucketName { prefix, labels, .. }: &BucketName, tokens: &Tokens) -> Value {
    let labels: BTreeMap<_, _> =
        labels.iter().map(|(name, value)| (name, shown_label(tokens, name, value, true))).collect();
    json!({"prefix": prefix, "labels": labels})
}

fn reset(bucket: &BucketName, tokens: &Tokens) -> Shown {
    if let Some(selection) = deleted_counters(&bucket.limit) {
        return ("counters_deleted", selection.to_owned(), None, None);
    }
    let mut key = key_of(bucket, tokens);
    let Some((database, name)) = deleted_counter(&bucket.limit) else {
        return ("bucket_reset", bucket.limit.clone(), None, Some(key));
    };
    key["database"] = json!(database);
    ("counter_deleted", name.to_owned(), Some(key), None)
}

fn corrected(BucketCorrection { bucket, correction, effect, ledger }: &BucketCorrection, tokens: &Tokens) -> Shown {
    let (action, field, value) = match (ledger, *correction) {
        (Some(ledger), _) => ("bucket_reconciled", "ledger", json!(ledger)),
        (None, Correction::Set(used) | Correction::RaiseTo(used)) => ("bucket_set", "used", json!(used)),
        (None, Correction::TopUp { units, .. }) => ("credits_granted", "credits", json!(units)),
        (None, Correction::Add(units)) => ("bucket_adjusted", "adjust", json!(units)),
        (None, Correction::Subtract { units, .. }) => {
            ("bucket_adjusted", "adjust", json!(0_i64.saturating_sub_unsigned(units)))
        }
    };
    let mut after = key_of(bucket, tokens);
    after[field] = value;
    after["freed"] = effect.returned.into();
    after["charged"] = effect.charged.into();
    (action, bucket.limit.clone(), None, Some(after))
}

fn limit(limit: Option<&Limit>) -> Option<Value> {
    limit.and_then(|limit| serde_json::to_value(document_from_limit(limit)).ok())
}

/// Lists audit log entries, newest first.
///
/// The cluster retains 10,000 entries.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/audit",
    params(
        ("before" = Option<u64>, Query, description = "Pagination cursor: return only entries with a lower number"),
        ("limit" = Option<u64>, Query, description = "Maximum number of entries, from 1 to 1000. Defaults to 100", minimum = 1, maximum = 1000),
    ),
    responses(
        (status = 200, description = "A page of audit log entries", body = AuditList),
        (status = 400, description = "A query parameter is invalid"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
) -> Result<axum::Json<AuditList>, ProblemResponse> {
    let [before, limit] = parameters.only(["before", "limit"])?;
    let number = |field, text: Option<String>| match text.map(|text| text.parse::<u64>()).transpose() {
        Ok(number) => Ok(number),
        Err(_) => Err(bad_field(field, "must be a whole number")),
    };
    let before = number("before", before)?.unwrap_or(u64::MAX);
    let limit = number("limit", limit)?.map_or(DEFAULT_ENTRIES, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    if !(1..=MAX_ENTRIES).contains(&limit) {
        return Err(bad_field("limit", format!("must be from 1 to {MAX_ENTRIES}")));
    }
    let tokens = api_service.node().tokens();
    let entries = api_service.node().read_audit(|entries| {
        entries
            .rev()
            .filter(|entry| entry.number < before)
            .take(limit)
            .map(|entry| audit_entry(entry, &tokens))
            .collect()
    });
    Ok(axum::Json(AuditList { entries }))
}
