//! Converts a shard's state from encoding 3.
//!
//! The fields of [`tollgate_limiter::State`] are private, so the types here mirror its stored layout.

use std::collections::BTreeMap;

use serde::Serialize;
use tollgate_limiter::{Algorithm, LimitId, PermitId, Settled, ShardTime, Stamp};
use tollgate_raft::codec::encode;

use super::shard::{self as old, Table};
use super::window::{SliceGrant, Window};

/// How long a settlement is stored after its reservation has expired. The current version relies on this margin between shards.
const SETTLEMENT_MARGIN_NS: i64 = 600_000_000_000;

#[derive(Default, Serialize)]
struct State {
    stamp: Stamp,
    leadership: u64,
    lossless_since: u64,
    node: Option<u64>,
    deposed: Option<ShardTime>,
    is_handed_over: bool,
    handed_by: u64,
    handed: (Vec<()>, Vec<()>, Option<ShardTime>),
    horizon: ShardTime,
    limits_version: u64,
    limits: BTreeMap<LimitId, LimitState>,
    settled: Table<SettlementRecord>,
    sweep_next: LimitId,
}

#[derive(Serialize)]
struct LimitState {
    algorithm: Algorithm,
    generation: u32,
    changes: Vec<()>,
    floor: ShardTime,
    spent_before: ShardTime,
    granted: Granted,
}

#[derive(Serialize)]
enum Granted {
    Ceilings(Table<ShardTime>),
    Slices(Table<Vec<SliceGrant>>),
    Permits(Table<Vec<Permit>>),
}

#[derive(Serialize)]
struct Permit {
    id: PermitId,
    claim: u128,
    units: u64,
    expires: ShardTime,
}

#[derive(Default, Serialize)]
struct SettlementRecord {
    request: u128,
    actual: u64,
    settled: Settled,
    until: ShardTime,
}

/// Returns the state in the current encoding, without the grants that have expired.
///
/// The result is never marked as handed over. So the next takeover counts the horizon as used and refunds no old reservation, as
/// every takeover did in encoding 3.
pub(crate) fn convert(state: &old::State) -> Vec<u8> {
    let old::State { stamp, leadership, horizon, limits_version, .. } = *state;
    let limits = state.limits.iter().map(|(id, limit)| (id.converted(), convert_limit(limit, stamp.at, horizon)));
    let settled = convert_table(&state.settled, |expires| {
        let record = SettlementRecord { until: expires.plus(SETTLEMENT_MARGIN_NS), ..SettlementRecord::default() };
        (*expires > stamp.at).then_some(record)
    });

    encode(&State {
        stamp,
        leadership,
        lossless_since: leadership,
        horizon,
        limits_version,
        limits: limits.collect(),
        settled,
        ..State::default()
    })
}

fn convert_limit(limit: &old::LimitState, now: ShardTime, horizon: ShardTime) -> LimitState {
    let granted = match &limit.granted {
        old::Granted::Ceilings(table) => {
            Granted::Ceilings(convert_table(table, |ceiling| (*ceiling > now).then_some(*ceiling)))
        }
        old::Granted::Slices(table) => {
            let window = Window::of(limit.algorithm);
            let counts = |slice: &SliceGrant| slice.units > 0 && window.is_some_and(|window| window.counts(slice, now));
            Granted::Slices(convert_table(table, |slices| non_empty(slices.iter().copied().filter(counts))))
        }
        old::Granted::Permits(table) => Granted::Permits(convert_table(table, |permits| {
            let live = permits.iter().filter(|permit| permit.expires > now);
            non_empty(live.map(|&old::Permit { id, units, expires }| Permit { id, claim: 0, units, expires }))
        })),
    };

    // The current takeover does not know `carried`, so it goes into the floor here.
    let floor = limit.floor.max(limit.carried);

    // An earlier algorithm may have allowed more than a burst of this one. Its grants are the only bound that is known.
    let spent_before = if limit.generation > 0 { floor.max(horizon) } else { ShardTime::MIN };

    let (algorithm, generation) = (limit.algorithm.converted(), limit.generation);
    LimitState { algorithm, generation, changes: Vec::new(), floor, spent_before, granted }
}

/// Converts the values of a table, and drops those for which `convert` returns `None`.
fn convert_table<V, W>(table: &Table<V>, convert: impl Fn(&V) -> Option<W>) -> Table<W> {
    let entries = table.entries.iter().filter_map(|(key, value)| Some((*key, convert(value)?)));
    Table { sweep_cursor: (0, 0), entries: entries.collect() }
}

fn non_empty<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    Some(items.collect::<Vec<_>>()).filter(|items| !items.is_empty())
}
