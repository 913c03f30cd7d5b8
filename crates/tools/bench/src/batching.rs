//! `cargo xtask bench batching`: compares batch size controllers with an oracle on simulated upstreams.
#![expect(clippy::disallowed_types, reason = "the time that a controller takes is real time")]

mod drive;
mod guarded;
mod lane;
mod upstream;
mod workload;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::Result;
use clap::Args;
use tollgate_adaptive::{Aimd, Controller, Fixed, Gradient2, LaneLimits, Outcome, Sage, Sizing, UnimodalBandit, Vegas};
use tollgate_table::{Column, Style, render};

use crate::plot;
use guarded::Guards;
use lane::{Make, Run, calls_to_settle, run, sizes};
use workload::Kind;

/// Options of `cargo xtask bench batching`.
#[derive(Args)]
pub(crate) struct BatchingArgs {
    /// Runs of each controller on each workload.
    #[arg(long, default_value_t = 24)]
    seeds: u64,
    /// Seed of the first run.
    #[arg(long, default_value_t = 1)]
    first_seed: u64,
    /// The mechanisms that run beside the controllers in the tables of workloads.
    #[arg(long, value_enum, default_value_t = Guards::All)]
    guards: Guards,
    /// Write an SVG plot of batch sizes during a slowdown and a recovery to this file.
    #[arg(long)]
    svg: Option<PathBuf>,
    /// Run one controller for an external workload. Reads JSON lines from standard input: first `latency_s`,
    /// `initial_size` and `max_size`, then one outcome per line. Prints the next batch size after each line.
    #[arg(long, value_name = "SIZING", value_parser = drive::parse_sizing)]
    drive: Option<Sizing>,
}

const CONTROLLERS: [(&str, Make); 9] = [
    ("fixed 10", |_| Box::new(Fixed::new(10))),
    ("fixed 100", |_| Box::new(Fixed::new(100))),
    ("AIMD", |limits| Box::new(Aimd::new(limits))),
    ("AIMD +4 ×¾", |limits| Box::new(Aimd::with_steps(limits, 4.0, 0.75))),
    ("Gradient2", |limits| Box::new(Gradient2::new(limits))),
    ("Gradient2 ½", |limits| Box::new(Gradient2::counting_misses(limits))),
    ("Vegas", |limits| Box::new(Vegas::new(limits))),
    ("bandit", |limits| Box::new(UnimodalBandit::new(limits))),
    ("SAGE", |limits| Box::new(Sage::new(limits))),
];

/// The controllers that the plot shows.
const PLOTTED: [&str; 3] = ["AIMD", "Gradient2 ½", "SAGE"];

/// A figure of a run.
type Figure = fn(&Run) -> f64;

/// The figures that are shown, with their names.
const FIGURES: [(&str, Figure); 5] = [
    ("Goodput missed, %", |run| 100.0 * run.regret),
    ("Goodput, items/s", |run| run.goodput),
    ("Late items, %", |run| 100.0 * run.late),
    ("99th percentile of latency, % of the limit", |run| 100.0 * run.p99),
    ("Time outside normal mode, %", |run| 100.0 * run.degraded),
];

/// Compares all controllers on the same seeds.
pub(crate) fn batching(args: &BatchingArgs) -> Result<()> {
    if let Some(sizing) = args.drive {
        return drive::drive(sizing, std::io::stdin().lock(), std::io::stdout().lock());
    }

    let seeds = args.first_seed..args.first_seed + args.seeds;
    let groups = [
        ("Tuning workloads", &Kind::KNOWN[..]),
        ("Held-out workloads", &Kind::OTHER),
        ("Size limits", &Kind::OVERSIZED),
    ];
    for (title, kinds) in groups {
        let runs: Vec<[Run; CONTROLLERS.len()]> = kinds
            .iter()
            .map(|kind| {
                CONTROLLERS.map(|(_, make)| mean(seeds.clone().map(|seed| run(*kind, make, args.guards, seed))))
            })
            .collect();
        for (figure, of) in FIGURES {
            println!("{title}: {figure}\n\n{}", table(kinds, &runs, of));
        }
    }

    println!("Calls until 90 % of the oracle, median / 90th percentile\n\n{}", settling(seeds.clone()));
    println!("SAGE: {:.1} µs per call, {} bytes per lane", micros_a_call(), size_of::<Sage>());
    if let Some(file) = &args.svg {
        let of = |(name, make): (&str, Make)| (name.to_owned(), sizes(Kind::Step, make, args.first_seed));
        let lines: Vec<_> = CONTROLLERS.into_iter().filter(|(name, _)| PLOTTED.contains(name)).map(of).collect();
        std::fs::write(file, plot::lines("Batch size while the upstream slows down and speeds up", &lines))?;
    }
    Ok(())
}

