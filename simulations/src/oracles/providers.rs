//! Checks the guarantees of the LLM proxy:
//!
//! - Calls stay within a provider's token limit, despite crashes between reservation and settlement.
//! - Every node that may decide has all acknowledged provider changes, and serves no invalidated response.
//! - Only one of two conflicting updates to a provider succeeds.

use super::Violation;
use super::admission;
use super::charges::Leaders;
use crate::providers::Providers;

pub(super) fn judge(providers: &Providers, leaders: &Leaders) -> Vec<Violation> {
    let violation = |how: &String| Violation { promise: "calls follow their providers", how: how.clone() };
    let seen = providers.broken.iter().map(violation);
    seen.chain(admission::judge_granted(&providers.limit(), &providers.calls, leaders)).collect()
}
