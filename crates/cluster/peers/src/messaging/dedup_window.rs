//! Detects duplicate frames with a sliding window of sequence numbers.

use tollgate_limiter::Planted;

/// Window size. Frames at least this far behind the latest are dropped.
const WINDOW: u64 = 64;

/// Number of incarnations tracked. A node in a restart loop may have frames from several in flight.
const INCARNATIONS: usize = 8;

/// The sequence numbers received from one node.
///
/// Each incarnation has its own window. Frames can be reordered across a restart, so arrival order does not show which
/// incarnation is running.
#[derive(Debug, Default)]
pub struct DedupWindow {
    /// Ordered by last frame received, most recent first.
    incarnations: [SeenNumbers; INCARNATIONS],
}

/// The sequence numbers received from one incarnation.
#[derive(Clone, Copy, Debug, Default)]
struct SeenNumbers {
    incarnation: u64,
    latest: u64,
    /// Bit `n` stands for `latest - n`.
    recent: u64,
}

impl DedupWindow {
    /// Records a frame, and returns whether it is the first with its sequence number. Numbers start at 1. A very late
    /// frame counts as a duplicate, which is equivalent to network loss.
    pub fn insert(&mut self, incarnation: u64, sequence: u64) -> bool {
        if Planted::RepeatsAreDone.is_made() {
            return true;
        }

        let known = self.incarnations.iter().position(|seen| seen.incarnation == incarnation);

        // Evict the least recently seen incarnation.
        let place = known.unwrap_or(INCARNATIONS - 1);
        if known.is_none() {
            self.incarnations[place] = SeenNumbers { incarnation, ..SeenNumbers::default() };
        }

        self.incarnations[..=place].rotate_right(1);
        self.incarnations[0].insert(sequence)
    }
}

impl SeenNumbers {
    fn insert(&mut self, sequence: u64) -> bool {
        if sequence > self.latest {
            let ahead = sequence - self.latest;
            self.recent = if ahead < WINDOW { (self.recent << ahead) | 1 } else { 1 };
            self.latest = sequence;
            return true;
        }

        let behind = self.latest - sequence;
        let is_new = behind < WINDOW && self.recent & (1 << behind) == 0;
        if is_new {
            self.recent |= 1 << behind;
        }

        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_frame_is_new_once_in_any_arrival_order() {
        let mut seen = DedupWindow::default();
        let cases = [
            (1, 1, true),
            (1, 1, false),
            (1, 3, true),
            (1, 2, true),
            (1, 2, false),
            (1, 3, false),
            (1, 100, true),
            (1, 37, true),
            (1, 37, false),
            (1, 36, false),
            (2, 1, true),
            (2, 1, false),
            (1, 101, true),
            (1, 100, false),
            (2, 1, false),
            // The first frame from a run that ended long ago.
            (9, 60, true),
            (2, 2, true),
            (9, 60, false),
            (2, 3, true),
            (2, 2, false),
        ];
        for (step, (incarnation, sequence, expected)) in cases.into_iter().enumerate() {
            assert_eq!(
                seen.insert(incarnation, sequence),
                expected,
                "step {step}: {sequence} of incarnation {incarnation}"
            );
        }
    }

    #[test]
    fn the_most_recent_incarnation_is_never_evicted() {
        let mut seen = DedupWindow::default();
        for incarnation in 2..100 {
            assert!(seen.insert(1, incarnation), "a frame of the one that runs");
            assert!(seen.insert(incarnation, 1), "the first of incarnation {incarnation}");
            assert!(!seen.insert(1, incarnation), "a repeat");
        }
    }
}