/// One row a workload, one column a controller, and the means of all.
fn table(kinds: &[Kind], runs: &[[Run; CONTROLLERS.len()]], of: Figure) -> String {
    let columns: [Column<'_>; CONTROLLERS.len() + 1] = std::array::from_fn(|index| match index {
        0 => Column::Name(""),
        _ => Column::Number(CONTROLLERS[index - 1].0),
    });
    let row = |name: String, runs: &[Run; CONTROLLERS.len()]| -> [String; CONTROLLERS.len() + 1] {
        std::array::from_fn(|index| if index == 0 { name.clone() } else { format!("{:.1}", of(&runs[index - 1])) })
    };
    let all = std::array::from_fn(|index| mean(runs.iter().map(|runs| runs[index])));
    let rows = kinds.iter().zip(runs).map(|(kind, runs)| row(format!("{kind:?}"), runs));
    render(columns, rows.chain([row("mean".to_owned(), &all)]), Style::Markdown)
}

/// One row a controller, one column a change of the upstream.
fn settling(seeds: std::ops::Range<u64>) -> String {
    let row = |(name, make): (&str, Make)| {
        let runs: Vec<[u32; 3]> = seeds.clone().map(|seed| calls_to_settle(make, seed)).collect();
        let column = |index: usize| {
            let mut calls: Vec<u32> = runs.iter().map(|calls| calls[index]).collect();
            calls.sort_unstable();
            format!("{} / {}", calls[calls.len() / 2], calls[calls.len() * 9 / 10])
        };
        [name.to_owned(), column(0), column(1), column(2)]
    };
    let columns = [
        Column::Name(""),
        Column::Number("from start"),
        Column::Number("after slowdown"),
        Column::Number("after speedup"),
    ];
    render(columns, CONTROLLERS.map(row), Style::Markdown)
}

fn mean(runs: impl Iterator<Item = Run>) -> Run {
    let (mut sum, mut count) = (Run::default(), 0.0);
    for run in runs {
        sum = Run {
            regret: sum.regret + run.regret,
            goodput: sum.goodput + run.goodput,
            late: sum.late + run.late,
            p99: sum.p99 + run.p99,
            degraded: sum.degraded + run.degraded,
        };
        count += 1.0;
    }
    Run {
        regret: sum.regret / count,
        goodput: sum.goodput / count,
        late: sum.late / count,
        p99: sum.p99 / count,
        degraded: sum.degraded / count,
    }
}

/// Time that one call takes the controller, in microseconds.
fn micros_a_call() -> f64 {
    const CALLS: u32 = 200_000;
    let mut controller = Sage::new(LaneLimits { latency_s: 1.0, initial_size: 10, max_size: 512 });
    let started = Instant::now();
    for call in 0..CALLS {
        let items = controller.next().size;
        let latency_s = (0.1 + 0.002 * f64::from(items)) * (1.0 + 0.1 * f64::from(call % 3));
        let (returned, in_time, busy_s) = (0, items, latency_s);
        controller.observe(&Outcome { items, returned, in_time, latency_s, busy_s, is_cut_short: false });
    }
    started.elapsed().as_secs_f64() * 1e6 / f64::from(CALLS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_at_any_size_change_the_mode() {
        for (kind, is_degraded) in [(Kind::Cap, false), (Kind::Timeout, false), (Kind::Flaky, true)] {
            let run =
                mean((100..104).map(|seed| run(kind, |limits| Sizing::Sage.controller(limits), Guards::All, seed)));
            assert_eq!(run.degraded > 0.0, is_degraded, "{kind:?}: {run:?}");
        }
    }

    fn sage(kind: Kind, guards: Guards) -> Run {
        mean((100..104).map(|seed| run(kind, |limits| Box::new(Sage::new(limits)), guards, seed)))
    }

    /// Of the bars that this controller has to reach: the goodput that it misses on the mean, on the worst workload, and late items. They
    /// are for many seeds; four leave some room.
    #[test]
    fn sage_misses_little_of_what_the_oracle_does() {
        let runs = Kind::KNOWN.map(|kind| sage(kind, Guards::None));
        let all = mean(runs.into_iter());
        assert!(all.regret < 0.065 && all.late < 0.045, "{all:?}");
        for (kind, run) in Kind::KNOWN.into_iter().zip(runs) {
            let most = if kind == Kind::Adversarial { 0.35 } else { 0.15 };
            assert!(run.regret < most, "{kind:?}: {run:?}");
        }
    }

    #[test]
    fn the_guards_cost_goodput_only_where_calls_fail() {
        for (kind, most) in [(Kind::FailureBySize, 0.6), (Kind::Flaky, 0.35), (Kind::Bursty429, 0.35)] {
            let run = sage(kind, Guards::All);
            assert!(run.regret < most, "{kind:?}: {run:?}");
        }
        for kind in [Kind::Step, Kind::Cliff, Kind::RateLimit] {
            assert!(sage(kind, Guards::All).regret <= sage(kind, Guards::None).regret, "{kind:?}");
        }
    }
}
