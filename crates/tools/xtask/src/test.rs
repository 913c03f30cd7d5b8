//! `cargo xtask test`: which tests run, and in which order.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use clap::Args;

use crate::command::{WORKSPACE, cargo, run};
use crate::fuzz::{self, FuzzArgs};
use crate::sim::Simulation;
use crate::skipped::SkipLog;
use crate::steps::Steps;
use crate::upgrade::{self, UpgradeArgs};
use crate::{console, lint, node_package, prepare, python_package};

/// Simulation seeds of `--fast`, of the default run and of `--all`. A seed takes about three seconds of one core.
const FAST_SEEDS: u64 = 4;
const SEEDS: u64 = 40;
const ALL_SEEDS: u64 = 500;

/// Options of `cargo xtask test`.
#[derive(Args, Default)]
#[group(multiple = false)]
pub struct TestArgs {
    /// Run only the library tests and a few simulation seeds. Installs nothing and needs no root.
    #[arg(long)]
    fast: bool,
    /// Add the slow suites: those of --deploy, rustdoc, fuzzing, long sweeps, upgrades, a browser, LiteLLM, agent
    /// frameworks, llama.cpp, Ruby and PHP limiters, the image and the Debian package.
    #[arg(long)]
    all: bool,
    /// Run only the suites that --all adds. They need the tools that a default run installs.
    #[arg(long)]
    slow: bool,
    /// Run only the tests of the deployment files, the gateways, and the Redis libraries from npm and PyPI.
    #[arg(long)]
    deploy: bool,
    /// Run only the tests of the Python package, against the binary TOLLGATE_BIN or else a new debug build.
    #[arg(long)]
    python: bool,
    /// Run only the tests of the Node.js package, against the binary TOLLGATE_BIN or else a new debug build.
    #[arg(long)]
    typescript: bool,
    /// Run only the browser tests of the console, against the binary TOLLGATE_BIN or else a new debug build.
    #[arg(long)]
    console: bool,
}

/// Runs the tests that the options select.
pub fn test(args: &TestArgs, steps: &mut Steps) -> Result<()> {
    let skips = SkipLog::new()?;
    let outcome = match args {
        TestArgs { fast: true, .. } => fast(steps, &skips),
        TestArgs { deploy: true, .. } => deploy(steps, &skips),
        TestArgs { python: true, .. } => python_only(steps, &skips),
        TestArgs { typescript: true, .. } => typescript_only(steps),
        TestArgs { console: true, .. } => console_only(steps),
        TestArgs { slow: true, .. } => slow(steps, &skips),
        TestArgs { all: true, .. } => standard(steps, &skips).and_then(|()| slow(steps, &skips)),
        TestArgs { .. } => standard(steps, &skips),
    };
    steps.note(&skips.summary()?);
    outcome
}

fn fast(steps: &mut Steps, skips: &SkipLog) -> Result<()> {
    // Without nextest the same tests run, one crate after the other.
    let mut tests = match prepare::installed_nextest() {
        Some(program) => nextest(program, "fast"),
        None => cargo(["test", "--no-fail-fast"]),
    };
    tests.args(WORKSPACE).arg("--lib").envs(skips.variable());

    // Nothing was installed, so a missing tool is no failure here, even in CI.
    steps.check("library tests", || run(tests.env_remove("CI")));
    let simulation = steps.must("build the simulation", Simulation::build)?;
    steps.check("simulation seeds", || simulation.sweep(1..1 + FAST_SEEDS));
    Ok(())
}

