//! Conditional changes of a limit with `If-Match` and `If-None-Match` (RFC 9110, section 13.1).

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use tokio::sync::Mutex;
use tollgate_api::{LimitDocument, Problem};
use tollgate_config::document_from_limit;
use tollgate_limiter::{Limit, LimitName};
use tollgate_node::{ChangeError, Node, Unchanged};

use crate::respond::problem;

/// Serializes this node's conditional changes, so that they do not use up each other's attempts. The bound on requests in
/// flight also bounds those that wait.
static TURN: Mutex<()> = Mutex::const_new(());

/// Attempts of a change whose limit another change has replaced, while its conditions still hold.
const ATTEMPTS: u32 = 64;

/// Returns the entity tag of a definition, which is the same on every node.
pub(super) fn entity_tag(document: &LimitDocument) -> String {
    let hash = blake3::hash(&serde_json::to_vec(document).expect("a limit is valid JSON"));
    format!("\"{}\"", &hash.to_hex()[..16])
}

/// Runs `change` if the request's conditions hold. It must pass its argument on to the metadata leader, which rejects
/// the change if another one has come first. A change that `is_relative` to the present definition always needs that.
pub(super) async fn conditionally<T, F: Future<Output = Result<Result<T, ChangeError>, Problem>>>(
    node: &Node,
    name: &str,
    (headers, is_relative): (&HeaderMap, bool),
    change: impl Fn(Option<Unchanged>) -> F,
) -> Result<Result<T, ChangeError>, Problem> {
    let is_conditional = is_relative || headers.contains_key(IF_MATCH) || headers.contains_key(IF_NONE_MATCH);
    let Some(name) = LimitName::new(name).ok().filter(|_| is_conditional) else { return change(None).await };
    let _turn = TURN.lock().await;
    for _ in 0..ATTEMPTS {
        let limit = node.limits().get(name.as_str()).map(|(_, limit)| Limit::clone(limit));
        check(name.as_str(), limit.as_ref(), headers)?;
        match change(Some(Unchanged { name: name.clone(), limit })).await? {
            Err(ChangeError::Superseded) => {}
            changed => return Ok(changed),
        }
    }
    Err(problem(StatusCode::PRECONDITION_FAILED, format!("limit {:?} has changed since it was read", name.as_str())))
}

/// Checks a request's conditions against a limit.
fn check(name: &str, limit: Option<&Limit>, headers: &HeaderMap) -> Result<(), Problem> {
    let tag = limit.map(|limit| entity_tag(&document_from_limit(limit)));
    let failure = match tag {
        None if headers.contains_key(IF_MATCH) => "does not exist",
        Some(tag) if headers.contains_key(IF_MATCH) && !lists(headers, IF_MATCH, &tag) => {
            "has changed since it was read"
        }
        Some(tag) if lists(headers, IF_NONE_MATCH, &tag) => "already exists",
        _ => return Ok(()),
    };
    Err(problem(StatusCode::PRECONDITION_FAILED, format!("limit {name:?} {failure}")))
}

/// Unlike in the RFC, a weak tag also satisfies `If-Match`, because compressing proxies weaken the tags of responses.
fn lists(headers: &HeaderMap, name: HeaderName, tag: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|listed| ["*", tag].contains(&listed.trim().trim_start_matches("W/")))
}
