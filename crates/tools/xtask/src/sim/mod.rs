//! `cargo xtask sim`: simulates clusters, one process per seed, and reports the seeds that violate a guarantee.

mod canary;
mod ddmin;
#[cfg(test)]
mod fake;
mod outcome;
mod planted;
mod pool;
mod program;
mod progress;
mod run;
mod shrink;
mod sweep;
mod totals;

use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{ArgGroup, Args};

use program::Program;
use run::Run;

/// The targets of the simulation. With the whole workspace and a test selected, all crates have the same features as
/// in the other tests, so none compiles again.
const BUILD: [&str; 6] = ["--locked", "--workspace", "--bin", "simulate", "--test", "determinism"];

/// Default number of seeds in which a planted bug must be found.
const WITHIN: u64 = 2_000;

/// Options of `cargo xtask sim`.
#[derive(Args)]
#[command(group = tasks(), group = replay_options())]
pub struct SimArgs {
    /// Run this many seeds, shrink the failures, and print a summary.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(conflicts_with_all = ["seed", "hours", "planted"])]
    seeds: Option<u64>,
    /// First seed to run with --seeds.
    #[arg(long, value_name = "SEED", default_value_t = 1, conflicts_with_all = ["seed", "hours", "planted"])]
    first: u64,
    /// Replay one seed, print its trace, and exit with the run's status.
    #[arg(long, conflicts_with = "hours")]
    seed: Option<u64>,
    /// Numbers of the faults to omit from the replay.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    without: Vec<usize>,
    /// Level of detail of the replay's trace.
    #[arg(long, value_parser = ["none", "events", "frames"], default_value = "events")]
    trace: String,
    /// Filter for the node logs, which go to standard error.
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Search for all planted bugs, or for the named one. With --seed, enable the named bug in the replay.
    #[arg(long, value_name = "NAME", num_args = 0..=1, conflicts_with = "hours")]
    planted: Option<Option<String>>,
    /// Maximum number of seeds to try for each planted bug.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(default_value_t = WITHIN, conflicts_with_all = ["seeds", "seed", "hours"])]
    within: u64,
    /// Run new seeds for this many hours, continuing after failures.
    #[arg(long, value_parser = hours)]
    hours: Option<Duration>,
}

/// One of these is needed.
fn tasks() -> ArgGroup {
    ArgGroup::new("task").args(["seeds", "seed", "hours", "planted"]).required(true).multiple(true)
}

/// Options that require `--seed`. The conflicts are explicit, because clap drops the requirement when another option
/// excludes `--seed`.
fn replay_options() -> ArgGroup {
    let options = ArgGroup::new("replay").args(["without", "trace", "log"]).multiple(true);
    options.requires("seed").conflicts_with_all(["seeds", "hours"])
}

/// Task by the options.
#[derive(Debug, Eq, PartialEq)]
enum Task {
    /// To run a simulation with these words.
    Replay(Vec<String>),
    /// To run these seeds.
    Sweep(Range<u64>),
    /// To run new seeds for so long.
    Soak(Duration),
    /// To look for planted bugs.
    Hunt {
        /// The one to look for; `None` for all.
        name: Option<String>,
        /// Number of seeds that are tried.
        within: u64,
    },
}

/// The simulation, as `cargo xtask test` runs it.
pub(crate) struct Simulation(Program);

impl Simulation {
    pub(crate) fn build() -> Result<Self> {
        Program::build(&BUILD).map(Self)
    }

    pub(crate) fn sweep(&self, seeds: Range<u64>) -> Result<()> {
        sweep::sweep(&self.0, seeds)
    }

    pub(crate) fn find_sample_of_planted_bugs(&self) -> Result<()> {
        planted::hunt_sample(&self.0, WITHIN)
    }

    pub(crate) fn find_planted_bugs(&self) -> Result<()> {
        planted::hunt(&self.0, None, WITHIN)
    }
}

/// Does what the options say.
pub fn sim(args: &SimArgs) -> Result<()> {
    let task = task(args)?;
    let program = Program::build(&BUILD)?;
    match task {
        Task::Replay(words) => Err(replay(&program, &words)),
        Task::Sweep(seeds) => sweep::sweep(&program, seeds),
        Task::Soak(duration) => sweep::soak(&program, duration),
        Task::Hunt { name, within } => planted::hunt(&program, name.as_deref(), within),
    }
}

