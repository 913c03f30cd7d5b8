//! Determines the wall clock time on which a majority of nodes agrees.

/// Maximum difference between clocks that agree, in nanoseconds.
const TOLERANCE_NS: u64 = 1_000_000_000;

/// How long an agreement must last before it is trusted, in nanoseconds.
const STABLE_NS: i64 = 3_000_000_000;

/// Tracks each node's wall clock as an offset (its lead) from this node's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct WallClocks {
    /// The majority's offset, and the monotonic time since which it has been stable.
    candidate: Option<(i64, i64)>,
}

impl WallClocks {
    /// Returns the agreed lead, given the known leads in a cluster of size `nodes`.
    pub(super) fn agree(&mut self, mut leads_ns: Vec<i64>, nodes: usize, mono_ns: i64) -> Option<i64> {
        // Any majority that agrees includes the median.
        leads_ns.sort_unstable();
        let before = self.candidate.take();
        let median_ns = *leads_ns.get(leads_ns.len() / 2)?;
        let is_near = |lead_ns: &i64| lead_ns.abs_diff(median_ns) <= TOLERANCE_NS;
        if leads_ns.into_iter().filter(is_near).count() * 2 <= nodes {
            return None;
        }

        let since_ns = before.filter(|(lead_ns, _)| is_near(lead_ns)).map_or(mono_ns, |(_, since_ns)| since_ns);
        self.candidate = Some((median_ns, since_ns));
        (mono_ns.saturating_sub(since_ns) >= STABLE_NS).then_some(median_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_has_to_agree_for_three_seconds() {
        const SECOND: i64 = 1_000_000_000;
        let mut clocks = WallClocks::default();

        // The time, the leads that four nodes have reported, and the agreement, all in seconds.
        let steps: [(i64, &[i64], Option<i64>); 9] = [
            (0, &[5, 5, 5, 5], None),
            (2, &[5, 5, 5, 5], None),
            (3, &[5, 900, 4, 5], Some(5)),
            (4, &[70, 70, 70], None),
            (7, &[70, 70, 70], Some(70)),
            (8, &[5, 5, 70, 70], None),
            (9, &[70, 70, 70], None),
            (20, &[70, 70], None),
            (30, &[], None),
        ];
        for (at, leads, expected) in steps {
            let agreed = clocks.agree(leads.iter().map(|lead| lead * SECOND).collect(), 4, at * SECOND);
            assert_eq!(agreed, expected.map(|lead| lead * SECOND), "at {at}");
        }
    }
}
