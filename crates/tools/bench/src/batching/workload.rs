//! The workloads for comparing controllers. Each defines how an upstream changes during a run.

use std::f64::consts::TAU;

use fastrand::Rng;
use tollgate_adaptive::Mode;

use super::upstream::{Failure, Growth, MAX_SIZE, Upstream, exponential, log_uniform, normal, uniform};

/// The length of a run, in calls of the optimal size.
const CALLS: f64 = 1_500.0;

/// The kinds of workloads.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Kind {
    /// Nothing changes.
    Stationary,
    /// A third of the time everything takes 2 to 4 times as long, then half as long.
    Step,
    /// Capacity swings by a factor of four, three times.
    Diurnal,
    /// At times the upstream takes only a few items of a call, and refuses the rest.
    Bursty429,
    /// Calls above a size that changes are much slower.
    Cliff,
    /// Latency varies by half, and one call in fifty is a straggler.
    Noisy,
    /// Items cost very different amounts, as prompts do.
    HeavyTail,
    /// The cliff moves as soon as the controller has found it.
    Adversarial,
    /// The upstream takes so many items a second, and refuses the rest.
    RateLimit,
    /// Latency hardly grows up to a size that changes.
    Concurrency,
    /// Calls cost next to nothing.
    Flat,
    /// Large calls fail often; what is large changes.
    FailureBySize,
    /// One call in ten fails, whatever its size.
    Flaky,
    /// Latency grows faster than the size.
    Convex,
    /// Capacity and overhead walk at random.
    RandomWalk,
    /// Open-loop arrivals that exceed the capacity three times in a run.
    OpenDiurnal,
    /// Latency grows in steps, as on a processor that works on so many items at once.
    Stairs,
    /// Latency grows more slowly than the size.
    Concave,
    /// Slow calls come in a row.
    SlowSpells,
    /// Calls of another size than the last are slower, as where each size is compiled.
    WarmUp,
    /// Half of all calls reach a slower replica.
    TwoReplicas,
    /// The latency limit is barely above the fixed cost of a call.
    Tight,
    /// Capacity falls little by little to a third, and comes back at once.
    Decay,
    /// Every so often, calls stop for a while.
    Pauses,
    /// Calls above a size are rejected. That size falls after a third of the run, and later returns.
    Cap,
    /// As `Step`, but a call fails when it reaches the latency limit.
    Timeout,
}

impl Kind {
    /// The workloads used to tune the controllers.
    pub(crate) const KNOWN: [Self; 16] = [
        Self::Stationary,
        Self::Step,
        Self::Diurnal,
        Self::Bursty429,
        Self::Cliff,
        Self::Noisy,
        Self::HeavyTail,
        Self::Adversarial,
        Self::RateLimit,
        Self::Concurrency,
        Self::Flat,
        Self::FailureBySize,
        Self::Flaky,
        Self::Convex,
        Self::RandomWalk,
        Self::OpenDiurnal,
    ];

    /// The held-out workloads, which were not used for tuning.
    pub(crate) const OTHER: [Self; 8] = [
        Self::Stairs,
        Self::Concave,
        Self::SlowSpells,
        Self::WarmUp,
        Self::TwoReplicas,
        Self::Tight,
        Self::Decay,
        Self::Pauses,
    ];

    /// The workloads whose only failures are oversized calls. They must not change the mode.
    pub(crate) const OVERSIZED: [Self; 2] = [Self::Cap, Self::Timeout];
}

/// A call as the lane saw it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) latency_s: f64,
    pub(super) busy_s: f64,
    pub(super) in_time: u32,
    pub(super) late: u32,
    pub(super) returned: u32,
    pub(super) has_failed: bool,
    /// Items that the best size would have done in the same time.
    pub(super) best: f64,
}

/// State of those workloads that have one.
#[derive(Clone, Copy, Debug)]
enum Course {
    Constant,
    /// A value for each third of the run.
    Thirds([f64; 3]),
    Waves {
        amplitude: f64,
        phase: f64,
    },
    Storms {
        calm: f64,
        storm: f64,
        duty: f64,
        is_storm: bool,
        next_s: f64,
    },
    Adversary {
        walls: [f64; 2],
        good: u32,
        calls: u32,
    },
    Tokens {
        per_s: [f64; 3],
        most: f64,
        left: f64,
        filled_s: f64,
    },
    Walk {
        steps: [f64; 2],
        next_s: f64,
    },
    Memory(f64),
}

