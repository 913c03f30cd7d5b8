//! Runs a workload in a child process, which is this test binary with `shim.c` preloaded.

use std::env;
use std::fs::{self, File};
use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use tempfile::TempDir;

use super::disk::{Disk, Loss};
use super::workload::Workload;

/// The test that calls [`serve_as_child`].
const CHILD_TEST: &str = "faults::the_workloads_finish_without_faults_and_recycle_log_files";

static SHIM: LazyLock<PathBuf> = LazyLock::new(compile_shim);

/// One line of the trace.
pub(super) struct Event {
    pub(super) operation: String,
    pub(super) path: PathBuf,
    /// An offset, a length or a step.
    pub(super) number: usize,
    pub(super) data: Vec<u8>,
}

/// Calls on the files of a workload that fail with EIO.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    /// `write`, `sync`, `read`, or `uncached-read` for reads of a file that was not yet read to its end.
    pub(super) call: &'static str,
    /// The first call that fails, counted from 1.
    pub(super) first: u32,
    /// True if all later calls fail, too.
    pub(super) is_lasting: bool,
}

/// Runs so many further steps on the files of `disk`, and returns the trace, or the output of a child that failed.
pub(super) fn run(workload: Workload, disk: &Disk, steps: u64, fault: Option<Fault>) -> Result<Vec<Event>, String> {
    let scratch = scratch_directory();
    let base = scratch.path().canonicalize().expect("it exists");
    let [root, evicted, trace] = ["root", "evicted", "trace"].map(|name| base.join(name));
    let (cached, mut uncached) = (disk.image(), disk.after_power_loss(Loss::Nothing).image());
    uncached.0.retain(|path, content| content.is_none() || *content != cached.0[path]);
    cached.write_to(&root);
    uncached.write_to(&evicted);

    // The log also takes the faults of files that belong to no engine.
    let prefix = if workload == Workload::Log { "/" } else { workload.directory() };
    let plan = fault.map(|Fault { call, first, is_lasting }| {
        format!("{call} {prefix} {first} {}", if is_lasting { u32::MAX } else { first })
    });
    let output = Command::new(env::current_exe().expect("the test binary has a path"))
        .args(["--exact", CHILD_TEST, "--nocapture"])
        .envs([("LD_PRELOAD", &*SHIM), ("FAULT_ROOT", &root), ("FAULT_EVICTED", &evicted), ("FAULT_TRACE", &trace)])
        .env("FAULT_PLAN", plan.unwrap_or_default())
        .env("FAULT_WORKLOAD", (workload as u8).to_string())
        .env("FAULT_STEPS", steps.to_string())
        .env("FAULT_ACKNOWLEDGED", disk.acknowledged.to_string())
        .env("RUST_BACKTRACE", "0")
        .output()
        .expect("the test binary starts");
    if !output.status.success() {
        return Err(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr)));
    }

    let events = parse(&fs::read(trace).expect("the shim was loaded"));
    assert!(!events.is_empty(), "the child ran no workload");
    disk.clone().after(&events).image().assert_matches(&root);
    Ok(events)
}

/// Runs the workload and returns true, if this process is a child.
pub(super) fn serve_as_child() -> bool {
    let Ok(root) = env::var("FAULT_ROOT") else { return false };
    let text = |name| env::var(name).expect("the parent sets it");
    let number = |name| text(name).parse::<u64>().expect("it is a number");
    let trace = File::options().append(true).open(text("FAULT_TRACE")).expect("the shim was loaded");
    let acknowledge = |step| {
        assert!(step >= number("FAULT_ACKNOWLEDGED"), "the state went back to step {step}");
        (&trace).write_all(format!("acknowledge / {step} 0\n").as_bytes()).expect("the trace can be written");
    };

    let workload = Workload::ALL[number("FAULT_WORKLOAD") as usize];
    let outcome = workload.run(Path::new(&root), number("FAULT_STEPS"), acknowledge);
    assert!(outcome.is_ok() || !text("FAULT_PLAN").is_empty(), "failed without a fault: {outcome:?}");
    true
}

/// A directory in memory where possible, because real syncs only cost time here.
pub(super) fn scratch_directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a temporary directory can be made")
}

fn parse(mut trace: &[u8]) -> Vec<Event> {
    let mut events = Vec::new();
    while let Some(line) = (&mut trace).lines().next() {
        let line = line.expect("a line is text");
        let fields: Vec<_> = line.split(' ').collect();
        let [number, length] = [fields[2], fields[3]].map(|field| field.parse::<usize>().expect("it is a number"));
        let data = trace.split_off(..length).expect("the data follows its line").to_vec();
        events.push(Event { operation: fields[0].into(), path: fields[1].into(), number, data });
    }
    events
}

fn compile_shim() -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    fs::create_dir_all(directory).expect("a directory can be made");
    let build = tempfile::tempdir_in(directory).expect("a temporary directory can be made");
    fs::write(build.path().join("shim.c"), include_str!("shim.c")).expect("a file can be written");
    let arguments = ["-shared", "-fPIC", "-pthread", "-U_FORTIFY_SOURCE", "-o", "shim.so", "shim.c"];
    let status = Command::new("cc").args(arguments).current_dir(build.path()).status().expect("these tests need `cc`");
    assert!(status.success(), "the shim does not compile");

    // Replaced in one step, because another run of the tests may be loading it.
    let library = directory.join("storage-fault-shim.so");
    fs::rename(build.path().join("shim.so"), &library).expect("the shim can be moved");
    library
}
