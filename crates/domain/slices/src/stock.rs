//! A node's slices of one bucket. They overlap in time, so that no request waits for the next one.

use std::sync::Arc;

use crate::{LEAST_REQUESTS, PERIOD_NS, PROBE_INTERVAL_NS, Planted, Settlement, expiry, scaled};

/// Number of requests after which a bucket gets slices.
const WARM_REQUESTS: u64 = 3;

/// A bucket without requests for this long needs no more slices, in nanoseconds.
const IDLE_NS: i64 = 1_000_000_000;

/// Maximum number of slices with unused units.
const MAX_SLICES: usize = 4;

/// Minimum time by which an order precedes its need, in nanoseconds. It covers scheduling delays.
const MIN_LEAD_NS: i64 = 50_000_000;

/// Number of consecutive slices that may expire in transit before orders pause. A window's end can cause two.
const MAX_EXPIRED: u32 = 3;

/// Maximum time that an ended slice waits for its open draws, in nanoseconds. Its refund must still arrive in time.
const MAX_OPEN_NS: i64 = 5_000_000_000;

/// The slices of one bucket, and the demand for them. `T` is the receipt that refunds a slice.
#[derive(Debug)]
pub struct Stock<T> {
    /// In the order of their arrival.
    slices: Vec<Slice<T>>,
    deliveries: u64,
    requests: u64,
    last_request: i64,
    last_cost: u64,
    /// Units requested since `counted_from`. `demand_before` is the preceding rate per period.
    demand: u64,
    demand_before: u64,
    /// The same for the number of requests.
    count: u64,
    count_before: u64,
    counted_from: i64,
    /// The recent peak of the time that an order takes.
    latency_ns: i64,
    /// Earliest time of the next order; `None` while one is in flight.
    orders_from: Option<i64>,
    expired_in_transit: u32,
}

#[derive(Debug)]
struct Slice<T> {
    number: u64,
    units: u64,
    left: u64,
    ends: i64,
    receipt: T,
    /// Shared with each open [`Draw`].
    draws: Arc<()>,
}

/// Units taken from a [`Stock`]. The draw is open, and can be undone, until it is dropped.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Draw {
    slice: u64,
    units: u64,
    _open: Arc<()>,
}

/// The need for another slice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Order {
    /// The cost of the last request. A smaller slice is useless.
    pub cost: u64,
    /// The time by which slices must overlap, in nanoseconds.
    pub lead_ns: i64,
    /// Requested units per period.
    rate: u64,
}

impl Order {
    /// Returns the units that a slice with this lifetime should have.
    pub fn units(&self, ttl_ns: i64) -> u64 {
        scaled(self.rate, ttl_ns, PERIOD_NS).max(self.cost.saturating_mul(LEAST_REQUESTS))
    }
}

/// A slice as the bucket's leader grants it.
#[derive(Clone, Debug)]
pub struct Delivery<T> {
    /// Number of units.
    pub units: u64,
    /// Lifetime in nanoseconds, from when the order was sent.
    pub ttl_ns: i64,
    /// The receipt of the units.
    pub receipt: T,
}

impl<T> Stock<T> {
    /// Creates an empty stock.
    pub fn new(now: i64) -> Self {
        Self {
            slices: Vec::new(),
            deliveries: 0,
            requests: 0,
            last_request: now,
            last_cost: 0,
            demand: 0,
            demand_before: 0,
            count: 0,
            count_before: 0,
            counted_from: now,
            latency_ns: 0,
            orders_from: Some(now),
            expired_in_transit: 0,
        }
    }

    /// Takes `cost` units from the oldest slice that has them. The request counts as demand even if none has.
    pub fn draw(&mut self, now: i64, cost: u64) -> Option<Draw> {
        self.roll(now);
        (self.demand, self.count) = (self.demand.saturating_add(cost), self.count + 1);
        (self.requests, self.last_request, self.last_cost) = (self.requests + 1, now, cost);

        let slice = self.slices.iter_mut().find(|slice| now < slice.ends && cost <= slice.left)?;
        slice.left -= cost;
        Some(Draw { slice: slice.number, units: cost, _open: Arc::clone(&slice.draws) })
    }

    /// Undoes the draw of a request that was not admitted. If its slice has ended, the units join that slice's refund.
    pub fn put_back(&mut self, draw: &Draw) {
        if let Some(slice) = self.slices.iter_mut().find(|slice| slice.number == draw.slice) {
            slice.left += draw.units;
            debug_assert!(slice.left <= slice.units, "a draw was undone twice");
        }
    }

    /// Returns the unused units of all slices.
    pub fn units(&self) -> u64 {
        self.slices.iter().fold(0, |sum, slice| sum.saturating_add(slice.left))
    }

