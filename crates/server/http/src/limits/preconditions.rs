//! Conditional changes of a limit with `If-Match` and `If-None-Match` (RFC 9110, section 13.1).

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use tokio::sync::{Mutex, MutexGuard};
use tollgate_api::{LimitDocument, Problem};
use tollgate_config::document_from_limit;
use tollgate_node::Node;

use crate::respond::problem;

/// Serializes this node's conditional changes. The bound on requests in flight also bounds those that wait.
static TURN: Mutex<()> = Mutex::const_new(());

/// Returns the entity tag of a definition, which is the same on every node.
pub(super) fn entity_tag(document: &LimitDocument) -> String {
    let hash = blake3::hash(&serde_json::to_vec(document).expect("a limit is valid JSON"));
    format!("\"{}\"", &hash.to_hex()[..16])
}

/// Checks a request's conditions against this node's copy of a limit. Hold the guard until the change has committed.
pub(super) async fn check(
    node: &Node,
    name: &str,
    headers: &HeaderMap,
) -> Result<Option<MutexGuard<'static, ()>>, Problem> {
    if !headers.contains_key(IF_MATCH) && !headers.contains_key(IF_NONE_MATCH) {
        return Ok(None);
    }
    let turn = TURN.lock().await;
    let tag = node.limits().get(name).map(|(_, limit)| entity_tag(&document_from_limit(limit)));
    let failure = match tag {
        None if headers.contains_key(IF_MATCH) => "does not exist",
        Some(tag) if headers.contains_key(IF_MATCH) && !lists(headers, IF_MATCH, &tag) => {
            "has changed since it was read"
        }
        Some(tag) if lists(headers, IF_NONE_MATCH, &tag) => "already exists",
        _ => return Ok(Some(turn)),
    };
    Err(problem(StatusCode::PRECONDITION_FAILED, format!("limit {name:?} {failure}")))
}

/// Unlike in the RFC, a weak tag also satisfies `If-Match`, because compressing proxies weaken the tags of responses.
fn lists(headers: &HeaderMap, name: HeaderName, tag: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|listed| ["*", tag].contains(&listed.trim().trim_start_matches("W/")))
}
