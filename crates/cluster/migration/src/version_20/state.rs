//! The state of the metadata group, in a snapshot or a full backup.
//!
//! Its fields are private, so [`State`] mirrors the containers around the parts that have changed. Decoding a `State` and
//! encoding it again translates those parts.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use tollgate_alerts::Ledger;
use tollgate_auth::Tokens;
use tollgate_limiter::{LimitId, LimitName};
use tollgate_llm::{CacheEpochs, Configured};
use tollgate_metadata::NodeId;
use tollgate_metadata::guard::{BreakerRecord, GuardChange, ModeRecord};
use tollgate_metadata::state::Member;
use tollgate_metadata::version::CLUSTER_VERSION;
use tollgate_raft::codec::{DecodeError, decode_next, encode};

use super::audit::Audit;
use super::header::{Header, SizeOverrides};
use super::provider::Provider;
use super::route::Route;
use super::{Applied, Limit};
use crate::frozen::Frozen;
use crate::marker::{marked, unmarked};

/// Returns stored metadata in the live layout. Bytes after the state, such as a snapshot's position, are kept.
///
/// # Errors
/// Fails if the state is malformed, or belongs to a later release.
pub fn read_metadata(stored: &[u8]) -> Result<Cow<'_, [u8]>, DecodeError> {
    unmarked(stored).map_or_else(|| translate::<Up>(stored).map(Cow::Owned), |live| Ok(live.into()))
}

/// Returns encoded metadata in the layout of its own cluster version. Bytes after the state are kept.
pub fn write_metadata(live: &[u8]) -> Bytes {
    let version: u32 = decode_next(&mut &*live).expect("the metadata begins with its version");
    if version >= CLUSTER_VERSION {
        return marked(live.to_vec()).into();
    }
    translate::<Down>(live).expect("every command before the rise of the version had this layout").into()
}

fn translate<D: Direction>(mut bytes: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut translated = encode(&decode_next::<State<D>>(&mut bytes)?);
    translated.extend_from_slice(bytes);
    Ok(translated)
}

#[derive(Deserialize, Serialize)]
#[serde(bound = "")]
struct State<D: Direction> {
    header: D::Part<Header>,
    nodes: BTreeMap<NodeId, Member>,
    limits: Limits<D>,
    files: BTreeMap<NodeId, File<D>>,
    newest_file_ms: Option<i64>,
    recent_changes: Vec<(u128, D::Part<Applied>)>,
    alerts: Ledger,
    guard: Guard<D>,
    /// The data directory that has used each token, and the token's expiry.
    join_tokens: BTreeMap<u128, (u128, u64)>,
    inline_limits: D::Part<InlineLimits>,
    tokens: Tokens,
    catalog: Catalog<D>,
    audit: D::Part<Audit>,
}

#[derive(Deserialize, Serialize)]
#[serde(bound = "")]
struct Limits<D: Direction> {
    version: u64,
    next_id: u64,
    by_name: BTreeMap<LimitName, (LimitId, D::Part<Limit>)>,
}

#[derive(Deserialize, Serialize)]
#[serde(bound = "")]
struct File<D: Direction> {
    limits: BTreeMap<LimitName, D::Part<Limit>>,
    modified_ms: Option<i64>,
}

#[derive(Deserialize, Serialize)]
#[serde(bound = "")]
struct Guard<D: Direction> {
    mode: ModeRecord,
    load: u64,
    breakers: BTreeMap<String, BreakerRecord>,
    sizes: D::Part<SizeOverrides>,
    changes: Vec<GuardChange>,
}

#[derive(Deserialize, Serialize)]
#[serde(bound = "")]
struct Catalog<D: Direction> {
    version: u64,
    providers: BTreeMap<String, D::Part<Provider>>,
    routes: BTreeMap<String, D::Part<Route>>,
    epochs: CacheEpochs,
    configured: BTreeMap<NodeId, Configured>,
}

/// The inline limits that `29a42c8` registered, each with its last day of use. No later release reads them.
#[derive(Default, Deserialize, Serialize)]
struct InlineLimits(BTreeMap<LimitId, u32>);

impl Frozen for InlineLimits {
    type Live = ();

    fn up(self) -> Option<()> {
        Some(())
    }

    fn down((): ()) -> Option<Self> {
        Some(Self::default())
    }
}

trait Direction {
    /// Decodes a part in one layout, and encodes it in the other.
    type Part<T: Frozen>: DeserializeOwned + Serialize;
}

struct Up;

impl Direction for Up {
    type Part<T: Frozen> = Upgraded<T>;
}

#[derive(Serialize)]
#[serde(bound = "")]
struct Upgraded<T: Frozen>(T::Live);

impl<'de, T: Frozen> Deserialize<'de> for Upgraded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer)?.up().map(Self).ok_or_else(no_counterpart::<T, _>)
    }
}

struct Down;

impl Direction for Down {
    type Part<T: Frozen> = Downgraded<T>;
}

#[derive(Serialize)]
#[serde(bound = "")]
struct Downgraded<T: Frozen>(T);

impl<'de, T: Frozen> Deserialize<'de> for Downgraded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::down(T::Live::deserialize(deserializer)?).map(Self).ok_or_else(no_counterpart::<T, _>)
    }
}

fn no_counterpart<T, E: Error>() -> E {
    E::custom(format_args!("a value of {} cannot be translated", std::any::type_name::<T>()))
}