    /// Starts an order if the slices will soon expire or run out. End it with [`Stock::delivered`], [`Stock::probed`]
    /// or [`Stock::failed`]. `round_trip_ns` is that between regions, or `None` if the cluster is in one.
    pub fn order(&mut self, now: i64, round_trip_ns: Option<i64>) -> Option<Order> {
        if self.requests < WARM_REQUESTS || now < self.orders_from? {
            return None;
        }
        self.roll(now);

        // Between regions, any request is worth a slice. Within one, a slice must save more messages than it costs.
        if round_trip_ns.is_none() && !self.is_busy(now) {
            return None;
        }

        // Even a near leader may wait for two commits: the one in flight, and then that of the grant.
        let margin_ns = self.latency_ns.max(round_trip_ns.unwrap_or(0).saturating_mul(2));
        let lead_ns = self.latency_ns.saturating_add(margin_ns).saturating_add(MIN_LEAD_NS);
        let order = Order { cost: self.last_cost, lead_ns, rate: self.demand.max(self.demand_before) };
        let usable = || self.slices.iter().filter(|slice| slice.left >= order.cost && now < slice.ends);
        let lasting = usable().filter(|slice| slice.ends.saturating_sub(now) > lead_ns);
        let lasting = lasting.fold(0_u64, |sum, slice| sum.saturating_add(slice.left));
        let most = if Planted::NoPrefetch.is_made() { 1 } else { MAX_SLICES };
        if lasting > scaled(order.rate, lead_ns, PERIOD_NS) || usable().count() >= most {
            return None;
        }
        self.orders_from = None;
        Some(order)
    }

    /// Ends an order that only read the bucket's status.
    pub fn probed(&mut self, sent: i64, now: i64) {
        self.latency_ns = now.saturating_sub(sent).max(self.latency_ns - self.latency_ns / 16);
        self.orders_from = Some(now);
    }

    /// Adds a slice that was ordered at `sent`.
    pub fn delivered(&mut self, sent: i64, now: i64, delivery: Delivery<T>) {
        let Delivery { units, ttl_ns, receipt } = delivery;
        let ends = expiry(sent, ttl_ns);
        self.deliveries += 1;
        self.slices.push(Slice { number: self.deliveries, units, left: units, ends, receipt, draws: Arc::default() });

        self.probed(sent, now);
        self.expired_in_transit = if ends <= now { self.expired_in_transit.saturating_add(1) } else { 0 };
        if self.expired_in_transit >= MAX_EXPIRED {
            self.orders_from = Some(now.saturating_add(PROBE_INTERVAL_NS));
        }
    }

    /// Ends an order that yielded no slice, and backs off.
    pub fn failed(&mut self, now: i64) {
        self.orders_from = Some(now.saturating_add(PERIOD_NS));
    }

    /// Ends all slices at `now`.
    pub fn end(&mut self, now: i64) {
        self.slices.iter_mut().for_each(|slice| slice.ends = slice.ends.min(now));
    }

    /// Returns whether no slice is left, not even an ended one.
    pub fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Removes the slices that have ended at `now`, and returns those with unused units.
    ///
    /// A slice is refunded only once, so it stays while another limit may still deny a request that has drawn from it.
    pub fn expire(&mut self, now: i64) -> Vec<Settlement<T>> {
        let is_due = |slice: &mut Slice<T>| {
            let is_open = Arc::strong_count(&slice.draws) > 1 && !Planted::IgnoresOpenDraws.is_made();
            slice.ends.saturating_add(if is_open { MAX_OPEN_NS } else { 0 }) <= now
        };
        let expired = self.slices.extract_if(.., is_due).filter(|slice| slice.left > 0);
        let settlement = |Slice { units, left, receipt, .. }| {
            let used = if Planted::ReturnsUsedUnits.is_made() { 0 } else { units - left };
            Settlement { reservation: receipt, used }
        };
        expired.map(settlement).collect()
    }

    /// Returns whether requests have stopped, and no order is in flight.
    pub fn is_idle(&self, now: i64) -> bool {
        self.orders_from.is_some() && now.saturating_sub(self.last_request) >= IDLE_NS
    }

    /// Returns whether the last period had enough requests for a slice, and they have not stopped since.
    fn is_busy(&self, now: i64) -> bool {
        self.count_before >= LEAST_REQUESTS && now.saturating_sub(self.last_request) < PERIOD_NS / 2
    }

