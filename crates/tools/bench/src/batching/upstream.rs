//! Models the latency, capacity and failures of an upstream.

use fastrand::Rng;
use tollgate_adaptive::normal::cumulative;

/// The largest size of a call.
pub(super) const MAX_SIZE: u32 = 512;

/// Growth of latency with the number of items.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Growth {
    /// Linear.
    Even,
    /// Almost constant up to this size, then linear.
    Saturating(f64),
    /// Linear plus a quadratic term. The two are equal at this size.
    Convex(f64),
    /// With this power of the number of items.
    Power(f64),
    /// In steps of so many items.
    Steps(f64),
}

/// Rate at which whole calls fail.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Failure {
    /// A constant failure rate.
    Rate(f64),
    /// A failure rate that grows with the batch size, and is about two thirds at this size.
    BySize(f64),
    /// Calls above this size are rejected.
    Above(f64),
}

/// The parameters of a simulated upstream.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Upstream {
    /// Latency of every call, and of each item, in seconds.
    pub(super) call_s: f64,
    pub(super) item_s: f64,
    pub(super) growth: Growth,
    /// Calls above this size are slower by this factor.
    pub(super) wall: Option<(f64, f64)>,
    /// Deviation of the logarithm of latency, and variation of the cost of an item.
    pub(super) noise: f64,
    pub(super) item_variation: f64,
    /// The part of calls that are stragglers, and the factor by which they are slower.
    pub(super) stragglers: (f64, f64),
    /// The part of calls that are held up, and for how long, in seconds.
    pub(super) stalls: (f64, f64),
    /// The items accepted per call: the median, and the standard deviation of the logarithm.
    pub(super) room: Option<(f64, f64)>,
    pub(super) failure: Failure,
    /// The latency limit and the backoff after a rejection, in seconds.
    pub(super) limit_s: f64,
    pub(super) pause_s: f64,
}

impl Upstream {
    /// Mean latency of a call, in seconds.
    pub(super) fn latency_s(&self, items: f64) -> f64 {
        let by_items = match self.growth {
            Growth::Even => self.item_s * items,
            Growth::Saturating(knee) => return self.call_s * (1.0 + (items / knee).powi(4)).powf(0.25),
            Growth::Convex(same) => self.item_s * items * (1.0 + items / same),
            Growth::Power(power) => self.item_s * items.powf(power),
            Growth::Steps(step) => self.item_s * (items / step).ceil() * step,
        };
        let factor = self.wall.filter(|(size, _)| items > *size).map_or(1.0, |(_, factor)| factor);
        factor * (self.call_s + by_items)
    }

    /// Deviation of the logarithm of a call's latency.
    pub(super) fn deviation(&self, items: f64) -> f64 {
        let of_items = self.item_s * items.sqrt() * self.item_variation / (self.call_s + self.item_s * items);
        (self.noise * self.noise + (of_items * of_items).ln_1p()).sqrt()
    }

    pub(super) fn failure_rate(&self, items: f64) -> f64 {
        match self.failure {
            Failure::Rate(rate) => rate,
            Failure::BySize(size) => 1.0 - 0.99 * (-(items / size).powf(1.5)).exp(),
            Failure::Above(size) => f64::from(u8::from(items > size)),
        }
    }

    /// Items done in time by a call of which all items are taken, and its latency: their means.
    fn means(&self, items: f64) -> (f64, f64) {
        let (mean_s, deviation) = (self.latency_s(items), self.deviation(items));
        let ln_median = mean_s.ln() - 0.5 * deviation * deviation;
        let in_time = |factor: f64| cumulative((self.limit_s.ln() - ln_median - factor.ln()) / deviation);
        let ((stragglers, factor), (stalls, stall_s)) = (self.stragglers, self.stalls);
        let in_time = (1.0 - stragglers) * in_time(1.0) + stragglers * in_time(factor);
        let latency_s = mean_s * (1.0 + (factor - 1.0) * stragglers) + stalls * stall_s;

        // A stall is longer than any item may take.
        (items * in_time * (1.0 - stalls) * (1.0 - self.failure_rate(items)), latency_s)
    }

    /// The steady-state goodput at this batch size, in items per second.
    pub(super) fn goodput(&self, size: f64) -> f64 {
        let Some((median, deviation)) = self.room else {
            let (in_time, latency_s) = self.means(size);
            return in_time / latency_s;
        };

        // The room of a call, in eleven steps.
        let (mut in_time, mut busy_s) = (0.0, 0.0);
        for z in [-1.8, -1.2, -0.8, -0.5, -0.25, 0.0, 0.25, 0.5, 0.8, 1.2, 1.8_f64] {
            let weight = (-0.5 * z * z).exp();
            let room = (median * (deviation * z).exp()).floor().max(1.0);
            let (items, latency_s) = self.means(size.min(room));
            in_time += weight * items;
            busy_s += weight * (latency_s + if size > room { self.pause_s } else { 0.0 });
        }
        in_time / busy_s
    }

    /// The best size, and its goodput.
    pub(super) fn best(&self) -> (u32, f64) {
        let mut sizes: Vec<u32> = (1..40).chain((0..212).map(|step| 1.03_f64.powi(step).round() as u32)).collect();
        sizes.retain(|size| *size <= MAX_SIZE);
        let goodputs = sizes.into_iter().map(|size| (size, self.goodput(f64::from(size))));
        goodputs.max_by(|(_, left), (_, right)| left.total_cmp(right)).expect("there are sizes")
    }

    /// Latency of one call, in seconds.
    pub(super) fn sample_s(&self, items: f64, random: &mut Rng) -> f64 {
        let deviation = self.deviation(items);
        let latency_s = self.latency_s(items) * (deviation * normal(random) - 0.5 * deviation * deviation).exp();
        let factor = if random.f64() < self.stragglers.0 { self.stragglers.1 } else { 1.0 };
        let stall_s = if random.f64() < self.stalls.0 { self.stalls.1 } else { 0.0 };
        factor * latency_s + stall_s
    }
}

/// A sample of the standard normal distribution (G. Box and M. Muller, 1958).
pub(super) fn normal(random: &mut Rng) -> f64 {
    let radius = (-2.0 * (1.0 - random.f64()).ln()).sqrt();
    radius * (std::f64::consts::TAU * random.f64()).cos()
}

/// A sample of the exponential distribution with this mean.
pub(super) fn exponential(mean: f64, random: &mut Rng) -> f64 {
    -mean * (1.0 - random.f64()).ln()
}

/// Evenly between two logarithms.
pub(super) fn log_uniform(from: f64, to: f64, random: &mut Rng) -> f64 {
    uniform(from.ln(), to.ln(), random).exp()
}

pub(super) fn uniform(from: f64, to: f64, random: &mut Rng) -> f64 {
    from + (to - from) * random.f64()
}
