//! Tells frames that the network repeats from new ones.

use tollgate_limiter::Planted;

/// Largest distance behind the latest at which a frame is still taken.
const WINDOW: u64 = 64;

/// Number of incarnations that are told apart. A node that is started anew and again may have frames of so many under way at once.
const INCARNATIONS: usize = 8;

/// The sequence numbers seen of one node.
///
/// Each incarnation of the node has a window of its own: a frame of an earlier one may come after the first of a later one, and says
/// nothing of which of them still runs.
#[derive(Debug, Default)]
pub struct DedupWindow {
    /// The one of which a frame came last is the first.
    incarnations: [SeenNumbers; INCARNATIONS],
}

/// The sequence numbers seen of one incarnation.
#[derive(Clone, Copy, Debug, Default)]
struct SeenNumbers {
    incarnation: u64,
    latest: u64,
    /// Bit `n` stands for `latest - n`.
    recent: u64,
}

impl DedupWindow {
    /// True if this is the first frame with this number; numbers begin with 1. One that comes very late is taken for a repeat,
    /// which loses it, as a network may.
    pub fn is_new(&mut self, incarnation: u64, sequence: u64) -> bool {
        if Planted::RepeatsAreDone.is_made() {
            return true;
        }

        let known = self.incarnations.iter().position(|seen| seen.incarnation == incarnation);

        // The one that has been silent for longest makes room.
        let place = known.unwrap_or(INCARNATIONS - 1);
        if known.is_none() {
            self.incarnations[place] = SeenNumbers { incarnation, ..SeenNumbers::default() };
        }

        self.incarnations[..=place].rotate_right(1);
        self.incarnations[0].is_new(sequence)
    }
}

impl SeenNumbers {
    fn is_new(&mut self, sequence: u64) -> bool {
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
    fn each_frame_of_each_run_is_new_once_in_whatever_order_they_come() {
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
            // The first that is heard of a run that ended long ago.
            (9, 60, true),
            (2, 2, true),
            (9, 60, false),
            (2, 3, true),
            (2, 2, false),
        ];
        for (step, (incarnation, sequence, expected)) in cases.into_iter().enumerate() {
            assert_eq!(
                seen.is_new(incarnation, sequence),
                expected,
                "step {step}: {sequence} of incarnation {incarnation}"
            );
        }
    }

    #[test]
    fn the_run_that_was_heard_last_is_remembered_however_many_there_were() {
        let mut seen = DedupWindow::default();
        for incarnation in 2..100 {
            assert!(seen.is_new(1, incarnation), "a frame of the one that runs");
            assert!(seen.is_new(incarnation, 1), "the first of incarnation {incarnation}");
            assert!(!seen.is_new(1, incarnation), "a repeat");
        }
    }
}
