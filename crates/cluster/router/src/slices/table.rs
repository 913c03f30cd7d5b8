//! The bounded table of this node's slices, which decides when to request and return them. It performs no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tollgate_limiter::{BucketId, BucketStatus, Matched, Receipt, SliceSize, TenantId};
use tollgate_slices::{Delivery, Draw, Stock};

/// The table holds 4,096 buckets. Requests for further ones go to their leaders.
const STRIPES: usize = 32;
const BUCKETS_PER_STRIPE: usize = 128;

/// A bounded table of slices, by bucket.
#[derive(Default)]
pub struct NodeSlices {
    stripes: [Mutex<BTreeMap<BucketId, Entry>>; STRIPES],
    next_entry: AtomicU64,
    is_closed: AtomicBool,
    /// Notified when a bucket is added, or the table is closed.
    pub(crate) added: Notify,
}

struct Entry {
    /// Distinguishes it from earlier entries of its bucket.
    number: u64,
    matched: Matched,
    tenant: Option<TenantId>,
    stock: Stock<Receipt>,
    /// The bucket's last reported status, plus the units returned since, and the time of the report.
    status: Option<(BucketStatus, i64)>,
    /// False if the status is too old to size a slice by.
    is_status_fresh: bool,
    is_revoked: bool,
}

/// Units that a request has taken from a slice.
#[derive(Clone, Debug)]
pub struct Drawn {
    entry: u64,
    draw: Draw,
}

/// A request for a slice of `matched.cost` units. A cost of 0 reads the bucket's status.
pub(crate) struct SliceRequest {
    entry: u64,
    pub(crate) matched: Matched,
    pub(crate) tenant: Option<TenantId>,
    pub(crate) usable_ns: i64,
    sent_ns: i64,
}

/// The messages that a sweep has made due.
#[derive(Default)]
pub(crate) struct Due {
    pub(crate) requests: Vec<SliceRequest>,
    /// Receipts that are reduced to the unused units of their slices.
    pub(crate) refunds: Vec<Receipt>,
}

impl NodeSlices {
    /// Takes a request's cost from a slice, and estimates the bucket's status afterwards.
    pub(crate) fn draw(
        &self,
        matched: &Matched,
        tenant: Option<TenantId>,
        now_ns: i64,
    ) -> Option<(Drawn, BucketStatus)> {
        let mut stripe = self.stripe(matched.bucket);
        if !stripe.contains_key(&matched.bucket) && has_capacity(&stripe, tenant) {
            let (number, stock) = (self.next_entry.fetch_add(1, Ordering::Relaxed), Stock::new(now_ns));
            let entry = Entry {
                number,
                matched: matched.clone(),
                tenant,
                stock,
                status: None,
                is_status_fresh: false,
                is_revoked: false,
            };
            stripe.insert(matched.bucket, entry);
            self.added.notify_one();
        }

        // An inline limit's parameters are part of its bucket's id.
        let entry = stripe.get_mut(&matched.bucket).filter(|entry| !entry.is_revoked)?;
        if !matched.bucket.limit.is_inline() && !Arc::ptr_eq(&entry.matched.limit, &matched.limit) {
            return None;
        }
        let draw = entry.stock.draw(now_ns, matched.cost)?;
        let (status, reported_ns) = entry.status?;
        let status = BucketStatus {
            limit: status.limit,
            remaining: status
                .remaining
                .saturating_add(entry.stock.units())
                .min(status.limit.saturating_sub(matched.cost)),
            retry_after_ns: 0,
            reset_after_ns: status.reset_after_ns.saturating_sub(now_ns - reported_ns).max(1),
        };
        Some((Drawn { entry: entry.number, draw }, status))
    }

    /// Undoes the draw of a request that was not admitted.
    pub(crate) fn put_back(&self, bucket: BucketId, drawn: &Drawn) {
        if let Some(entry) = self.stripe(bucket).get_mut(&bucket).filter(|entry| entry.number == drawn.entry) {
            entry.stock.put_back(&drawn.draw);
        }
    }

    /// Stops using the slices of a bucket that was reset, including one in flight.
    pub fn revoke(&self, bucket: BucketId) {
        if let Some(entry) = self.stripe(bucket).get_mut(&bucket) {
            entry.is_revoked = true;
        }
    }

    /// Makes sweeps return all slices and request no more, because the node is stopping.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.added.notify_one();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Returns whether the table has ever had a bucket.
    pub fn was_used(&self) -> bool {
        self.next_entry.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.stripes.iter().all(|stripe| stripe.lock().is_empty())
    }