    fn roll(&mut self, now: i64) {
        let elapsed = now.saturating_sub(self.counted_from);
        if elapsed >= PERIOD_NS {
            (self.demand_before, self.demand, self.counted_from) = (scaled(self.demand, PERIOD_NS, elapsed), 0, now);
            (self.count_before, self.count) = (scaled(self.count, PERIOD_NS, elapsed), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: i64 = 1_000_000;

    fn holding(units: u64) -> Stock<()> {
        let mut stock = Stock::new(0);
        stock.delivered(0, 80 * MS, Delivery { units, ttl_ns: 400 * MS, receipt: () });
        stock
    }

    /// Sends a request every `gap_ms` for ten seconds, 80 ms away from the leader. Returns the number of orders, and of
    /// requests without a slice after the first two seconds.
    fn run(gap_ms: i64, max_ttl_ms: i64, commit_ms: i64) -> (usize, usize) {
        let (mut stock, mut in_flight, mut orders, mut misses) = (Stock::new(0), None::<(i64, Order)>, 0, 0);
        for now in (0..10_000).map(|ms| ms * MS) {
            if let Some((sent, order)) = in_flight.take_if(|(sent, _)| now - *sent == 80 * MS) {
                let ttl_ns = (200 * MS + order.lead_ns).min(max_ttl_ms * MS);
                stock.delivered(sent, now, Delivery { units: order.units(ttl_ns), ttl_ns, receipt: () });
            }
            stock.expire(now);
            misses += usize::from(now % (gap_ms * MS) == 0 && stock.draw(now, 1).is_none() && now > 2_000 * MS);
            if let Some(order) = stock.order(now, Some(commit_ms * MS)) {
                assert_eq!(in_flight.replace((now, order)), None, "two orders are in flight");
                orders += 1;
            }
        }
        (orders, misses)
    }

    #[test]
    fn steady_requests_always_find_a_slice() {
        for gap_ms in [1, 10, 90, 500] {
            for (commit_ms, most) in [(0, 60), (80, 70)] {
                let (orders, misses) = run(gap_ms, 500, commit_ms);
                assert!(orders < most && misses == 0, "every {gap_ms} ms: {orders} orders and {misses} misses");
            }
        }
    }

    #[test]
    fn an_order_can_wait_for_two_commits_after_many_fast_ones() {
        let mut stock = holding(100);
        assert!((0..3).all(|_| stock.draw(80 * MS, 1).is_some()));
        let ordered = (80..400).map(|ms| ms * MS).find(|now| stock.order(*now, Some(80 * MS)).is_some());
        let delivered = ordered.expect("the slice expires") + 3 * 80 * MS;
        assert!(stock.draw(delivered, 1).is_some());
    }

    #[test]
    fn slices_that_expire_in_transit_are_seldom_ordered() {
        assert_eq!(run(10, 30, 80).0, 7);
    }

    #[test]
    fn a_slice_expires_by_the_time_of_its_order_and_returns_its_unused_units() {
        let mut stock = holding(10);
        assert!(stock.draw(395 * MS, 3).is_some() && stock.expire(395 * MS).is_empty());
        assert_eq!(stock.draw(396 * MS, 1), None);
        assert_eq!(stock.expire(396 * MS), [Settlement { reservation: (), used: 3 }]);
        assert!(!stock.is_idle(1_395 * MS) && stock.is_idle(1_396 * MS));
    }

    #[test]
    fn a_draw_returns_only_to_its_own_slice() {
        let mut stock = holding(5);
        let [first, second] = [2, 3].map(|cost| stock.draw(100 * MS, cost).expect("the slice has five units"));
        assert_eq!(stock.draw(100 * MS, 1), None);
        stock.put_back(&first);
        drop(first);
        assert_eq!(stock.units(), 2);

        stock.delivered(300 * MS, 380 * MS, Delivery { units: 7, ttl_ns: 400 * MS, receipt: () });
        assert_eq!(stock.expire(400 * MS), [], "the second request is undecided");
        stock.put_back(&second);
        drop(second);
        assert_eq!(stock.expire(400 * MS), [Settlement { reservation: (), used: 0 }]);
        assert_eq!(stock.units(), 7);
    }

    #[test]
    fn an_open_draw_delays_a_refund_only_for_a_bounded_time() {
        let mut stock = holding(5);
        let _open = stock.draw(100 * MS, 2);
        stock.end(200 * MS);
        assert_eq!((stock.draw(200 * MS, 1), stock.expire(200 * MS + MAX_OPEN_NS - 1)), (None, Vec::new()));
        assert_eq!(stock.expire(200 * MS + MAX_OPEN_NS), [Settlement { reservation: (), used: 2 }]);
    }

    #[test]
    fn orders_start_at_the_third_request_and_back_off_after_a_failure() {
        let mut stock = Stock::<()>::new(0);
        let is_ordered = [(); 3].map(|()| stock.draw(0, 1).is_none() && stock.order(0, Some(0)).is_some());
        assert_eq!(is_ordered, [false, false, true]);
        stock.failed(0);
        assert!(stock.order(PERIOD_NS - 1, Some(0)).is_none() && stock.order(PERIOD_NS, Some(0)).is_some());
    }

    #[test]
    fn within_one_region_only_a_lasting_load_orders_slices() {
        // (milliseconds between requests, their end, their cost, the time of the first order)
        for (gap_ms, until_ms, cost, expected) in
            [(10, 2_000, 1, Some(200)), (50, 2_000, 1, Some(200)), (100, 2_000, 500, None), (1, 50, 1, None)]
        {
            let mut stock = Stock::<()>::new(0);
            let first = (0..2_000).find(|ms| {
                if ms % gap_ms == 0 && *ms < until_ms {
                    stock.draw(ms * MS, cost);
                }
                stock.order(ms * MS, None).is_some()
            });
            assert_eq!(first, expected, "every {gap_ms} ms until {until_ms} ms");
        }
    }
}
