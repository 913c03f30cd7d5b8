//! Decisions of a client on requests for one bucket, out of slices: units that it was granted ahead.
//!
//! Pure: time is an argument, in nanoseconds of a clock that goes on while the machine sleeps (`CLOCK_BOOTTIME`), and effects are left to the
//! caller. The units of a slice were counted before it was granted, as used at its end. So no limit is exceeded, whatever happens to the client.
#![warn(missing_docs)]

mod planted;

pub use planted::Planted;

/// Part of a slice's time that is not used, in thousandths: a client's clock may run slow by so much against that of the nodes.
const MAX_DRIFT_PERMILLE: i64 = 10;

/// The least number of requests in the time of a slice from which on one is asked for.
const LEAST_REQUESTS: u64 = 4;

/// Largest number of requests that is asked for.
const MOST_REQUESTS: u64 = 1_000_000;

/// Time of a slice that is assumed before the first one was granted, in nanoseconds.
const USUAL_TTL_NS: i64 = 200_000_000;

/// Slices of one bucket, one at a time. Each is granted with `T`, which says by what it is settled.
#[derive(Debug)]
pub struct Slices<T> {
    slice: Option<Slice<T>>,
    is_asking: bool,
    /// Requests since `counted_from`, and those of as long a time before.
    count: u64,
    count_before: u64,
    counted_from: i64,
    ttl_ns: Option<i64>,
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
        Self { slice: None, is_asking: false, count: 0, count_before: 0, counted_from: 0, ttl_ns: None }
    }
}

impl<T> Slices<T> {
    /// Decides a request at `now`. After [`Decision::Ask`] for a slice, [`Slices::answered`] is to be called, whatever the node answers.
    pub fn decide(&mut self, now: i64) -> Decision<'_, T> {
        self.count(now);
        if let Some(slice) = &mut self.slice
            && (now < slice.ends || Planted::SpendsEndedSlice.is_made())
            && slice.used < slice.grant.requests
        {
            slice.used += 1;
            return Decision::Allowed(&slice.grant.reservation, slice.used);
        }

        // One request at a time asks for a slice, sized by the pace of those before it.
        let expected = self.count.max(self.count_before);
        if self.is_asking || expected < LEAST_REQUESTS {
            return Decision::Ask(0);
        }
        self.is_asking = true;
        Decision::Ask((expected + expected / 4).min(MOST_REQUESTS))
    }

    /// Takes what a node has granted to the request that asked for a slice and was sent at `sent`. Returns the settlement of the slice before.
    pub fn answered(&mut self, sent: i64, grant: Option<Grant<T>>) -> Option<Settlement<T>> {
        self.is_asking = false;
        let grant = grant?;
        let before = self.end();
        let ttl_ns = i64::try_from(grant.ttl_ms).unwrap_or(i64::MAX).saturating_mul(1_000_000);
        self.ttl_ns = Some(ttl_ns);
        let ends = sent.saturating_add(ttl_ns - ttl_ns / 1_000 * MAX_DRIFT_PERMILLE);
        self.slice = Some(Slice { grant, used: 0, ends });
        before
    }

    /// Ends the slice if its time is over at `now`.
    pub fn end_if_due(&mut self, now: i64) -> Option<Settlement<T>> {
        if self.ends().is_some_and(|ends| now >= ends) { self.end() } else { None }
    }

    /// Ends the slice, as when the client stops. `None` if there is none, or nothing of it is left to give back.
    pub fn end(&mut self) -> Option<Settlement<T>> {
        let Slice { grant, used, .. } = self.slice.take()?;
        debug_assert!(used <= grant.requests, "{used} of {} requests were allowed", grant.requests);
        (used < grant.requests).then_some(Settlement { reservation: grant.reservation, used })
    }

    /// Time at which the slice ends; `None` if there is none.
    pub fn ends(&self) -> Option<i64> {
        self.slice.as_ref().map(|slice| slice.ends)
    }

    /// True if nothing is lost when these slices are forgotten at `now`: there is none, and requests are seldom.
    pub fn is_idle(&self, now: i64) -> bool {
        let ttl_ns = self.ttl_ns.unwrap_or(USUAL_TTL_NS);
        self.slice.is_none() && !self.is_asking && now.saturating_sub(self.counted_from) >= ttl_ns.saturating_mul(2)
    }

    fn count(&mut self, now: i64) {
        let ttl_ns = self.ttl_ns.unwrap_or(USUAL_TTL_NS);
        let passed = now.saturating_sub(self.counted_from);
        if passed >= ttl_ns {
            self.count_before = if passed < ttl_ns.saturating_mul(2) { self.count } else { 0 };
            (self.count, self.counted_from) = (0, now);
        }
        self.count += 1;
    }
}

#[cfg(test)]
mod tests;
