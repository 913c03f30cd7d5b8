//! `cargo xtask bench cluster`: compares the cost of a request on three nodes and on a standalone node.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a task waits for processes, in real time")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::Value;
use tollgate_table::{Column, Style};

use crate::load::{ACQUIRE, Load, Measured, Target, bodies_of, bodies_of_strangers, body};
use crate::process::{Server, Starting};
use crate::report::{median, write_plot};

use crate::http;
use tollgate_test_support::free_port;
use xtask::command::build_release;
use xtask::prepare::target;

/// Options of `cargo xtask bench cluster`.
#[derive(Args)]
pub(crate) struct ClusterArgs {
    /// Total concurrent connections, each with one request in flight.
    #[arg(long, default_value_t = 96)]
    connections: usize,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: u64,
    /// Number of users with warm buckets.
    #[arg(long, default_value_t = 3_000)]
    users: u64,
    /// Write an SVG plot of the CPU time per request to this file.
    #[arg(long)]
    svg: Option<PathBuf>,
}

/// One limit whose buckets refill within the horizon, one whose buckets each need a commit, and one for everybody.
pub(crate) const LIMITS: &str = "limits:
  - {name: fast, match: {endpoint: users}, by: [user], rate: 1000, per: 1s, burst_limit: 1000}
  - {name: slow, match: {endpoint: reports}, by: [user], rate: 10, per: 1h, burst_limit: 10}
  - {name: hot, match: {endpoint: search}, rate: 1000000, per: 1s, burst_limit: 1000000}
";

/// Deadline of the cluster to form, and to have its leaders spread.
const FORMING: Duration = Duration::from_secs(20);

/// Measures one node and three in turns.
pub(crate) fn cluster(args: &ClusterArgs) -> Result<()> {
    build_release()?;
    let load =
        Load { connections: args.connections, duration: Duration::from_secs(args.seconds), pace: Duration::ZERO };
    let mut measured: BTreeMap<(Kind, Place), Vec<Measured>> = BTreeMap::new();
    for round in 0..args.rounds {
        println!("round {} of {}", round + 1, args.rounds);
        for size in [1, 3] {
            let cluster = Cluster::start(size, LIMITS)?;
            for (kind, place) in cases(size) {
                let targets = cluster.targets(kind, place, args.users)?;
                let servers: Vec<&Server> = cluster.servers.iter().collect();
                let connections = if kind == Kind::Lone { 1 } else { load.connections };
                let load = Load { connections, ..load };

                // A fifth of the time first, unmeasured, so that buckets and connections exist.
                Load { duration: load.duration / 5, ..load }.run(&targets, &servers)?;
                measured.entry((kind, place)).or_default().push(load.run(&targets, &servers)?);
            }
        }
    }

    let measured: BTreeMap<_, _> = measured.into_iter().map(|(case, all)| (case, median(all))).collect();
    print_table(&measured);

    let beside_one = measured.iter().filter(|((_, place), _)| *place != Place::Alone);
    let figures: Vec<_> =
        beside_one.map(|((kind, place), row)| (name(*kind, *place), cpu_ratio(&measured, *kind, row))).collect();
    write_plot(args.svg.as_deref(), "Cluster CPU per request, relative to one node", &figures)
}

/// Kind of the buckets.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Kind {
    Warm,
    Cold,
    /// Cold, one request at a time: what one commit adds.
    Lone,
    Hot,
}

/// The node that receives a request.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Place {
    Alone,
    Leader,
    Any,
    Wrong,
}

fn cases(size: usize) -> Vec<(Kind, Place)> {
    match size {
        1 => [Kind::Warm, Kind::Cold, Kind::Lone, Kind::Hot].map(|kind| (kind, Place::Alone)).into(),
        _ => vec![
            (Kind::Warm, Place::Leader),
            (Kind::Warm, Place::Any),
            (Kind::Warm, Place::Wrong),
            (Kind::Cold, Place::Any),
            (Kind::Lone, Place::Any),
            (Kind::Hot, Place::Any),
        ],
    }
}

/// The running nodes and the leader of each shard.
pub(crate) struct Cluster {
    pub(crate) servers: Vec<Server>,
    leaders: BTreeMap<u64, SocketAddr>,
}

