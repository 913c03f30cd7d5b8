//! Runs a controller on a workload, and compares it with an oracle that knows the upstream but not its noise.

use std::f64::consts::TAU;

use fastrand::Rng;
use tollgate_adaptive::{Controller, LaneLimits, Mode};

use super::guarded::{Guarded, Guards};
use super::upstream::{MAX_SIZE, exponential};
use super::workload::{Kind, Workload};

/// The maximum number of calls in a run. It bounds controllers that stay at tiny sizes.
const MOST_CALLS: u32 = 60_000;

/// Size of the first call.
const INITIAL_SIZE: u32 = 10;

/// The result of one run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Run {
    /// The part of the oracle's goodput that was missed.
    pub(crate) regret: f64,
    /// Items done in time, for each second of the run.
    pub(crate) goodput: f64,
    /// The part of items that were late.
    pub(crate) late: f64,
    /// The p99 item latency, as a fraction of the latency limit.
    pub(crate) p99: f64,
    /// The part of the time outside normal mode.
    pub(crate) degraded: f64,
}

/// Makes a controller for a lane.
pub(crate) type Make = fn(LaneLimits) -> Box<dyn Controller>;

fn guarded(make: Make, guards: Guards, workload: &Workload) -> Guarded {
    Guarded::new(
        make,
        guards,
        LaneLimits { latency_s: workload.upstream.limit_s, initial_size: INITIAL_SIZE, max_size: MAX_SIZE },
    )
}

/// Runs a controller on a workload; the same seed gives the same upstream.
pub(super) fn run(kind: Kind, make: Make, guards: Guards, seed: u64) -> Run {
    let mut workload = Workload::new(kind, seed);
    if kind == Kind::OpenDiurnal {
        return run_open(&workload, make, guards, seed);
    }

    let mut controller = guarded(make, guards, &workload);
    let (mut in_time, mut late, mut best) = (0.0, 0.0, 0.0);
    let mut latencies = Vec::new();
    for _call in 0..MOST_CALLS {
        if workload.now_s >= workload.length_s {
            break;
        }
        let size = controller.size();
        let call = workload.call(size, controller.mode());
        controller.observe(size, &call, workload.now_s);
        in_time += f64::from(call.in_time);
        late += f64::from(call.late);
        best += call.best;
        latencies.push((call.latency_s / workload.upstream.limit_s, f64::from(size - call.returned).max(1.0)));
    }

    Run {
        regret: 1.0 - in_time / best,
        goodput: in_time / workload.now_s,
        late: late / (late + in_time).max(1.0),
        p99: percentile(latencies),
        degraded: controller.degraded_s / workload.now_s,
    }
}

/// The sizes of a run's calls, each with when it began, as a part of the run.
pub(crate) fn sizes(kind: Kind, make: Make, seed: u64) -> Vec<(f64, f64)> {
    let mut workload = Workload::new(kind, seed);
    let mut controller = guarded(make, Guards::All, &workload);
    let mut sizes = Vec::new();
    while workload.now_s < workload.length_s {
        let size = controller.size();
        sizes.push((workload.now_s / workload.length_s, f64::from(size)));
        let call = workload.call(size, controller.mode());
        controller.observe(size, &call, workload.now_s);
    }
    sizes
}

/// Counts the calls until a controller converges: from the start, after a slowdown and after a speedup. It has
/// converged when five consecutive calls average 90% of the maximum goodput.
pub(crate) fn calls_to_settle(make: Make, seed: u64) -> [u32; 3] {
    let mut workload = Workload::new(Kind::Step, seed);
    let mut controller = guarded(make, Guards::All, &workload);
    let mut goodputs: [Vec<f64>; 3] = Default::default();
    while workload.now_s < workload.length_s {
        let (size, third) = (controller.size(), workload.third());
        let call = workload.call(size, controller.mode());
        controller.observe(size, &call, workload.now_s);
        goodputs[third].push(workload.upstream.goodput(f64::from(size)) / workload.best().1);
    }
    goodputs.map(|goodputs| {
        let is_good = |calls: &[f64]| calls.iter().sum::<f64>() >= 0.9 * calls.len() as f64;
        goodputs.windows(5).position(is_good).unwrap_or(goodputs.len()) as u32
    })
}

/// The weighted 99th percentile.
fn percentile(mut values: Vec<(f64, f64)>) -> f64 {
    values.sort_by(|(left, _), (right, _)| left.total_cmp(right));
    let all: f64 = values.iter().map(|(_, weight)| weight).sum();
    let mut below = 0.0;
    let at = values.iter().find(|(_, weight)| {
        below += weight;
        below >= 0.99 * all
    });
    at.map_or(0.0, |(value, _)| *value)
}

/// Runs an open-loop workload. Items arrive in a bounded queue, and each call takes a batch from it.
fn run_open(workload: &Workload, make: Make, guards: Guards, seed: u64) -> Run {
    let mut controller = guarded(make, guards, workload);
    let (in_time, late, p99) = serve_queue(workload.clone(), Some(&mut controller), seed);
    let (best, _, _) = serve_queue(workload.clone(), None, seed);
    Run {
        regret: 1.0 - in_time / best,
        goodput: in_time / workload.length_s,
        late,
        p99,
        degraded: controller.degraded_s / workload.length_s,
    }
}

/// Returns the number of on-time items, the fraction that was late or rejected, and the p99 time in the system. Without
/// a controller, each call uses the optimal size.
fn serve_queue(mut workload: Workload, mut controller: Option<&mut Guarded>, seed: u64) -> (f64, f64, f64) {
    let mut arrivals = Rng::with_seed(seed + 555);
    let (best_size, goodput) = workload.best();
    let (patience_s, most_per_s) = (3.0 * workload.upstream.limit_s, 1.3 * goodput);
    let room = (goodput * patience_s / 3.0) as usize + 10;
    let rate_at = |now_s: f64, length_s: f64| 0.8 + 0.5 * (3.0 * TAU * now_s / length_s - 1.5).sin();
    let mut queue = std::collections::VecDeque::new();
    let mut next_s = exponential(1.0 / most_per_s, &mut arrivals);
    let (mut in_time, mut late, mut stays) = (0.0, 0.0, Vec::new());
    for _call in 0..MOST_CALLS {
        if workload.now_s >= workload.length_s {
            break;
        }

        // Those that have come meanwhile, as a Poisson process whose rate changes.
        while next_s <= workload.now_s {
            if arrivals.f64() < rate_at(next_s, workload.length_s) / 1.3 {
                if queue.len() < room { queue.push_back(next_s) } else { late += 1.0 }
            }
            next_s += exponential(1.0 / most_per_s, &mut arrivals);
        }

        while queue.front().is_some_and(|came_s| workload.now_s - came_s > patience_s) {
            queue.pop_front();
            late += 1.0;
            stays.push((1.5, 1.0));
        }
        if queue.is_empty() {
            workload.now_s = next_s;
            continue;
        }

        let wanted = controller.as_ref().map_or(best_size, |controller| controller.size());
        let size = wanted.min(queue.len() as u32);
        let call = workload.call(size, Mode::Normal);
        if let Some(controller) = &mut controller {
            controller.observe(size, &call, workload.now_s);
        }
        for came_s in queue.drain(..size as usize) {
            let stay = (workload.now_s - came_s) / patience_s;
            stays.push((stay, 1.0));
            if stay <= 1.0 { in_time += 1.0 } else { late += 1.0 }
        }
    }

    (in_time, late / (late + in_time), percentile(stays))
}
