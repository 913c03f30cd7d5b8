//! Ring buffers of time slots, which hold the counts of a rolling window.

use std::array::from_fn;

use tollgate_alerts::sample::{Batches, LATENCY_CLASSES, Requests};

/// A rolling window.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Window {
    /// One minute, at one-second resolution.
    Minute,
    /// 15 minutes, at ten-second resolution.
    Quarter,
    /// One day, at five-minute resolution.
    Day,
}

impl Window {
    pub const ALL: [Self; 3] = [Self::Minute, Self::Quarter, Self::Day];

    /// Returns the number of slots.
    const fn slots(self) -> usize {
        match self {
            Self::Minute => 60,
            Self::Quarter => 90,
            Self::Day => 288,
        }
    }

    /// Length of each slot, in seconds.
    const fn slot_seconds(self) -> u64 {
        match self {
            Self::Minute => 1,
            Self::Quarter => 10,
            Self::Day => 300,
        }
    }

    /// Returns the seconds covered at `now_s` seconds after startup, including the partial last slot.
    pub(super) fn seconds_known(self, now_s: u64) -> u64 {
        let begun = now_s % self.slot_seconds() + 1;
        now_s.min((self.slots() as u64 - 1) * self.slot_seconds() + begun)
    }
}

/// Counts that a ring can hold.
pub(super) trait Count: Sized {
    /// The representation stored in a slot.
    type Slot: Clone + Default;

    /// Adds these counts to a slot, saturating on overflow.
    fn add_to(&self, slot: &mut Self::Slot);

    /// Adds a slot's counts to `self`.
    fn add(&mut self, slot: &Self::Slot);
}

/// Counts within one window.
pub(super) struct Ring<C: Count> {
    window: Window,
    slots: Box<[C::Slot]>,
    /// Index of the last slot written: seconds since startup divided by the slot length.
    last: u64,
}

impl<C: Count + Default> Ring<C> {
    /// Creates an empty ring.
    pub(super) fn new(window: Window) -> Self {
        Self { window, slots: vec![C::Slot::default(); window.slots()].into(), last: 0 }
    }

    /// Adds counts at `now_s` seconds after startup. `now_s` must not decrease.
    pub(super) fn add(&mut self, now_s: u64, count: &C) {
        let now = now_s / self.window.slot_seconds();
        let stale = (now - self.last).min(self.slots.len() as u64);
        for slot in now - stale..now {
            *self.slot(slot + 1) = C::Slot::default();
        }
        self.last = now;
        count.add_to(self.slot(now));
    }

    fn slot(&mut self, number: u64) -> &mut C::Slot {
        let slots = self.slots.len() as u64;
        &mut self.slots[(number % slots) as usize]
    }

    /// Sums the window that ends at `now_s`, which must not precede the last addition.
    pub(super) fn sum(&self, now_s: u64) -> C {
        let slots = self.slots.len() as u64;
        let first = (now_s / self.window.slot_seconds() + 1).saturating_sub(slots);
        let mut sum = C::default();
        (first..=self.last).for_each(|slot| sum.add(&self.slots[(slot % slots) as usize]));
        sum
    }
}

/// Requests within each window.
pub(super) struct Rings([Ring<Requests>; Window::ALL.len()]);

impl Rings {
    pub(super) fn new() -> Self {
        Self(Window::ALL.map(Ring::new))
    }

    pub(super) fn add(&mut self, now_s: u64, requests: &Requests) {
        self.0.iter_mut().for_each(|ring| ring.add(now_s, requests));
    }

    pub(super) fn sum(&self, window: Window, now_s: u64) -> Requests {
        self.0[window as usize].sum(now_s)
    }
}

/// 32-bit request counts, which halve memory use. A five-minute slot saturates at 14 million requests per second.
#[derive(Clone, Default)]
pub(super) struct RequestSlot {
    allowed: u32,
    denied: u32,
    failed: u32,
    degraded: u32,
    latencies: [u32; LATENCY_CLASSES],
}

impl Count for Requests {
    type Slot = RequestSlot;

    fn add_to(&self, slot: &mut RequestSlot) {
        grow(&mut slot.allowed, self.allowed);
        grow(&mut slot.denied, self.denied);
        grow(&mut slot.failed, self.failed);
        grow(&mut slot.degraded, self.degraded);
        slot.latencies.iter_mut().zip(self.latencies).for_each(|(count, more)| grow(count, more));
    }

    fn add(&mut self, slot: &RequestSlot) {
        Self::add(
            self,
            &Self {
                allowed: slot.allowed.into(),
                denied: slot.denied.into(),
                failed: slot.failed.into(),
                degraded: slot.degraded.into(),
                latencies: from_fn(|class| slot.latencies[class].into()),
            },
        );
    }
}

fn grow(count: &mut u32, more: u64) {
    *count = count.saturating_add(u32::try_from(more).unwrap_or(u32::MAX));
}

impl Count for Batches {
    type Slot = Self;

    fn add_to(&self, slot: &mut Self) {
        Self::add(slot, self);
    }

    fn add(&mut self, slot: &Self) {
        Self::add(self, slot);
    }
}