impl Cluster {
    /// Starts nodes with a configuration, beside where they are.
    pub(crate) fn start(size: usize, config: &str) -> Result<Self> {
        Self::start_binary(&target().join("release/tollgate"), size, config)
    }

    /// The same with another binary than the release build.
    pub(crate) fn start_binary(binary: &Path, size: usize, config: &str) -> Result<Self> {
        Self::start_each(binary, &vec![config.to_owned(); size])
    }

    /// Starts a node for each configuration.
    pub(crate) fn start_each(binary: &Path, configs: &[String]) -> Result<Self> {
        let (size, peers) = (configs.len(), free_ports(configs.len()));
        let nodes: Vec<String> =
            peers.iter().enumerate().map(|(id, port)| format!("{}=127.0.0.1:{port}", id + 1)).collect();
        let starting = (1..).zip(configs).map(|(id, config)| start_node(binary, id, size, &nodes.join(","), config));
        let starting: Vec<Starting> = starting.collect::<Result<_>>()?;
        let servers: Vec<Server> = starting.into_iter().map(Starting::started).collect::<Result<_>>()?;
        let leaders = spread_leaders(&servers)?;
        Ok(Self { servers, leaders })
    }

    /// CPU time that all nodes have used, in microseconds.
    pub(crate) fn cpu_micros(&self) -> Result<u64> {
        self.servers.iter().map(Server::cpu_micros).sum()
    }

    /// The largest of a figure among the nodes.
    pub(crate) fn largest(&self, read: fn(&Server) -> Result<u64>) -> Result<u64> {
        self.servers.iter().try_fold(0, |most, server| Ok(read(server)?.max(most)))
    }

    /// Where the nodes listen.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(Server::address).collect()
    }

    /// Targets of a measurement.
    fn targets(&self, kind: Kind, place: Place, users: u64) -> Result<Vec<Target>> {
        let endpoint = match kind {
            Kind::Warm => "users",
            Kind::Cold | Kind::Lone => "reports",
            Kind::Hot => "search",
        };

        if kind == Kind::Warm && place != Place::Any {
            return self.targets_by_leader(endpoint, place, users);
        }

        let addresses = self.servers.iter().map(Server::address);
        let target = |(number, address): (usize, SocketAddr)| {
            let body = match kind {
                // Each measurement needs its own unused users.
                Kind::Cold => bodies_of_strangers(endpoint, (number as u64 + 1) << 32),
                Kind::Lone => bodies_of_strangers(endpoint, (number as u64 + 101) << 32),
                Kind::Warm => bodies_of(endpoint, (0..users).collect()),
                Kind::Hot => bodies_of(endpoint, vec![0]),
            };

            Target { address, path: ACQUIRE, batch: 1, body }
        };

        Ok(addresses.enumerate().map(target).collect())
    }

    /// Routes each user to its shard's leader, or to the other nodes for `Place::Wrong`.
    fn targets_by_leader(&self, endpoint: &'static str, place: Place, users: u64) -> Result<Vec<Target>> {
        let mut users_of: BTreeMap<SocketAddr, Vec<u64>> = BTreeMap::new();
        for user in 0..users {
            let answer = http::ask(self.servers[0].address(), "POST", "/v1/acquire", &body(endpoint, user))?;
            let shard =
                answer.pointer("/limits/0/shard").and_then(Value::as_u64).context("the response has no shard")?;
            let leader = *self.leaders.get(&shard).context("the shard has no leader")?;
            users_of.entry(leader).or_default().push(user);
        }

        let is_asked = |leader: SocketAddr, asked: SocketAddr| (leader == asked) != (place == Place::Wrong);
        let target = |server: &Server| {
            let address = server.address();
            let users = users_of.iter().filter(|(leader, _)| is_asked(**leader, address));
            let users: Vec<u64> = users.flat_map(|(_, users)| users.iter().copied()).collect();
            Target { address, path: ACQUIRE, batch: 1, body: bodies_of(endpoint, users) }
        };

        Ok(self.servers.iter().map(target).collect())
    }
}

