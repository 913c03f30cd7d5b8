//! Detects a client that cannot use the list of masters.
//!
//! redis-py never sends its service name. It looks for the name in the reply to `SENTINEL MASTERS`, and then connects to
//! the master. A client that keeps asking without connecting therefore has an unlisted name, or cannot reach the address.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Number of tallies. Addresses that share one can only hide a client's error.
const TALLIES: usize = 1_024;

/// The threads of a working client can ask several times before the first of them connects.
const MAX_FRUITLESS_REQUESTS: u32 = 3;

/// Counts the connections that are not to a sentinel, by their client's address.
pub(super) struct Visits {
    hasher: RandomState,
    tallies: Box<[Tally]>,
}

#[derive(Default)]
struct Tally {
    open: AtomicU64,
    closed: AtomicU64,
}

/// One connection. It counts until it is known to be a sentinel's.
pub(super) struct Visit<'a> {
    tally: &'a Tally,
    is_counted: bool,
    /// The value of [`Tally::closed`] at the last request.
    closed: u64,
    fruitless_requests: u32,
}

impl Visits {
    pub(super) fn new() -> Self {
        Self { hasher: RandomState::new(), tallies: (0..TALLIES).map(|_| Tally::default()).collect() }
    }

    pub(super) fn begin(&self, address: IpAddr) -> Visit<'_> {
        let tally = &self.tallies[self.hasher.hash_one(address) as usize % TALLIES];
        tally.open.fetch_add(1, Relaxed);
        Visit { tally, is_counted: true, closed: 0, fruitless_requests: 0 }
    }
}

impl Visit<'_> {
    /// Marks the connection as one to a sentinel.
    pub(super) fn exclude(&mut self) {
        if std::mem::take(&mut self.is_counted) {
            self.tally.open.fetch_sub(1, Relaxed);
        }
    }

    /// Records a request for the masters. Returns whether no connection has followed the last few.
    pub(super) fn is_fruitless(&mut self) -> bool {
        let (open, closed) = (self.tally.open.load(Relaxed), self.tally.closed.load(Relaxed));
        let has_connected = std::mem::replace(&mut self.closed, closed) != closed || open > 0;
        self.fruitless_requests = if has_connected { 1 } else { self.fruitless_requests.saturating_add(1) };
        self.fruitless_requests > MAX_FRUITLESS_REQUESTS
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        self.tally.closed.fetch_add(self.is_counted.into(), Relaxed);
        self.exclude();
    }
}
