//! Stops the work that outlives a token. Revoking a key also deletes its limits, so that work would have no budget.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, MutexGuard};
use tollgate_api_service::TOKEN_LABEL;
use tollgate_limiter::Selector;
use tollgate_llm::TEAM_LABEL;
use tollgate_node::Node;
use tollgate_upstreams::Tenant;

use crate::call::Call;
use crate::call_error::CallError;

/// Looks up whether a caller's key still exists. It holds at most one entry per token.
#[derive(Default)]
pub(crate) struct LiveKeys(Mutex<Index>);

#[derive(Default)]
struct Index {
    /// The version of the indexed tokens.
    version: Option<u64>,
    /// The name and team of each key. Rotation preserves both.
    keys: BTreeSet<(String, String)>,
    /// The fingerprint of each token, with its expiry in Unix milliseconds.
    tokens: BTreeMap<String, Option<i64>>,
}

impl LiveKeys {
    /// Checks the token of a client's call, which may have waited for a limit.
    ///
    /// Call this after reserving. A key's token is deleted before its limits, so they applied if the token exists.
    pub(crate) fn check_call(&self, node: &Node, call: &Call<'_>) -> Result<(), CallError> {
        let Some(name) = call.labels.get(TOKEN_LABEL).filter(|_| !call.owner.is_empty() && !call.is_single()) else {
            return Ok(());
        };
        let index = self.index(node);
        let is_rotated = |team: &str| call.is_bound && index.keys.contains(&(name.to_owned(), team.to_owned()));
        let is_valid = match index.tokens.get(&call.owner) {
            Some(expires_ms) => expires_ms.is_none_or(|end| end > node.wall_ms()),
            None => call.labels.get(TEAM_LABEL).is_some_and(is_rotated),
        };
        if is_valid { Ok(()) } else { Err(revoked(name)) }
    }

    /// Checks the key of a batch message. A revoked key passes while its limits remain.
    pub(crate) fn check_job(
        &self,
        node: &Node,
        tenant: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), CallError> {
        let Some(key) = key_of(labels) else { return Ok(()) };

        // A tenant is derived from the bound labels, and only a key is bound to its own name.
        let of_key = Tenant::new(labels.iter().flat_map(|(label, value)| [label.as_str(), value.as_str()]));
        let (name, is_current) = (&key.0, node.has_lease());
        if !tenant.ends_with(of_key.id()) || self.index(node).keys.contains(&key) || has_limits(node, name) {
            return Ok(());
        }
        let message = format!("cannot look up the key `{name}`: the cluster is unavailable");
        Err(if is_current { revoked(name) } else { CallError::Rejected { status: 503, field: None, message } })
    }

    /// Returns the index, which is rebuilt after a token is created or revoked.
    fn index(&self, node: &Node) -> MutexGuard<'_, Index> {
        let (mut index, tokens) = (self.0.lock(), node.tokens());
        if index.version != Some(tokens.version()) {
            *index = Index { version: Some(tokens.version()), ..Index::default() };
            for (_, token) in tokens.iter() {
                index.keys.extend(key_of(&token.labels));
                index.tokens.insert(token.fingerprint(), token.expires_ms);
            }
        }
        index
    }
}

fn key_of(labels: &BTreeMap<String, String>) -> Option<(String, String)> {
    Some((labels.get(TOKEN_LABEL)?.clone(), labels.get(TEAM_LABEL)?.clone()))
}

fn has_limits(node: &Node, key: &str) -> bool {
    let (limits, start) = (node.limits(), format!("key.{key}."));
    let selects = |selector: &Selector| selector.label == TOKEN_LABEL && selector.takes(key);
    limits.iter().any(|(_, limit)| limit.name.as_str().starts_with(&start) && limit.selectors.iter().any(selects))
}

fn revoked(name: &str) -> CallError {
    CallError::Rejected { status: 401, field: None, message: format!("the key `{name}` was revoked") }
}