/// Replaces this process with the simulation, so that the trace goes directly to the caller. Returns only on failure.
fn replay(program: &Program, words: &[String]) -> anyhow::Error {
    anyhow::Error::new(program.command(words).exec()).context("failed to start the simulation")
}

fn task(args: &SimArgs) -> Result<Task> {
    if let Some(seed) = args.seed {
        return Ok(Task::Replay(replayed(seed, args)?));
    }
    if let Some(count) = args.seeds {
        let end = args.first.checked_add(count).context("--first plus --seeds must be less than 2^64")?;
        return Ok(Task::Sweep(args.first..end));
    }
    if let Some(duration) = args.hours {
        return Ok(Task::Soak(duration));
    }
    Ok(Task::Hunt { name: args.planted.clone().flatten(), within: args.within })
}

/// Arguments of a replay.
fn replayed(seed: u64, args: &SimArgs) -> Result<Vec<String>> {
    ensure!(args.planted != Some(None), "--planted requires a bug name when used with --seed");
    let run = Run { seed, without: args.without.clone(), planted: args.planted.clone().flatten() };
    let mut words = run.words();
    words.extend(["--trace".to_owned(), args.trace.clone()]);
    words.extend(args.log.iter().flat_map(|filter| ["--log".to_owned(), filter.clone()]));
    Ok(words)
}

fn hours(text: &str) -> Result<Duration, String> {
    let hours: f64 = text.parse().map_err(|error| format!("{error}"))?;
    Duration::try_from_secs_f64(hours * 3600.0).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: SimArgs,
    }

    fn task_of(line: &str) -> Result<Task> {
        task(&Line::try_parse_from(std::iter::once("sim").chain(line.split_whitespace()))?.args)
    }

    fn replay(words: &str) -> Task {
        Task::Replay(words.split(' ').map(str::to_owned).collect())
    }

    #[test]
    fn options_ask_for_one_task() {
        let named = |name: &str, within| Task::Hunt { name: Some(name.to_owned()), within };
        let cases = [
            ("--seeds 500", Task::Sweep(1..501)),
            ("--seeds 5 --first 100", Task::Sweep(100..105)),
            ("--hours 0.5", Task::Soak(Duration::from_secs(1800))),
            ("--planted", Task::Hunt { name: None, within: 2_000 }),
            ("--planted --within 50", Task::Hunt { name: None, within: 50 }),
            ("--planted canary", named("canary", 2_000)),
            ("--seed 7", replay("--seed 7 --trace events")),
            ("--seed 7 --without 3,5 --trace frames", replay("--seed 7 --without 3,5 --trace frames")),
            ("--seed 7 --planted canary", replay("--seed 7 --planted canary --trace events")),
            ("--seed 7 --log debug", replay("--seed 7 --trace events --log debug")),
        ];
        for (line, expected) in cases {
            assert_eq!(task_of(line).unwrap_or_else(|error| panic!("{line}: {error}")), expected, "{line}");
        }
    }

    #[test]
    fn options_that_contradict_each_other_are_refused() {
        let cases = [
            "",
            "--seeds 0",
            "--seeds 5 --seed 7",
            "--seeds 5 --hours 1",
            "--seeds 5 --planted",
            "--seeds 2 --first 18446744073709551615",
            "--first 3 --seed 7",
            "--hours 1 --seed 7",
            "--hours 1 --planted",
            "--hours -1",
            "--hours soon",
            "--seed 7 --planted",
            "--seed 7 --planted canary --within 5",
            "--without 3 --seeds 5",
            "--trace frames --seeds 5",
            "--log debug --hours 1",
            "--within 5 --seeds 5",
            "--within 5",
            "--first 3",
            "--first 3 --hours 1",
            "--first 3 --planted",
            "--without 3 --planted",
            "--trace events --planted canary",
        ];
        let accepted: Vec<_> = cases.into_iter().filter(|line| task_of(line).is_ok()).collect();
        assert_eq!(accepted, Vec::<&str>::new());
    }
}
