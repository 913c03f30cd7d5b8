//! Reads the circuit breakers that alerts concern from the metadata.

use tollgate_adaptive::BreakerState;
use tollgate_alerts::Trip;
use tollgate_llm::Catalog;
use tollgate_metadata::guard::{Guard, GuardChange, GuardSubject};

/// The prefix of the LLM proxy's lanes. Their endpoint is `provider/model`.
pub const PROVIDER_PREFIX: &str = "llm";

/// Returns the trips in the history.
pub(super) fn trips(guard: &Guard) -> Vec<Trip> {
    let trip = |change: &GuardChange| {
        let GuardSubject::Breaker(lane, _, BreakerState::Open) = &change.subject else { return None };
        Some(Trip { lane: lane.clone(), at_ms: change.at_ms })
    };
    guard.changes().iter().filter_map(trip).collect()
}

/// Returns the lanes whose breaker is not closed, each with the end of its state. It omits removed providers, because no
/// probe will close their breakers.
pub(super) fn open(guard: &Guard, catalog: &Catalog) -> Vec<(String, i64)> {
    let in_use =
        guard.breakers().iter().filter(|(lane, _)| provider_of(lane).is_none_or(|id| catalog.provider(id).is_some()));
    in_use.map(|(lane, breaker)| (lane.clone(), breaker.until_ms)).collect()
}

fn provider_of(lane: &str) -> Option<&str> {
    let (provider, _model) = lane.strip_prefix(PROVIDER_PREFIX)?.strip_prefix(':')?.split_once('/')?;
    Some(provider)
}