/// A workload in the course of a run.
#[derive(Clone, Debug)]
pub(super) struct Workload {
    kind: Kind,
    pub(super) upstream: Upstream,
    /// The upstream at the beginning.
    first: Upstream,
    course: Course,
    pub(super) random: Rng,
    pub(super) now_s: f64,
    /// Latency of the best size at the beginning, and the length of the run, in seconds.
    unit_s: f64,
    pub(super) length_s: f64,
    /// The best size and goodput of the upstream that they were computed for.
    best: (Upstream, (u32, f64)),
}

impl Workload {
    pub(super) fn new(kind: Kind, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed.wrapping_mul(7_919).wrapping_add(17));
        let call_s = log_uniform(0.02, 0.2, &mut random);
        let item_s = call_s / log_uniform(10.0, 120.0, &mut random);
        let limit_s = call_s + item_s * log_uniform(30.0, 400.0, &mut random);
        let upstream = Upstream {
            call_s,
            item_s,
            growth: Growth::Even,
            wall: None,
            noise: uniform(0.05, 0.15, &mut random),
            item_variation: 0.0,
            stragglers: (0.0, 1.0),
            stalls: (0.0, 0.0),
            room: None,
            failure: Failure::Rate(0.0),
            limit_s,
            pause_s: 0.5 * limit_s,
        };

