//! The order in which visitors send requests to a web site.

use std::fmt;
use std::sync::LazyLock;

/// How many visitors send how many requests. This approximates a public web site's access log of 10,000 requests.
const CLASSES: [(u32, u32); 11] =
    [(680, 1), (324, 2), (160, 4), (400, 6), (79, 9), (35, 16), (23, 25), (34, 36), (7, 56), (7, 94), (4, 378)];

/// The chance that a visitor's next request follows immediately. With it, 57% of requests repeat the last visitor.
const BURST_PROBABILITY: f64 = 0.667;

/// The longest pause of a visitor, in requests of others. Pauses are log-uniform, which gives a median of 45.
const MAX_PAUSE_REQUESTS: f64 = 2_000.0;

static GENERATED: LazyLock<Visitors> = LazyLock::new(Visitors::generate);

/// The visitor of each request in one pass over a log.
pub(crate) struct Visitors {
    /// Visitors are numbered from 0, without gaps.
    requests: Vec<u32>,
    count: u32,
}

impl Visitors {
    /// Returns `None` if there are no requests.
    pub(super) fn new(requests: Vec<u32>) -> Option<Self> {
        Some(Self { count: requests.iter().max()? + 1, requests })
    }

    /// The default visitors. They are the same in every run.
    pub(crate) fn generated() -> &'static Self {
        &GENERATED
    }

    /// The user of the request at `index`. Each pass renames the visitors, so that most of them stay new.
    pub(super) fn user(&self, index: u64) -> u64 {
        let length = self.requests.len() as u64;
        index / length * u64::from(self.count) + u64::from(self.requests[(index % length) as usize])
    }

    /// The same when `copies` of the log take turns, each with its own visitors.
    ///
    /// The copies start evenly spread over the log. Otherwise they would burst together, and a short sample would hold
    /// only the log's first requests.
    pub(super) fn interleaved_user(&self, index: u64, copies: u64) -> u64 {
        let (turn, copy) = (index / copies, index % copies);
        let start = copy * self.requests.len() as u64 / copies;
        self.user(start + turn) * copies + copy
    }

    fn generate() -> Self {
        let mut random = fastrand::Rng::with_seed(1);
        let length = f64::from(CLASSES.iter().map(|(visitors, requests)| visitors * requests).sum::<u32>());
        let counts = CLASSES.iter().flat_map(|&(visitors, requests)| (0..visitors).map(move |_| requests));

        let mut arrivals = Vec::new();
        for (visitor, requests) in (0..).zip(counts) {
            let mut position = random.f64() * length;
            for _ in 0..requests {
                arrivals.push((position % length, visitor));
                if random.f64() >= BURST_PROBABILITY {
                    position += MAX_PAUSE_REQUESTS.powf(random.f64());
                }
            }
        }
        arrivals.sort_by(|left, right| left.0.total_cmp(&right.0));
        Self::new(arrivals.into_iter().map(|(_, visitor)| visitor).collect()).expect("the classes have requests")
    }

    /// The number of requests of each visitor, in ascending order.
    fn sorted_counts(&self) -> Vec<usize> {
        let mut counts = vec![0; self.count as usize];
        self.requests.iter().for_each(|visitor| counts[*visitor as usize] += 1);
        counts.sort_unstable();
        counts
    }

    fn repeat_percent(&self) -> f64 {
        let repeats = self.requests.windows(2).filter(|pair| pair[0] == pair[1]).count();
        100.0 * repeats as f64 / self.requests.len() as f64
    }
}

impl fmt::Display for Visitors {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (counts, requests, repeats) = (self.sorted_counts(), self.requests.len(), self.repeat_percent());
        let (visitors, median, most) = (counts.len(), counts[counts.len() / 2], counts[counts.len() - 1]);
        write!(formatter, "{visitors} visitors in {requests} requests: {median} at the median, {most} at most, ")?;
        write!(formatter, "{repeats:.0}% from the same visitor as the request before")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_visitors_have_the_shape_of_the_real_log() {
        let (visitors, counts) = (Visitors::generated(), Visitors::generated().sorted_counts());
        assert_eq!((counts.len(), visitors.requests.len(), counts[counts.len() / 2]), (1_753, 10_000, 2));
        assert!((56.0..58.0).contains(&visitors.repeat_percent()), "{visitors}");

        // The tail decides how many requests a limit denies.
        for (limit, denied_in_log) in [(5, 5_115), (15, 3_214), (50, 1_606), (100, 1_091)] {
            let denied: usize = counts.iter().map(|count| count.saturating_sub(limit)).sum();
            assert!(denied.abs_diff(denied_in_log) < 100, "a limit of {limit} denies {denied}");
        }
    }

    #[test]
    fn each_pass_renames_the_visitors() {
        let visitors = Visitors::new(vec![0, 1, 0]).unwrap();
        assert_eq!((0..7).map(|index| visitors.user(index)).collect::<Vec<_>>(), [0, 1, 0, 2, 3, 2, 4]);
    }

    #[test]
    fn copies_take_turns_from_their_own_starts_and_share_no_visitor() {
        let visitors = Visitors::new(vec![0, 0, 1, 0]).unwrap();
        let users = |copies| (0..8).map(|index| visitors.interleaved_user(index, copies)).collect::<Vec<_>>();
        assert_eq!(users(1), [0, 0, 1, 0, 2, 2, 3, 2]);
        // The second copy has the odd users. It starts halfway, so its third request begins a new pass.
        assert_eq!(users(2), [0, 3, 0, 1, 2, 5, 0, 5]);
    }
}