    /// Ends expired slices, and starts the requests for new ones. Removes buckets that are idle or no longer wanted.
    /// `round_trip_ns` is that between regions, if the cluster has several.
    pub(crate) fn sweep(&self, now_ns: i64, round_trip_ns: Option<i64>, is_wanted: impl Fn(&Matched) -> bool) -> Due {
        let (mut due, is_open) = (Due::default(), !self.is_closed());
        for stripe in &self.stripes {
            stripe.lock().retain(|_, entry| {
                let is_retained =
                    is_open && !entry.is_revoked && !entry.stock.is_idle(now_ns) && is_wanted(&entry.matched);
                if !is_retained {
                    entry.stock.end(now_ns);
                }
                entry.expire(if is_open { now_ns } else { i64::MAX }, &mut due.refunds);
                if is_retained {
                    due.requests.extend(entry.request(now_ns, round_trip_ns));
                }
                entry.is_revoked = !is_retained;
                is_retained || !entry.stock.is_empty()
            });
        }
        due
    }

    /// Records the leader's response, which is `None` unless it admitted the request. Returns the receipt of a slice
    /// that is no longer wanted.
    pub(crate) fn receive(
        &self,
        request: &SliceRequest,
        admitted: Option<(BucketStatus, Option<Receipt>)>,
        now_ns: i64,
    ) -> Option<Receipt> {
        let receipt = admitted.and_then(|(_, receipt)| receipt).filter(|receipt| receipt.units > 0);
        let mut stripe = self.stripe(request.matched.bucket);
        let Some(entry) = stripe.get_mut(&request.matched.bucket).filter(|entry| entry.number == request.entry) else {
            return receipt;
        };

        entry.is_status_fresh = admitted.is_some();
        entry.status = admitted.map(|(status, _)| (status, now_ns)).or(entry.status);
        match receipt {
            Some(receipt) => {
                let delivery = Delivery { units: receipt.units, ttl_ns: receipt.usable_ns(request.usable_ns), receipt };
                entry.stock.delivered(request.sent_ns, now_ns, delivery);
            }
            None if admitted.is_some() => entry.stock.probed(request.sent_ns, now_ns),
            None => entry.stock.failed(now_ns),
        }
        None
    }

    fn stripe(&self, bucket: BucketId) -> MutexGuard<'_, BTreeMap<BucketId, Entry>> {
        self.stripes[bucket.key.bits() as usize % STRIPES].lock()
    }
}

/// A tenant gets another entry while it holds fewer than are free.
fn has_capacity(stripe: &BTreeMap<BucketId, Entry>, tenant: Option<TenantId>) -> bool {
    let free = BUCKETS_PER_STRIPE - stripe.len();
    free > 0 && (tenant.is_none() || stripe.values().filter(|entry| entry.tenant == tenant).count() < free)
}

impl Entry {
    fn expire(&mut self, now_ns: i64, refunds: &mut Vec<Receipt>) {
        for settlement in self.stock.expire(now_ns) {
            let mut unused = settlement.reservation;
            unused.units -= settlement.used;
            refunds.push(unused);
            if let Some((status, _)) = &mut self.status {
                status.remaining = status.remaining.saturating_add(unused.units).min(status.limit);
            }
        }
    }

    /// Starts the next request to the leader, if one is due.
    fn request(&mut self, now_ns: i64, round_trip_ns: Option<i64>) -> Option<SliceRequest> {
        let (limit, settings) = (&self.matched.limit, self.matched.limit.slices?);
        let order = self.stock.order(now_ns, round_trip_ns)?;
        let mut size = SliceSize { units: 0, ttl_ns: 0 };
        if let Some((status, _)) = self.status.filter(|_| self.is_status_fresh) {
            let largest = settings.largest_distant(&limit.algorithm, status, order.lead_ns);
            let Some(largest) = largest.filter(|largest| largest.units >= order.cost) else {
                self.is_status_fresh = false;
                self.stock.failed(now_ns);
                return None;
            };
            size = SliceSize { units: largest.units.min(order.units(largest.ttl_ns)), ..largest };
        }
        let matched = Matched { cost: size.units, ..self.matched.clone() };
        Some(SliceRequest { entry: self.number, matched, tenant: self.tenant, usable_ns: size.ttl_ns, sent_ns: now_ns })
    }
}

#[cfg(test)]
mod tests;