/// Starts node `id` of `size`. A single node ignores `nodes`, the list of members.
pub(crate) fn start_node(binary: &Path, id: usize, size: usize, nodes: &str, settings: &str) -> Result<Starting> {
    let data = tempfile::tempdir_in(target())?;
    let config = data.path().join("tollgate.yaml");
    std::fs::write(&config, settings)?;
    let mut command = Command::new(binary);
    command.args(["serve", "--http", "127.0.0.1:0", "--config"]).arg(config);
    command.arg("--data").arg(Path::new(data.path()).join("data"));
    if size > 1 {
        command.args(["--node", &id.to_string(), "--nodes", nodes]);
    }
    Starting::spawn(command, Some(data))
}

/// Ports that are free now, to be taken a moment later.
pub(crate) fn free_ports(count: usize) -> Vec<u16> {
    std::iter::repeat_with(free_port).take(count).collect()
}

/// Waits until all nodes are ready and leadership is balanced. Returns the leader of each shard.
fn spread_leaders(servers: &[Server]) -> Result<BTreeMap<u64, SocketAddr>> {
    let late = Instant::now() + FORMING;
    loop {
        let ready = servers.iter().all(|server| {
            http::ask(server.address(), "GET", "/v1/cluster", "").is_ok_and(|status| status["ready"] == true)
        });

        let status = http::ask(servers[0].address(), "GET", "/v1/cluster", "");

        // Until each node leads its share, handovers would run during the measurement.
        if ready
            && let Ok(status) = status
            && let Some(leaders) = leaders(&status)
            && servers.iter().all(|server| shards_led(&leaders, server) >= leaders.len() / servers.len())
        {
            return Ok(leaders);
        }

        if Instant::now() > late {
            bail!("the nodes did not form a cluster within {FORMING:?}");
        }

        std::thread::sleep(Duration::from_millis(20));
    }
}

fn shards_led(leaders: &BTreeMap<u64, SocketAddr>, server: &Server) -> usize {
    leaders.values().filter(|leader| **leader == server.address()).count()
}

/// Leader of each shard; `None` while some shard has no leader.
fn leaders(status: &Value) -> Option<BTreeMap<u64, SocketAddr>> {
    let nodes = status["nodes"].as_array()?.iter();
    let address = |node: &Value| Some((node["id"].as_u64()?, node["http"].as_str()?.parse().ok()?));
    let addresses: BTreeMap<u64, SocketAddr> = nodes.filter_map(address).collect();
    let shards = status["shards"].as_array()?.iter();
    shards.map(|shard| Some((shard["id"].as_u64()?, *addresses.get(&shard["leader"].as_u64()?)?))).collect()
}

/// CPU per request, relative to a standalone node.
fn cpu_ratio(measured: &BTreeMap<(Kind, Place), Measured>, kind: Kind, row: &Measured) -> f64 {
    row.cpu_micros_per_request() / measured[&(kind, Place::Alone)].cpu_micros_per_request()
}

fn print_table(measured: &BTreeMap<(Kind, Place), Measured>) {
    let columns = [
        Column::Name(""),
        Column::Number("requests/s"),
        Column::Number("shed"),
        Column::Number("p50 µs"),
        Column::Number("p99 µs"),
        Column::Number("CPU µs/request, all nodes"),
        Column::Number("throughput vs one node"),
        Column::Number("CPU vs one node"),
    ];
    let row = |((kind, place), row): (&(Kind, Place), &Measured)| {
        let alone = &measured[&(*kind, Place::Alone)];
        [
            name(*kind, *place),
            format!("{:.0}", row.requests_per_second()),
            format!("{:.1} %", row.refused_percent()),
            row.micros(0.5).to_string(),
            row.micros(0.99).to_string(),
            format!("{:.1}", row.cpu_micros_per_request()),
            format!("{:.0} %", 100.0 * row.requests_per_second() / alone.requests_per_second()),
            format!("{:.2}", cpu_ratio(measured, *kind, row)),
        ]
    };

    println!("{}", tollgate_table::render(columns, measured.iter().map(row), Style::Markdown));
}

fn name(kind: Kind, place: Place) -> String {
    let kind = match kind {
        Kind::Warm => "warm buckets",
        Kind::Cold => "cold buckets",
        Kind::Lone => "cold, one at a time",
        Kind::Hot => "one hot bucket",
    };

    let place = match place {
        Place::Alone => "one node",
        Place::Leader => "three nodes, via leader",
        Place::Any => "three nodes, via any",
        Place::Wrong => "three nodes, via follower",
    };

    format!("{kind}, {place}")
}
