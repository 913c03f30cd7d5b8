//! Simulates a cluster for one seed. Prints the trace if requested, and then a one-line JSON summary.

mod access;
mod alert_conditions;
mod batch_provider;
mod batches;
mod callees;
mod chaos;
mod clock;
mod counting;
mod disk;
mod fault;
mod history;
mod interposer;
mod jobs;
mod kernel;
mod log;
mod machine;
mod network;
mod oracles;
mod planted;
mod providers;
mod raft_format;
mod random;
mod receivers;
mod run;
mod scenario;
mod scripts;
mod slices;
mod stories;
mod swarm;
mod trace;
mod tripwires;
mod wiretap;
mod workload;

use std::io::{self, Write};
use std::process::ExitCode;
use std::thread;

use clap::Parser;
use serde_json::json;

use planted::PlantedBug;
use run::Plan;
use trace::{Detail, Trace};

/// The canary bug triggers only on multiples of this number. A sweep that misses it is broken.
const CANARY_SEEDS: u64 = 100;

/// The same stack size as the main thread, because whole nodes start on this stack.
const STACK_BYTES: usize = 8 << 20;

/// Runs a cluster on a simulated network, disk and clock.
#[derive(Parser)]
struct Arguments {
    /// Seed for all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Numbers of the faults to omit.
    #[arg(long, value_delimiter = ',')]
    without: Vec<usize>,
    /// Level of detail of the printed trace.
    #[arg(long, value_enum, default_value_t)]
    trace: Detail,
    /// Name of the planted bug to enable.
    #[arg(long, value_parser = PlantedBug::named)]
    planted: Option<PlantedBug>,
    /// List the planted bugs and exit.
    #[arg(long)]
    list_planted: bool,
    /// Filter for the node logs, which go to standard error.
    #[arg(long)]
    log: Option<String>,
    /// Print the seed's fault plan and exit.
    #[arg(long)]
    plan: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(filter) = &arguments.log
        && let Err(error) = log::start(filter)
    {
        eprintln!("--log {filter}: {error}");
        return ExitCode::FAILURE;
    }

    // In a thread of its own, whose hash maps know nothing of what was done before: so a log changes nothing.
    let simulation = thread::Builder::new().stack_size(STACK_BYTES).spawn(move || simulate(&arguments));
    match simulation.expect("a thread can be started").join() {
        Ok(code) => code,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Prints a line.
fn say(line: &str) {
    trace::or_end(&writeln!(io::stdout(), "{line}"));
}

fn simulate(arguments: &Arguments) -> ExitCode {
    if arguments.list_planted {
        PlantedBug::all().for_each(|(_, name)| say(name));
        return ExitCode::SUCCESS;
    }

    tripwires::watch_panics();
    let canary_sings = arguments.seed.is_multiple_of(CANARY_SEEDS);
    if let Some(planted) = arguments.planted.filter(|planted| *planted != PlantedBug::CANARY || canary_sings) {
        planted.plant();
    }

    interposer::swap_random(arguments.seed);
    let plan = Plan::new(arguments.seed, &arguments.without);
    if arguments.plan {
        say(&plan.story.map_or_else(|| format!("{:#?}", plan.scenario), |story| format!("{story:?}")));
        plan.faults.iter().for_each(|(number, fault)| say(&format!("{number}: {fault}")));
        return ExitCode::SUCCESS;
    }

    let trace = Trace::new(arguments.trace);
    let outcome = plan.run(&trace);
    trace.flush();
    let judged = outcome.judged.iter().map(ToString::to_string);
    let violations: Vec<String> = judged.chain(tripwires::tripped()).collect();
    let summary = json!({
        "seed": arguments.seed,
        "trace": trace.fingerprint(),
        "requests": outcome.requests,
        "admitted": outcome.admitted,
        "takeovers": outcome.takeovers,
        "simulated_ms": outcome.simulated_ms,
        "faults": outcome.faults,
        "planned": plan.faults.iter().map(|(number, _)| number).collect::<Vec<_>>(),
        "violations": violations,
    });

    say(&summary.to_string());
    if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