        let (upstream, course) = begin(kind, upstream, &mut random);
        let best = upstream.best();
        let unit_s = upstream.latency_s(f64::from(best.0));
        let length_s = CALLS * unit_s;
        let (first, best) = (upstream, (upstream, best));
        let mut workload = Self { kind, upstream, first, course, random, now_s: 0.0, unit_s, length_s, best };
        workload.change(1);
        workload
    }

    /// The best size now, and its goodput.
    pub(super) fn best(&mut self) -> (u32, f64) {
        if self.best.0 != self.upstream {
            self.best = (self.upstream, self.upstream.best());
        }
        let (size, goodput) = self.best.1;
        match self.course {
            // An upper bound, since no size does more than the upstream takes.
            Course::Tokens { per_s, .. } => (size, goodput.min(per_s[self.third()])),
            _ => (size, goodput),
        }
    }

    /// The third of the run that it is in, from 0.
    pub(super) fn third(&self) -> usize {
        ((3.0 * self.now_s / self.length_s) as usize).min(2)
    }

    /// Makes one call. If calls fail at any size, the `mode` is justified and also caps the oracle's size.
    pub(super) fn call(&mut self, size: u32, mode: Mode) -> Call {
        self.change(size);
        let (best_size, mut goodput) = self.best();
        if mode != Mode::Normal && matches!(self.kind, Kind::Flaky | Kind::Bursty429) {
            goodput = self.upstream.goodput(f64::from(mode.cap(best_size)));
        }
        let room = self.room();
        let taken = f64::from(size).min(room);
        let refused = size - taken as u32;
        let latency_s = self.sample_s(taken.max(1.0), size);
        let has_timed_out = self.kind == Kind::Timeout && latency_s > self.upstream.limit_s;
        let latency_s = if has_timed_out { self.upstream.limit_s } else { latency_s };
        let has_failed = self.random.f64() < self.upstream.failure_rate(taken) || has_timed_out;
        let done = if has_failed { 0 } else { taken as u32 };
        let busy_s = latency_s + if refused > 0 { self.upstream.pause_s } else { 0.0 };
        self.now_s += busy_s;
        let is_in_time = latency_s <= self.upstream.limit_s;
        Call {
            latency_s,
            busy_s,
            in_time: if is_in_time { done } else { 0 },
            late: if is_in_time { 0 } else { done },
            returned: size - done,
            has_failed,
            best: goodput * busy_s,
        }
    }

    /// Items that the upstream takes of this call.
    fn room(&mut self) -> f64 {
        let (third, now_s) = (self.third(), self.now_s);
        if let Course::Tokens { per_s, most, left, filled_s } = &mut self.course {
            *left = (*left + per_s[third] * (now_s - *filled_s)).min(*most);
            *filled_s = now_s;
            return left.floor();
        }
        self.upstream.room.map_or(f64::INFINITY, |(median, deviation)| {
            (median * (deviation * normal(&mut self.random)).exp()).floor().max(1.0)
        })
    }

    fn sample_s(&mut self, taken: f64, size: u32) -> f64 {
        let latency_s = self.upstream.sample_s(taken, &mut self.random);
        match (self.kind, &mut self.course) {
            (_, Course::Tokens { left, .. }) => {
                *left -= taken.min(*left);
                latency_s
            }

            // Noise that lasts: an autoregressive process.
            (Kind::SlowSpells, Course::Memory(spell)) => {
                *spell = 0.95 * *spell + 0.1 * normal(&mut self.random);
                latency_s * spell.exp()
            }
            (Kind::WarmUp, Course::Memory(last)) => {
                let is_warm = (f64::from(size) / std::mem::replace(last, f64::from(size))).ln().abs() < 0.2;
                if is_warm { latency_s } else { 1.6 * latency_s }
            }
            _ => latency_s,
        }
    }

    /// The upstream as it is now.
    fn change(&mut self, size: u32) {
        let (third, now_s, first) = (self.third(), self.now_s, self.first);
        let upstream = &mut self.upstream;
        match (self.kind, &mut self.course) {
            (Kind::Cliff, Course::Thirds(walls)) => {
                upstream.wall = first.wall.map(|(_, factor)| (walls[third], factor))
            }
            (Kind::Step | Kind::Timeout, Course::Thirds(factors)) => {
                upstream.call_s = first.call_s * factors[third].min(first.limit_s / first.call_s / 3.0);
                upstream.item_s = first.item_s * factors[third];
            }
            (Kind::Concurrency, Course::Thirds(knees)) => upstream.growth = Growth::Saturating(knees[third]),
            (Kind::FailureBySize, Course::Thirds(sizes)) => upstream.failure = Failure::BySize(sizes[third]),
            (Kind::Cap, Course::Thirds(sizes)) => upstream.failure = Failure::Above(sizes[third]),
            (_, Course::Waves { amplitude, phase }) => {
                // In steps of a hundredth, for the best size to be computed rarely.
                let wave = *amplitude * (3.0 * TAU * now_s / self.length_s + *phase).sin();
                upstream.item_s = first.item_s * ((100.0 * wave).round() / 100.0).exp();
                upstream.call_s = first.call_s * ((30.0 * wave).round() / 100.0).exp();
            }
            (_, Course::Storms { calm, storm, duty, is_storm, next_s }) => {
                while now_s >= *next_s {
                    *is_storm = !*is_storm;
                    let lasts = if *is_storm { *duty / (1.0 - *duty) } else { 1.0 };
                    *next_s += exponential(60.0 * self.unit_s * lasts, &mut self.random);
                }
                upstream.room = Some((if *is_storm { *storm } else { *calm }, 0.25));
                upstream.failure = Failure::Rate(if *is_storm { 0.1 } else { 0.0 });
            }
            (_, Course::Walk { steps, next_s }) => {
                while now_s >= *next_s {
                    *next_s += 3.0 * self.unit_s;
                    steps.iter_mut().for_each(|step| *step = 0.995 * *step + 0.05 * normal(&mut self.random));
                }
                upstream.call_s = (first.call_s * steps[0].exp()).min(0.5 * first.limit_s);
                upstream.item_s = first.item_s * steps[1].exp();
            }
            (Kind::Decay, _) => {
                let done = (2.0 * now_s / self.length_s).fract();
                upstream.item_s = first.item_s * ((110.0 * done).round() / 100.0).exp();
            }
            (Kind::Adversarial, _) => self.evade(size),
            _ => {}
        }
    }

    /// Moves the wall once the controller has made 40 good calls, or 150 in all.
    fn evade(&mut self, size: u32) {
        let is_good = self.upstream.goodput(f64::from(size)) > 0.9 * self.best().1;
        let Course::Adversary { walls, good, calls } = &mut self.course else { return };
        *calls += 1;
        *good += u32::from(is_good);
        if *good >= 40 || *calls >= 150 {
            walls.swap(0, 1);
            (*good, *calls) = (0, 0);
        }
        self.upstream.wall = Some((walls[0], 3.0));
    }
}

