//! Tracks the units that all leaders admitted from a bucket, in true time. The modeled protocol cannot read this state.

use crate::Ticks;

/// The part of a bucket's history that the invariant needs.
///
/// Every window `[a, b]` admits at most `burst + (b − a)/T` units if and only if an ideal limiter that sees all
/// admissions would allow them. That is, its arrival time is never more than `burst · T` ahead. One number therefore
/// summarizes all admissions that cannot be refunded. A refund removes units at the time of their admission.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Admitted {
    /// That limiter's arrival before `recent`.
    arrival: Ticks,
    /// Ticks of the axis that were taken, with the time, the earliest first.
    recent: Vec<(Ticks, Ticks)>,
}

impl Admitted {
    /// True if some window that ends now has admitted too much.
    pub(crate) fn exceeds(&self, tolerance: Ticks) -> bool {
        self.recent.iter().fold(self.arrival, after) > tolerance
    }

    /// So many ticks of the axis are taken now.
    pub(crate) fn take(&mut self, taken: Ticks) {
        match self.recent.last_mut() {
            Some((0, present)) => *present += taken,
            _ => self.recent.push((0, taken)),
        }
    }

    /// So many of those that were taken then come back.
    pub(crate) fn give_back(&mut self, then: Ticks, back: Ticks) {
        let entry = self.recent.iter_mut().find(|(at, _)| *at == then);
        entry.expect("refundable admissions are retained").1 -= back;
    }

    pub(crate) fn pass(&mut self) {
        self.arrival -= 1;
        self.recent.iter_mut().for_each(|(at, _)| *at -= 1);
    }

    /// Makes one number of what was taken before `oldest`, the first that may still be given back.
    pub(crate) fn forget(&mut self, oldest: Option<Ticks>) {
        self.recent.retain(|(_, taken)| *taken > 0);
        let settled = self.recent.partition_point(|(at, _)| oldest.is_none_or(|oldest| *at < oldest));
        self.arrival = self.recent.drain(..settled).fold(self.arrival, |arrival, taken| after(arrival, &taken));
        self.arrival = self.arrival.max(self.recent.first().map_or(0, |(at, _)| *at));
    }
}

fn after(arrival: Ticks, (at, taken): &(Ticks, Ticks)) -> Ticks {
    arrival.max(*at) + taken
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICKS: usize = 6;
    const INTERVAL: Ticks = 2;
    const TOLERANCE: Ticks = 4;

    fn is_exceeded_in_some_window(units: &[Ticks]) -> bool {
        (0..units.len()).any(|from| {
            let until = &mut (from..units.len());
            until
                .any(|until| units[from..=until].iter().sum::<Ticks>() * INTERVAL > TOLERANCE + (until - from) as Ticks)
        })
    }

    fn is_exceeded(units: &[Ticks], is_open: impl Fn(usize) -> bool) -> bool {
        let mut admitted = Admitted::default();
        units.iter().enumerate().any(|(tick, units)| {
            admitted.pass();
            if *units > 0 {
                admitted.take(units * INTERVAL);
            }
            let oldest = (0..=tick).find(|at| is_open(*at)).map(|at| at as Ticks - tick as Ticks);
            admitted.forget(oldest);
            admitted.exceeds(TOLERANCE)
        })
    }

    #[test]
    fn one_number_says_the_same_as_every_window() {
        for history in 0..4_usize.pow(TICKS as u32) {
            let units: Vec<_> = (0..TICKS as u32).map(|tick| (history / 4_usize.pow(tick) % 4) as Ticks).collect();
            let expected = is_exceeded_in_some_window(&units);
            assert_eq!(is_exceeded(&units, |_| false), expected, "{units:?}, all at once");
            assert_eq!(is_exceeded(&units, |tick| tick >= 2), expected, "{units:?}, some of it open");
        }
    }
}