fn standard(steps: &mut Steps, skips: &SkipLog) -> Result<()> {
    // By itself, because sudo may prompt for a password.
    steps.must("install system packages", prepare::machine)?;
    let runner = steps.must("build, and install other tools", || {
        let build = || run(cargo(["test", "--no-run", "--tests"]).args(WORKSPACE));
        beside(build, || {
            prepare::python_modules()?;
            // The smoke test reports a missing browser, so that the other tests still run.
            drop(prepare::browser());
            prepare::python_client()
        })?;
        prepare::nextest()
    })?;
    let simulation = steps.must("build the simulation", Simulation::build)?;
    steps.overlap(
        |steps| {
            steps.check("Rust tests", || {
                run(nextest(runner, "default").args(WORKSPACE).arg("--tests").envs(skips.variable()))
            });
            steps.check("doctests", || run(cargo(["test", "--doc", "--no-fail-fast"]).args(WORKSPACE)));
            steps.check("Python and Node.js packages", || {
                beside(|| node_package::test(&debug_node()), || python_package::test(&debug_node(), skips))
            });
            steps.check("console smoke test", || console::smoke_test(&debug_node()));
        },
        |steps| {
            steps.check("simulation seeds", || simulation.sweep(1..1 + SEEDS));
            steps.check("a planted bug for each invariant", || simulation.find_sample_of_planted_bugs());
        },
    );
    Ok(())
}

/// The tests of `tests/deploy` that are not ignored. [`slow`] runs the others.
fn deploy(steps: &mut Steps, skips: &SkipLog) -> Result<()> {
    let runner = steps.must("install deployment tools", || {
        prepare::machine()?;
        prepare::python_modules()?;
        prepare::python_client()?;
        prepare::deploy_tools()?;
        prepare::nextest()
    })?;
    steps.check("deployment tests", || {
        run(nextest(runner, "deploy").args(WORKSPACE).args(["--test", "deploy"]).envs(skips.variable()))
    });
    Ok(())
}

/// What `--all` adds.
fn slow(steps: &mut Steps, skips: &SkipLog) -> Result<()> {
    deploy(steps, skips)?;
    let runner = steps.must("install more tools", || {
        prepare::litellm()?;
        prepare::agent_frameworks()?;
        prepare::llama_cpp()?;
        prepare::debian_libraries()?;
        prepare::distribution_tools()?;
        prepare::nextest()
    })?;
    steps.check("slow Rust tests", || {
        run(nextest(runner, "slow").args(WORKSPACE).args(["--tests", "--run-ignored", "all"]).envs(skips.variable()))
    });
    steps.check("rustdoc", lint::rustdoc);
    steps.check("console", || console::test(&debug_node()));
    steps.check("rolling upgrade", || upgrade::upgrade(&UpgradeArgs::default()));
    steps.check("fuzzing", || fuzz::fuzz(&FuzzArgs::BRIEF));
    let simulation = steps.must("build the simulation", Simulation::build)?;
    steps.check("more simulation seeds", || simulation.sweep(1 + SEEDS..1 + ALL_SEEDS));
    steps.check("all planted bugs", || simulation.find_planted_bugs());
    Ok(())
}

fn python_only(steps: &mut Steps, skips: &SkipLog) -> Result<()> {
    steps.must("install tools", prepare::machine)?;
    let node = node_under_test(steps)?;
    steps.must("Python package", || python_package::test(&node, skips))
}

fn typescript_only(steps: &mut Steps) -> Result<()> {
    steps.must("install tools", prepare::machine)?;
    let node = node_under_test(steps)?;
    steps.must("Node.js package", || node_package::test(&node))
}

fn console_only(steps: &mut Steps) -> Result<()> {
    let node = node_under_test(steps)?;
    steps.must("console", || console::test(&node))
}

fn node_under_test(steps: &mut Steps) -> Result<PathBuf> {
    match std::env::var_os(python_package::NODE) {
        Some(node) => Ok(PathBuf::from(node)),
        None => steps.must("build", || run(cargo(["build", "--locked", "-p", "tollgate"])).map(|()| debug_node())),
    }
}

/// Runs two tasks at once, and waits for both.
fn beside(first: impl FnOnce() -> Result<()> + Send, second: impl FnOnce() -> Result<()>) -> Result<()> {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        first.join().expect("the task does not panic").and(second)
    })
}

/// A run of a profile of `.config/nextest.toml`.
fn nextest(program: PathBuf, profile: &str) -> Command {
    let mut command = Command::new(program);
    command.args(["nextest", "run", "--profile", profile]);
    command
}

fn debug_node() -> PathBuf {
    prepare::target().join("debug/tollgate")
}
