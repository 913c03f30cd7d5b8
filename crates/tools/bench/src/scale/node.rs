//! A single node that can be filled with buckets.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use crate::http;
use crate::process::{Server, free_address};
use crate::traffic::generator::Generator;
use crate::traffic::keys::Users;
use crate::traffic::requests::Request;
use crate::traffic::sample::Sample;
use crate::traffic::servers::{self, Deployment};
use crate::traffic::workload::{Algorithm, Call, Limit, Topology, Workload};
use crate::traffic::{generator, requests};

pub(super) const BUCKETS: &str = "tollgate_buckets";
pub(crate) const SNAPSHOTS: &str = "tollgate_snapshots_total";

/// The fewest rounds whose median ignores an outlier.
pub(super) const ROUNDS: u32 = 3;

/// A node is idle below a quarter of a core. A snapshot takes most of one.
const IDLE_CPU_MICROS_PER_SECOND: u64 = 250_000;
const IDLE_TIMEOUT_SECONDS: u32 = 60;

/// A bucket of this limit neither refills nor runs empty during a run. Its usage is committed, like a quota's.
pub(crate) const LIVE: Limit = Limit {
    name: "live",
    by: Some("user"),
    algorithm: Algorithm::TokenBucket { burst: 10_000 },
    rate: 1,
    period_seconds: 3_600,
    has_slices: false,
    max_loss: None,
};

/// A window that outlasts a run, and that no run exhausts.
pub(super) const COUNTER: Limit =
    Limit { algorithm: Algorithm::FixedWindow, rate: 1_000_000_000, period_seconds: 86_400, ..LIVE };

/// Single requests that match only `limit`, from uniformly distributed users.
pub(super) const fn workload(limit: &'static Limit, users: u32) -> Workload {
    Workload {
        limits: std::slice::from_ref(limit),
        may_deny: false,
        per_second: None,
        connections: None,
        tier: Some(limit.name),
        users: Users::Uniform(users),
        call: Call::Acquire,
        topology: Topology::OneNode,
    }
}

pub(super) struct Node {
    deployment: Deployment,
    /// The HTTP port, which the requests may not use.
    http: SocketAddr,
}

impl Node {
    pub(super) fn start(binary: &Path, limits: &[&'static Limit]) -> Result<Self> {
        Self::start_edited(binary, limits, |_| {})
    }

    /// Starts a node after `edit` has changed the documents of its limits.
    pub(super) fn start_edited(
        binary: &Path,
        limits: &[&'static Limit],
        edit: impl FnOnce(&mut Vec<Value>),
    ) -> Result<Self> {
        let first = workload(limits[0], 1);
        let mut config = first.patient_config();
        let mut documents = limits.iter().map(|limit| workload(limit, 1).config()["limits"][0].take()).collect();
        edit(&mut documents);
        config["limits"] = documents.into();
        let deployment = servers::tollgate(binary, &first, with_capacity(config))?;
        Ok(Self { http: deployment.servers[0].address(), deployment })
    }

    /// Starts a node that gets its requests over RESP, and has loaded the counter script.
    pub(super) fn start_for_counters(binary: &Path) -> Result<Self> {
        let resp = free_address();
        let server = servers::ready_node(binary, with_capacity(json!({"resp": resp})))?;
        let (http, server) = (server.address(), server.reached_at(resp));
        servers::load_counter_script(&server)?;
        Ok(Self { deployment: Deployment::plain(vec![server], requests::incr(&workload(&COUNTER, 1))), http })
    }

    pub(super) fn server(&self) -> &Server {
        &self.deployment.servers[0]
    }

    pub(super) fn metric(&self, name: &str) -> Result<f64> {
        http::metric(self.http, name)
    }

    /// Creates the buckets of the first `users` users, and checks that the node holds them.
    pub(super) fn fill(&mut self, limit: &'static Limit, users: u32) -> Result<()> {
        self.fill_by(requests::tollgate, limit, users)
    }

    /// The same with any request, such as one on a counter.
    pub(super) fn fill_by(
        &mut self,
        request: fn(&Workload) -> Request,
        limit: &'static Limit,
        users: u32,
    ) -> Result<()> {
        let workload = Workload { call: Call::Many, users: Users::Distinct, ..workload(limit, users) };
        self.deployment.request = request(&workload);
        let before = self.metric(BUCKETS)?;
        generator::send(&self.deployment, &workload, users.into())?;

        // The gauge may lag behind the last decisions.
        let added = self.metric(BUCKETS)? - before;
        ensure!(added >= 0.98 * f64::from(users), "the node holds {added} of {users} new buckets");
        Ok(())
    }

    /// Sends a number of requests as fast as possible.
    pub(super) fn send(&mut self, workload: &Workload, requests: u32) -> Result<()> {
        self.deployment.request = requests::tollgate(workload);
        generator::send(&self.deployment, workload, requests.into())
    }

    /// Opens connections that last for several phases.
    pub(super) fn connect(&mut self, workload: &Workload) -> Result<Generator> {
        self.deployment.request = requests::tollgate(workload);
        Generator::connect(&self.deployment, workload)
    }

    /// Waits for the commits and snapshots that earlier requests have caused.
    pub(super) fn wait_until_idle(&self) -> Result<()> {
        for _ in 0..IDLE_TIMEOUT_SECONDS {
            let before = self.server().cpu_micros()?;
            std::thread::sleep(Duration::from_secs(1));
            if self.server().cpu_micros()? - before < IDLE_CPU_MICROS_PER_SECOND {
                return Ok(());
            }
        }
        bail!("the node is still busy after {IDLE_TIMEOUT_SECONDS} s without requests")
    }

    /// Runs the closed-loop generator for a second.
    pub(super) fn saturate(&mut self, workload: &Workload) -> Result<Sample> {
        self.run_for(workload, Duration::from_secs(1))
    }

    /// Returns the CPU time of a decision. It waits afterwards, so that the node's last commits take nothing from the
    /// next measurement.
    pub(super) fn cpu_micros(&mut self, workload: &Workload, duration: Duration) -> Result<f64> {
        let sample = self.run_for(workload, duration)?;
        self.wait_until_idle().map(|()| sample.cpu_micros_per_decision())
    }

    /// Runs the generator, after a warm-up of a fifth of `duration`.
    pub(super) fn run_for(&mut self, workload: &Workload, duration: Duration) -> Result<Sample> {
        self.deployment.request = requests::tollgate(workload);
        let sample = generator::measure_for(&self.deployment, workload, duration)?;
        ensure!(sample.denials == 0, "{} requests were denied", sample.denials);
        Ok(sample)
    }
}

/// A nearly full node sweeps more and rations new buckets.
fn with_capacity(mut config: Value) -> Value {
    config["max_buckets"] = json!(20_000_000);
    config["max_memory"] = json!("8GiB");
    config
}
