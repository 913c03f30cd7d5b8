//! Decisions of a client on requests for one bucket, out of slices: units that it was granted ahead.
//!
//! Pure: time is an argument, in nanoseconds of a clock that goes on while the machine sleeps (`CLOCK_BOOTTIME`), and effects are left to the
//! caller. The units of a slice were counted before it was granted, as used at its end. So no limit is exceeded, whatever happens to the client.
#![warn(missing_docs)]

mod planted;

pub use planted::Planted;

/// Part of a slice's time that is not used, in thousandths: a client's clock may run slow by so much against that of the nodes.
const MAX_DRIFT_PERMILLE: i64 = 10;

/// Number of requests below which a slice saves nothing: it costs a settlement.
const LEAST_REQUESTS: u64 = 4;

/// Largest number of requests that is asked for.
const MOST_REQUESTS: u64 = 1_000_000;

/// Time over which the request rate is measured, in nanoseconds. After a refusal, no slice is asked for during as long.
pub const PERIOD_NS: i64 = 200_000_000;

/// Interval at which a slice is asked for although the last ones were too short to be of use, in nanoseconds.
const PROBE_INTERVAL_NS: i64 = 10 * PERIOD_NS;

/// Slices of one bucket, one at a time. Each is granted with `T`, which says by what it is settled.
#[derive(Debug)]
pub struct Slices<T> {
    slice: Option<Slice<T>>,
    /// The earliest time at which another slice is asked for.
    asks_from: i64,
    /// Requests since `counted_from`, and those per period before it.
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
    /// Time in which they may pass, in milliseconds from when it was asked for.
    pub ttl_ms: u64,
    /// Reservation of their units.
    pub reservation: T,
}

/// Decision on a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Decision<'a, T> {
    /// It may pass, as the request of this number out of the slice of this reservation, from 1 on.
    Allowed(&'a T, u64),
    /// A node is to be asked, for a slice of this number of further requests, too, unless it is 0.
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

        // Unless this request is granted a slice, no other asks for a while. A quarter is added for a rate that rises.
        self.asks_from = now.saturating_add(PERIOD_NS);
        Decision::Ask((expected + expected / 4).clamp(LEAST_REQUESTS, MOST_REQUESTS))
    }

    /// Takes the slice of the request that was sent at `sent` and answered at `now`. Returns the settlement of the slice before.
    pub fn granted(&mut self, sent: i64, now: i64, grant: Grant<T>) -> Option<Settlement<T>> {
        let before = self.end();
        let ttl_ns = i64::try_from(grant.ttl_ms).unwrap_or(i64::MAX).saturating_mul(1_000_000);
        let ends = sent.saturating_add(ttl_ns - ttl_ns / 1_000 * MAX_DRIFT_PERMILLE);
        self.slice = Some(Slice { grant, used: 0, ends });
        self.asks_from = sent;

        // The end of a window cuts single slices short.
        self.ttl_ns = ends.saturating_sub(now).max(self.ttl_ns / 2);
        before
    }

    /// Ends the slice if its time is over at `now`.
    pub fn end_if_due(&mut self, now: i64) -> Option<Settlement<T>> {
        if self.slice.as_ref().is_some_and(|slice| now >= slice.ends) { self.end() } else { None }
    }

    /// Ends the slice, as when the client stops. `None` if there is none, or nothing of it is left to give back.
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

/// Requests in `span_ns`, at a rate of `count` in `per_ns`.
fn scaled(count: u64, span_ns: i64, per_ns: i64) -> u64 {
    count.saturating_mul(span_ns.unsigned_abs()) / per_ns.unsigned_abs()
}

#[cfg(test)]
mod tests;
