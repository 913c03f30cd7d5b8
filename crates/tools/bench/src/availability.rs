//! `cargo xtask bench availability`: checks that a healthy cluster decides every request, through snapshots and disk pauses.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a thread times the disk, in real time")]

use std::fmt;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use clap::{Args, value_parser};
use xtask::prepare::target;

use crate::scale::node::SNAPSHOTS;
use crate::traffic::keys::Users;
use crate::traffic::servers::{self, Deployment};
use crate::traffic::workload::{Algorithm, Call, Limit, Topology, Workload};
use crate::traffic::{generator, requests};
use crate::{binaries, http};

const BUCKETS: u32 = 1_000_000;

/// The quota is too small for an allowance, so its usage must be committed.
const WORKLOAD: Workload = Workload {
    limits: &[Limit {
        name: "daily",
        by: Some("user"),
        algorithm: Algorithm::SlidingWindow,
        rate: 50,
        period_seconds: 86_400,
    }],
    unmatched_limits: 0,
    tier: None,
    users: Users::Uniform(BUCKETS),
    may_deny: false,
    per_second: Some(2_000),
    call: Call::Acquire,
    topology: Topology::ThreeNodes,
};

/// The interval between the syncs that time the disk.
const SYNC_INTERVAL: Duration = Duration::from_millis(20);

/// A sync that takes this long counts as a pause of the disk.
const PAUSE: Duration = Duration::from_millis(50);

/// Options of `cargo xtask bench availability`.
#[derive(Args)]
pub(crate) struct AvailabilityArgs {
    /// Measure this server binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Length of the load. The disk is first timed without nodes, for a fifth of that.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..=60))]
    minutes: u64,
}

/// Fails if a request gets no decision, or if a node takes no snapshot during the load.
pub(crate) fn availability(AvailabilityArgs { binary, minutes }: &AvailabilityArgs) -> Result<()> {
    let (binary, length) = (binaries::server(binary.as_deref())?, Duration::from_secs(60 * minutes));
    let ((), idle) = time_disk(|| std::thread::sleep(length / 5))?;
    println!("Disk without nodes: {idle}");

    let filling = Workload { call: Call::Many, users: Users::Distinct, per_second: None, ..WORKLOAD };
    let mut cluster = servers::tollgate(&binary, &filling, WORKLOAD.config())?;
    generator::send(&cluster, &filling, BUCKETS.into())?;
    cluster.request = requests::tollgate(&WORKLOAD);

    let before = snapshots(&cluster)?;
    let (sample, loaded) = time_disk(|| generator::measure_cold(&cluster, &WORKLOAD, length.as_secs()))?;
    let sample = sample?;
    let taken: Vec<_> = snapshots(&cluster)?.into_iter().zip(before).map(|(after, before)| after - before).collect();
    let slowest_ms = sample.latencies_micros.iter().max().map_or(0, |micros| micros / 1_000);
    println!("Disk under the load: {loaded}");
    println!("Snapshots of each node: {taken:?}");
    println!("{} decisions: {sample}, slowest {slowest_ms} ms", sample.decisions);

    ensure!(sample.failures.is_empty(), "requests got no decision: {}", sample.failures);
    ensure!(taken.iter().all(|count| *count > 0.0), "a node took no snapshot: increase --minutes");
    Ok(())
}

fn snapshots(cluster: &Deployment) -> Result<Vec<f64>> {
    cluster.servers.iter().map(|server| http::metric(server.address(), SNAPSHOTS)).collect()
}

/// The durations of the syncs of an unrelated file on the nodes' disk.
struct Syncs(Vec<Duration>);

impl fmt::Display for Syncs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pauses = self.0.iter().filter(|took| **took >= PAUSE).count();
        let slowest_ms = self.0.iter().max().map_or(0, Duration::as_millis);
        write!(formatter, "{pauses} of {} syncs took {PAUSE:?} or more, the slowest {slowest_ms} ms", self.0.len())
    }
}

/// Times the disk while `work` runs.
fn time_disk<T>(work: impl FnOnce() -> T) -> Result<(T, Syncs)> {
    let (file, is_done) = (tempfile::tempfile_in(target())?, AtomicBool::new(false));
    let sync_until_done = || {
        let mut syncs = Vec::new();
        while !is_done.load(Ordering::Relaxed) {
            let started = Instant::now();
            file.write_all_at(&[1; 4_096], 0)?;
            file.sync_data()?;
            syncs.push(started.elapsed());
            std::thread::sleep(SYNC_INTERVAL);
        }
        anyhow::Ok(Syncs(syncs))
    };
    std::thread::scope(|scope| {
        let timer = scope.spawn(sync_until_done);
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        Ok((result, timer.join().map_err(|_| anyhow!("the disk's timer panicked"))??))
    })
}
