//! Local decisions for one bucket from slices: units received in advance. A client holds [`Slices`], and a node
//! holds a [`Stock`].
//!
//! The crate performs no I/O. The caller passes the time, in nanoseconds of a clock that advances during suspend
//! (`CLOCK_BOOTTIME`). The server charges a slice before granting it, as if its units were used at its expiry. A client
//! failure therefore cannot exceed a limit.
#![warn(missing_docs)]

mod planted;
mod stock;

pub use planted::Planted;
pub use stock::{Delivery, Draw, Order, Stock};

/// Fraction of a slice's lifetime left unused, in thousandths. The client's clock may run this much slower than the
/// nodes' clocks.
const MAX_DRIFT_PERMILLE: i64 = 10;

/// Minimum slice size, in requests. A smaller slice saves nothing, because it costs a settlement.
const LEAST_REQUESTS: u64 = 4;

/// Maximum slice size, in requests.
const MOST_REQUESTS: u64 = 1_000_000;

/// Period over which the request rate is measured, in nanoseconds. It is also the backoff after a rejected slice
/// request.
pub const PERIOD_NS: i64 = 200_000_000;

/// Interval between slice requests while recent slices were too short-lived to be useful, in nanoseconds.
const PROBE_INTERVAL_NS: i64 = 10 * PERIOD_NS;

/// Manages one bucket's slices, one at a time. `T` is the reservation that settles a slice.
#[derive(Debug)]
pub struct Slices<T> {
    slice: Option<Slice<T>>,
    /// Earliest time of the next slice request.
    asks_from: i64,
    /// Requests since `counted_from`. `count_before` is the preceding rate per period.
    count: u64,
    count_before: u64,
    counted_from: i64,
    /// Time that the next slice is expected to have left when it arrives.
    ttl_ns: i64,
}

#[derive(Debug)]
struct Slice<T> {
    grant: Grant<T>,
    used: u64,
    ends: i64,
}

/// A slice as a node grants it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Grant<T> {
    /// Number of requests.
    pub requests: u64,
    /// Lifetime of the slice, in milliseconds from when its request was sent.
    pub ttl_ms: u64,
    /// Reservation of their units.
    pub reservation: T,
}

/// Decision on a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Decision<'a, T> {
    /// The request is allowed. Contains the slice's reservation and the request's 1-based number within the slice.
    Allowed(&'a T, u64),
    /// Send the request to a node. Unless the number is 0, also request a slice for that many further requests.
    Ask(u64),
}

/// End of a slice, for `POST /v1/settle`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settlement<T> {
    /// The reservation of its units.
    pub reservation: T,
    /// Number of requests that it was used for.
    pub used: u64,
}

impl<T> Default for Slices<T> {
    fn default() -> Self {
        Self { slice: None, asks_from: 0, count: 0, count_before: 0, counted_from: 0, ttl_ns: PERIOD_NS }
    }
}

impl<T> Slices<T> {
    /// Decides a request at `now`.
    pub fn decide(&mut self, now: i64) -> Decision<'_, T> {
        self.count(now);
        if let Some(slice) = &mut self.slice
            && (now < slice.ends || Planted::SpendsEndedSlice.is_made())
            && slice.used < slice.grant.requests
        {
            slice.used += 1;
            return Decision::Allowed(&slice.grant.reservation, slice.used);
        }

        // A slice is worth its settlement only if enough requests come while it lasts.
        let rate = self.count.max(self.count_before);
        let expected = scaled(rate, self.ttl_ns, PERIOD_NS);
        let pause_ns = if expected < LEAST_REQUESTS { PROBE_INTERVAL_NS } else { 0 };
        if rate < LEAST_REQUESTS || now < self.asks_from.saturating_add(pause_ns) {
            return Decision::Ask(0);
        }

        // Back off unless this request obtains a slice. Add a quarter to allow for a rising rate.
        self.asks_from = now.saturating_add(PERIOD_NS);
        Decision::Ask((expected + expected / 4).clamp(LEAST_REQUESTS, MOST_REQUESTS))
    }

    /// Installs a slice requested at `sent` and received at `now`. Returns the previous slice's settlement.
    pub fn granted(&mut self, sent: i64, now: i64, grant: Grant<T>) -> Option<Settlement<T>> {
        let before = self.end();
        let ttl_ns = i64::try_from(grant.ttl_ms).unwrap_or(i64::MAX).saturating_mul(1_000_000);
        let ends = expiry(sent, ttl_ns);
        self.slice = Some(Slice { grant, used: 0, ends });
        self.asks_from = sent;

        // A window boundary can cut one slice short, so at most halve the estimate.
        self.ttl_ns = ends.saturating_sub(now).max(self.ttl_ns / 2);
        before
    }

    /// Ends the slice if it has expired at `now`.
    pub fn end_if_due(&mut self, now: i64) -> Option<Settlement<T>> {
        if self.slice.as_ref().is_some_and(|slice| now >= slice.ends) { self.end() } else { None }
    }

    /// Ends the slice, for example at shutdown. Returns `None` if there is no slice or nothing to refund.
    pub fn end(&mut self) -> Option<Settlement<T>> {
        let Slice { grant, used, .. } = self.slice.take()?;
        debug_assert!(used <= grant.requests, "{used} of {} requests were allowed", grant.requests);
        (used < grant.requests).then_some(Settlement { reservation: grant.reservation, used })
    }

    /// True if there is no slice at `now`, and no request came lately.
    pub fn is_idle(&self, now: i64) -> bool {
        self.slice.is_none() && now.saturating_sub(self.counted_from) >= 2 * PERIOD_NS
    }

    fn count(&mut self, now: i64) {
        let elapsed = now.saturating_sub(self.counted_from);
        if elapsed >= PERIOD_NS {
            (self.count_before, self.count, self.counted_from) = (scaled(self.count, PERIOD_NS, elapsed), 0, now);
        }
        self.count += 1;
    }
}

/// Returns when a slice that was requested at `sent` must no longer be used.
fn expiry(sent: i64, ttl_ns: i64) -> i64 {
    sent.saturating_add(ttl_ns - ttl_ns / 1_000 * MAX_DRIFT_PERMILLE)
}

/// Requests in `span_ns`, at a rate of `count` in `per_ns`.
fn scaled(count: u64, span_ns: i64, per_ns: i64) -> u64 {
    count.saturating_mul(span_ns.unsigned_abs()) / per_ns.unsigned_abs()
}

#[cfg(test)]
mod tests;
