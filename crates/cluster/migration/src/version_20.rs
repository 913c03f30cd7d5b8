//! The stored data of cluster version 20, which releases `29a42c8` to 0.4.0 wrote.
//!
//! Those releases kept each other's layouts, and put new fields behind spare tags, as "extensions" 1 to 15. The types
//! here read all of them, and write what 0.4.0 reads.

mod audit;
mod command;
mod header;
mod limit;
mod own_group;
mod provider;
mod route;
mod state;
#[cfg(test)]
mod tests;

use serde::Serialize;
use tollgate_limiter as limiter;
use tollgate_llm as llm;
use tollgate_metadata::version::CLUSTER_VERSION;
use tollgate_raft::codec::{DecodeError, decode, encode};

pub(crate) use self::command::{Applied, Change, Command};
pub(crate) use self::limit::{Consistency, Limit, OnUnavailable};
pub(crate) use self::own_group::OwnGroup;
pub use self::state::{read_metadata, write_metadata};
use crate::frozen::Frozen;
use crate::marker::{marked, unmarked};

/// Decodes a list of limits that a node has stored for itself.
///
/// # Errors
/// Fails if the list is malformed.
pub fn read_limits(stored: &[u8]) -> Result<Vec<limiter::Limit>, DecodeError> {
    match unmarked(stored) {
        Some(limits) => decode(limits),
        None => Ok(decode::<Vec<Limit>>(stored)?.into_iter().map(Into::into).collect()),
    }
}

/// Encodes such a list. Before the cluster version has risen, it omits the limits that the previous release could not
/// read, and so could not have in its configuration either.
pub fn write_limits(limits: &[limiter::Limit], cluster_version: u32) -> Vec<u8> {
    if cluster_version >= CLUSTER_VERSION {
        return marked(encode(&limits));
    }
    encode(&limits.iter().cloned().filter_map(Limit::down).collect::<Vec<_>>())
}

/// Returns the text whose hash identifies a configured provider.
///
/// The stored hashes cannot be migrated, and a different one would make a node apply its file again, over changes that
/// were made through the API. A provider that version 20 can express therefore keeps that version's text.
pub fn provider_json(provider: &llm::Provider) -> Vec<u8> {
    stable_json::<provider::Provider>(provider)
}

/// Like [`provider_json`], for a route.
pub fn route_json(route: &llm::Route) -> Vec<u8> {
    stable_json::<route::Route>(route)
}

fn stable_json<T: Frozen<Live: Clone + Serialize>>(live: &T::Live) -> Vec<u8> {
    let json = T::down(live.clone()).map_or_else(|| serde_json::to_vec(live), |frozen| serde_json::to_vec(&frozen));
    json.expect("providers and routes serialize to JSON")
}
