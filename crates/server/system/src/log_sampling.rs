//! Rate-limits log lines per call site, so that clients cannot fill the disk by triggering errors.

use std::time::Duration;

use tracing::callsite::Identifier;

/// Number of lines that a call site may log in a burst.
const BURST: u32 = 20;

/// Interval at which a call site earns another line.
const INTERVAL: Duration = Duration::from_secs(1);

/// The budget of each call site that has logged. The number of call sites bounds its size.
#[derive(Default)]
pub(crate) struct LogSampling(Vec<Place>);

struct Place {
    callsite: Identifier,
    /// When the call site's budget is full again (GCRA's theoretical arrival time).
    used_until: Duration,
    left_out: u64,
}

impl LogSampling {
    /// Charges one line at the monotonic time `now`. Returns `None` to suppress it, or else the number of lines
    /// suppressed since the call site last logged.
    pub(crate) fn take(&mut self, callsite: &Identifier, now: Duration) -> Option<u64> {
        let known = self.0.iter().position(|place| place.callsite == *callsite);
        let index = known.unwrap_or_else(|| {
            self.0.push(Place { callsite: callsite.clone(), used_until: Duration::ZERO, left_out: 0 });
            self.0.len() - 1
        });

        let place = &mut self.0[index];
        let used_until = place.used_until.max(now) + INTERVAL;
        if used_until > now + INTERVAL * BURST {
            place.left_out += 1;
            return None;
        }
        place.used_until = used_until;
        Some(std::mem::take(&mut place.left_out))
    }
}

#[cfg(test)]
mod tests {
    use tracing::callsite::Callsite;
    use tracing::{Metadata, metadata};

    use super::*;

    struct Here(&'static Metadata<'static>);

    impl Callsite for Here {
        fn set_interest(&self, _interest: tracing::subscriber::Interest) {}

        fn metadata(&self) -> &Metadata<'_> {
            self.0
        }
    }

    static ONE: Here = Here(&metadata! {
        name: "one", target: "test", level: tracing::Level::INFO, fields: &[], callsite: &ONE, kind: metadata::Kind::EVENT
    });
    static OTHER: Here = Here(&metadata! {
        name: "other", target: "test", level: tracing::Level::INFO, fields: &[], callsite: &OTHER, kind: metadata::Kind::EVENT
    });

    #[test]
    fn a_place_that_floods_the_log_is_cut_short_and_says_by_how_much() {
        let mut sampling = LogSampling::default();
        let (one, other) = (ONE.0.callsite(), OTHER.0.callsite());
        let at = Duration::from_millis;
        let written = (0..1_000).filter_map(|_| sampling.take(&one, at(5))).count();
        assert_eq!(written, BURST as usize);
        assert_eq!(sampling.take(&other, at(5)), Some(0), "another place has a budget of its own");
        assert_eq!(sampling.take(&one, at(1_004)), None);
        assert_eq!(sampling.take(&one, at(1_005)), Some(981));
        assert_eq!(sampling.take(&one, at(1_005)), None);
        assert_eq!(sampling.take(&one, at(9_000)), Some(1));
    }
}
