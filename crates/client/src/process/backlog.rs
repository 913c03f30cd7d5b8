//! The items that wait for a call.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Successive multiples of the golden ratio spread evenly over any range.
const GOLDEN_RATIO: f64 = 0.618_033_988_75;

/// Items with the same history, which can share a call.
#[derive(Clone, Debug, Default)]
pub(super) struct Chunk {
    /// Indexes of the items.
    pub(super) items: VecDeque<usize>,
    /// ID of the failed call whose bisection produced this chunk.
    pub(super) origin: Option<u64>,
    /// Number of times that each item failed individually.
    pub(super) failures: u32,
}

impl Chunk {
    /// True if the items have not been part of a failure.
    pub(super) fn is_fresh(&self) -> bool {
        self.origin.is_none() && self.failures == 0
    }
}

/// Holds each unfinished item that is not in flight exactly once, in chunks that are never empty.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    ready: VecDeque<Chunk>,
    /// Retries by due time and first item.
    delayed: BTreeMap<(Duration, usize), Chunk>,
    /// Position of the last sample, 0 to 1.
    position: f64,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.delayed.is_empty()
    }

    /// Returns the size of the next chunk, if one is ready.
    pub(super) fn next_size(&self) -> Option<usize> {
        self.ready.front().map(|chunk| chunk.items.len())
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.delayed.first_key_value().map(|((due, _), _)| *due)
    }

    /// Makes `chunk` the next one. Fresh items rejoin other fresh items, so that calls keep their full size.
    pub(super) fn push(&mut self, chunk: Chunk) {
        match self.ready.front_mut() {
            _ if chunk.items.is_empty() => {}
            Some(next) if next.is_fresh() && chunk.is_fresh() => {
                chunk.items.into_iter().rev().for_each(|item| next.items.push_front(item));
            }
            _ => self.ready.push_front(chunk),
        }
    }

    pub(super) fn delay(&mut self, chunk: Chunk, due: Duration) {
        if let Some(first) = chunk.items.front().copied() {
            self.delayed.insert((due, first), chunk);
        }
    }

    /// Makes the retries that are due ready.
    pub(super) fn release(&mut self, now: Duration) {
        while self.next_due().is_some_and(|due| due <= now)
            && let Some((_, chunk)) = self.delayed.pop_first()
        {
            self.push(chunk);
        }
    }

    /// Removes up to `most` items of the next chunk.
    pub(super) fn take(&mut self, most: usize) -> Option<Chunk> {
        let next = self.ready.front_mut()?;
        if next.items.len() <= most {
            return self.ready.pop_front();
        }
        Some(Chunk { items: next.items.drain(..most).collect(), ..*next })
    }

    /// Removes one item that has not failed individually, far from earlier samples, because bad items cluster.
    pub(super) fn sample(&mut self) -> Option<Chunk> {
        let candidates = |chunk: &Chunk| if chunk.failures == 0 { chunk.items.len() } else { 0 };
        self.position = (self.position + GOLDEN_RATIO).fract();
        let mut offset = (self.position * self.ready.iter().map(candidates).sum::<usize>() as f64) as usize;
        for chunk in &mut self.ready {
            if offset < candidates(chunk) {
                let sample = Chunk { items: chunk.items.remove(offset).into_iter().collect(), ..*chunk };
                self.ready.retain(|chunk| !chunk.items.is_empty());
                return Some(sample);
            }
            offset -= candidates(chunk);
        }
        None
    }
}
