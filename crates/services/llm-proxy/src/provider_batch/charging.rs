//! Charges the calls of a provider batch to their budgets and to the reports of spend and usage, once.

use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::Instant;
use tollgate_limiter::Costs;
use tollgate_llm::{Charge, SpendAmount};

use super::receipt::Receipt;
use crate::LlmProxy;
use crate::call_error::CallError;
use crate::settlements::Settlement;

/// Concurrent settlements share commits.
const CONCURRENT_SETTLEMENTS: usize = 64;

/// How long a settlement waits for a shard without a leader. The reservation is then charged in full.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3_600);

impl LlmProxy {
    /// Settles each call's [receipt](crate::BatchRequest::receipt) at its amount, or refunds it if it has none. Any
    /// node can repeat this with the same `id` and calls, to no further effect.
    ///
    /// # Errors
    /// Fails if the spend ledger is unavailable. The caller must then retry.
    pub async fn charge_batch(&self, id: u128, calls: &[(&[u8], Option<SpendAmount>)]) -> Result<(), CallError> {
        let (mut spend, mut usage, mut settlements) = (Vec::new(), Vec::new(), Vec::new());
        for (receipt, amount) in calls {
            let Receipt { tariff, at_ms, labels, reservation, cluster, recorded, .. } = Receipt::parse(receipt)?;
            let SpendAmount { calls, input_tokens: input, output_tokens: output, cost_micros, .. } =
                amount.unwrap_or_default();
            let charge = Charge { input, exempt_input: 0, output, cost_micros };

            // The corrections go to the ledger under the batch's ID, so that a repetition does not count them again.
            let mut settled = recorded.settle(Costs::new(Some(calls), &charge.settled_costs()));
            usage.append(&mut settled.corrections);
            self.api_service().node().meter().add_settlement(settled);

            // A recovered or restored cluster may never have charged the reservation.
            let reservation = reservation.filter(|_| cluster == self.api_service().node().cluster());
            settlements.extend(reservation.map(|reservation| Settlement::new(reservation, calls, charge)));
            let unpriced_calls = u64::from(tariff.is_none());
            spend.extend(amount.map(|amount| (at_ms, labels, SpendAmount { unpriced_calls, ..amount })));
        }

        let (node, deadline) = (self.api_service().node(), Instant::now() + SETTLE_TIMEOUT);
        let settle = |settlement: Settlement| async move { drop(settlement.commit(node, deadline).await) };
        stream::iter(settlements).for_each_concurrent(CONCURRENT_SETTLEMENTS, settle).await;
        let recorded = node.record_spend_once(id, spend).await.and(node.record_usage_once(id, usage).await);
        recorded.map_err(|error| CallError::Rejected { status: 503, field: None, message: error.to_string() })
    }
}
