//! Requests this node's slices from their buckets' leaders ahead of need, and returns their unused units.
//!
//! A slice is a reservation that never leaves the node. Its refund therefore needs no settlement record or commit,
//! unless it may have to be retried.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tollgate_limiter::{Matched, Receipt, Settlement, SettlementId};
use tollgate_peers::span::{duration, nanos};
use tollgate_shard::{BucketResult, Outcome, SettleFailure};

use crate::leaders::acquire_options::AcquireOptions;
use crate::leaders::bucket_client::BucketClient;
use crate::refunds::{Refund, Refunds};
use crate::request::ReserveOptions;
use crate::slices::table::SliceRequest;

/// Interval of the sweeps while the table has buckets.
const TICK: Duration = Duration::from_millis(10);

/// Time after a slice's expiry within which its refund must arrive, in nanoseconds.
const REFUND_WINDOW_NS: i64 = 10_000_000_000;

/// Attempts to settle a slice. Each lasts for the deadline, so together they outlast a handover.
const SETTLE_ATTEMPTS: u32 = 5;

/// The background task that maintains the slices. It stops when dropped.
pub struct PrefetchTask(AbortHandle);

impl PrefetchTask {
    pub(crate) fn start(buckets: Arc<BucketClient>, refunds: Arc<Refunds>) -> Self {
        Self(tokio::spawn(Prefetcher { buckets, refunds }.run()).abort_handle())
    }

    /// Waits until the slices of a closed table are returned, including those that were in flight.
    pub async fn finished(&self) {
        while !self.0.is_finished() {
            tokio::time::sleep(TICK).await;
        }
    }
}

impl Drop for PrefetchTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[derive(Clone)]
struct Prefetcher {
    buckets: Arc<BucketClient>,
    refunds: Arc<Refunds>,
}

impl Prefetcher {
    async fn run(self) {
        // Each entry of the table has at most one request in flight, and each slice one refund.
        let mut in_flight = JoinSet::new();
        let BucketClient { slices, shards, degraded, .. } = &*self.buckets;
        loop {
            if slices.is_empty() {
                slices.added.notified().await;
            }
            tokio::time::sleep(TICK).await;
            while in_flight.try_join_next().is_some() {}

            let may_hold = shards.has_lease();
            let limits = degraded.limits.load_full();
            let is_wanted = |Matched { bucket, limit, .. }: &Matched| {
                let is_current = bucket.limit.is_inline()
                    || limits.with_id(bucket.limit).is_some_and(|current| Arc::ptr_eq(current, limit));
                may_hold && is_current
            };
            let round_trip_ns = degraded.locality.spans_regions().then(|| nanos(shards.peers.timeouts().round_trip()));
            let is_last = slices.is_closed();
            let due = slices.sweep(shards.environment.clock.mono_ns(), round_trip_ns, is_wanted);
            for receipt in due.refunds {
                in_flight.spawn(self.clone().refund(receipt));
            }
            for request in due.requests {
                in_flight.spawn(self.clone().fetch(request, limits.version()));
            }
            if is_last {
                while in_flight.join_next().await.is_some() {}
                return;
            }
        }
    }

    async fn fetch(self, request: SliceRequest, version: u64) {
        let (stamp, mut admitted) = (self.buckets.send_stamp(), None);
        if let Some(response) = self.call_leader(&request, version).await
            && let Outcome::Admitted(status, receipt) = response.outcome
        {
            // The local fallback starts from the last known status.
            self.buckets.cache_denial(&request.matched, &response, stamp);
            admitted = Some((status, receipt));
        }
        let now_ns = self.buckets.shards.environment.clock.mono_ns();
        if let Some(unwanted) = self.buckets.slices.receive(&request, admitted, now_ns) {
            self.refund(unwanted).await;
        }
    }

    /// Makes one attempt at the leader. A slice never comes from the local fallback.
    async fn call_leader(&self, request: &SliceRequest, version: u64) -> Option<BucketResult> {
        let (SliceRequest { matched, tenant, usable_ns, .. }, shards) = (request, &self.buckets.shards);
        if !self.buckets.charges.charge_before_use(matched).await {
            return None;
        }
        let options = AcquireOptions {
            reserve: Some(ReserveOptions { usable: duration(*usable_ns), ..ReserveOptions::default() }),
            ttl_ns: Some(usable_ns.saturating_add(REFUND_WINDOW_NS)),
            tenant: *tenant,
            ..AcquireOptions::new(version)
        };
        let acquire = || options.acquire(matched, 0, 0, None);
        shards
            .call_once(shards.shard(matched.bucket.key), Duration::ZERO, Some(matched.bucket), &acquire)
            .await
            .ok()?
            .response
    }

    async fn refund(self, receipt: Receipt) {
        let BucketClient { shards, slices, charges, .. } = &*self.buckets;
        let leader = shards.leader(shards.shard(receipt.bucket.key));
        if !slices.is_closed() && leader.is_some_and(|leader| !shards.routes.is_draining(leader)) {
            return self.refunds.send_refund(&Refund { receipt, hold: None });
        }

        // A plain refund would probably be lost, and only a settlement is safe to retry.
        let request = shards.environment.entropy.bits();
        let settlement = Settlement {
            id: SettlementId::new(request, receipt.bucket.key),
            receipt,
            actual: 0,
            expires: Some(receipt.taken().plus(REFUND_WINDOW_NS)),
            request,
            follows: false,
            max_debt: 0,
            inline: None,
        };
        for _ in 0..SETTLE_ATTEMPTS {
            if !matches!(charges.settler.settle_part(settlement).await, Err(SettleFailure::Unavailable(_))) {
                return;
            }
        }
    }
}