/// The upstream of a workload as it begins, and how it goes on.
fn begin(kind: Kind, mut upstream: Upstream, random: &mut Rng) -> (Upstream, Course) {
    let course = match kind {
        Kind::Cap => {
            let size = log_uniform(30.0, 200.0, random);
            Course::Thirds([size, 0.4 * size, size])
        }
        Kind::Step | Kind::Timeout => Course::Thirds([1.0, uniform(2.0, 4.0, random), uniform(0.4, 1.0, random)]),
        Kind::Diurnal => Course::Waves { amplitude: uniform(0.5, 0.75, random), phase: uniform(0.0, TAU, random) },
        Kind::Bursty429 => {
            let (calm, storm) = (log_uniform(150.0, 600.0, random), log_uniform(8.0, 40.0, random));
            upstream.room = Some((calm, 0.25));
            let duty = uniform(0.15, 0.35, random);
            Course::Storms { calm, storm, duty, is_storm: true, next_s: 0.0 }
        }
        Kind::Cliff => {
            let walls = [(); 3].map(|()| log_uniform(30.0, 300.0, random));
            upstream = patient(upstream, 2_000.0);
            upstream.wall = Some((walls[0], uniform(2.0, 4.0, random)));
            Course::Thirds(walls)
        }
        Kind::Adversarial => {
            let walls = [log_uniform(150.0, 350.0, random), log_uniform(15.0, 40.0, random)];
            upstream = Upstream { wall: Some((walls[0], 3.0)), ..patient(upstream, 2_000.0) };
            Course::Adversary { walls, good: 0, calls: 0 }
        }
        Kind::RateLimit => {
            let (size, goodput) = upstream.best();
            let per_s = goodput * uniform(0.45, 0.8, random);
            let most = (f64::from(size) * uniform(0.8, 1.5, random)).max(60.0);
            Course::Tokens { per_s: [per_s, 0.5 * per_s, per_s], most, left: most, filled_s: 0.0 }
        }
        Kind::Concurrency => {
            let (call_s, knee) = (log_uniform(0.05, 0.5, random), log_uniform(30.0, 150.0, random));
            let growth = Growth::Saturating(knee);
            upstream = Upstream { call_s, growth, limit_s: 3.0 * call_s, pause_s: 1.5 * call_s, ..upstream };
            Course::Thirds([knee, knee * uniform(0.25, 0.5, random), knee * uniform(1.2, 2.0, random)])
        }
        Kind::FailureBySize => {
            let sizes = [(); 3].map(|()| log_uniform(30.0, 300.0, random));
            upstream.limit_s *= 3.0;
            upstream.pause_s = 0.1 * upstream.limit_s;
            upstream.failure = Failure::BySize(sizes[0]);
            Course::Thirds(sizes)
        }
        Kind::RandomWalk => Course::Walk { steps: [0.0; 2], next_s: 0.0 },
        Kind::SlowSpells => Course::Memory(0.0),
        Kind::WarmUp => Course::Memory(1.0),
        _ => {
            upstream = constant(kind, upstream, random);
            Course::Constant
        }
    };

    debug_assert!(upstream.best().0 <= MAX_SIZE, "{upstream:?}");
    (upstream, course)
}

/// With time for so many items, so that the latency limit decides nothing.
fn patient(mut upstream: Upstream, items: f64) -> Upstream {
    upstream.limit_s = upstream.call_s + upstream.item_s * items;
    upstream.pause_s = 0.1 * upstream.limit_s;
    upstream
}

/// The upstream of a workload whose upstream has no state.
fn constant(kind: Kind, mut upstream: Upstream, random: &mut Rng) -> Upstream {
    match kind {
        Kind::Noisy => {
            upstream.noise = uniform(0.4, 0.6, random);
            upstream.stragglers = (0.02, 5.0);
            upstream.limit_s *= 1.6;
        }
        Kind::HeavyTail => {
            upstream.noise = 0.15;
            upstream.item_variation = uniform(1.5, 3.0, random);
            upstream.limit_s *= 1.3;
        }
        Kind::Flat => {
            upstream.item_s = upstream.call_s / 10.0;
            upstream.call_s = 0.5 * upstream.item_s;
            upstream.limit_s = upstream.call_s + upstream.item_s * log_uniform(60.0, 300.0, random);
            upstream.pause_s = 0.5 * upstream.limit_s;
        }
        Kind::Flaky => upstream.failure = Failure::Rate(uniform(0.05, 0.2, random)),
        Kind::Convex => {
            upstream = patient(upstream, 3_000.0);
            upstream.growth = Growth::Convex(log_uniform(20.0, 200.0, random));
        }
        Kind::Stairs => upstream.growth = Growth::Steps(log_uniform(8.0, 64.0, random).round()),
        Kind::Concave => {
            let power = uniform(0.5, 0.8, random);
            upstream.growth = Growth::Power(power);
            upstream.item_s *= 10.0_f64.powf(1.0 - power);
        }
        Kind::TwoReplicas => {
            upstream.stragglers = (0.5, 1.8);
            upstream.limit_s *= 1.8;
        }
        Kind::Tight => {
            upstream.limit_s = upstream.call_s * uniform(1.2, 1.5, random);
            upstream.pause_s = 0.5 * upstream.limit_s;
        }
        Kind::Pauses => upstream.stalls = (0.03, 2.0 * upstream.limit_s),
        _ => {}
    }
    upstream
}
