//! The cost of each fault: units admitted beyond a limit, tokens lost, and how long clients wait. `cargo xtask chaos` runs it in a
//! release build and prints the table of `docs/reference/benchmarks.md`.
#![expect(clippy::print_stdout, reason = "the table is what this is for")]

use std::ops::Range;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;
use tollgate_test_support::cluster::{Cluster, Place, places};
use tollgate_test_support::namespaces::{self, Namespaces};
use tollgate_test_support::small_disk::SmallDisk;
use tollgate_test_support::wait::until;

use crate::disks;
use crate::history::now_ns;
use crate::load::Load;
use crate::machine::Machine;
use crate::probes::{Bucket, Probes};

/// Duration of a fault: longer than elections, leases and horizons do.
const FAULT: Duration = Duration::from_secs(5);

/// Time without a fault before each, and after it.
const CALM: Duration = Duration::from_secs(1);

/// For how long a process is stopped.
const STOPPED: Duration = Duration::from_secs(30);

/// Deadline of a node to hand over all that it leads, or to end.
const HANDED_OVER: Duration = Duration::from_secs(10);

/// The size of a disk that fills up.
const DISK_BYTES: u64 = 64 << 20;

/// The delay of each sync on a slow disk.
const SYNC_DELAY: Duration = Duration::from_millis(20);

/// Buckets of the limit `saved`, of one unit a day, and what is spent of each before the fault.
const SAVED: usize = 64;
const SAVED_BURST: u64 = 100;
const SPENT: u64 = 10;

/// The quota `daily` and the throttle `hourly`, which count the same requests. The first half of their users is idle
/// during the fault, and the others spend just before it.
const WINDOW_USERS: usize = 8;
const WINDOW_RATE: u64 = 1_000;
const WINDOW_SPENT: u64 = 300;

/// A bucket has returned its advance after this long.
const IDLE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Nothing,
    KillLeader,
    KillTwo,
    KillAll,
    StopLeader,
    CutLeader { with_clients: bool },
    Unheard,
    Deaf,
    Flapping,
    FullDisk,
    SlowDisk,
    Suspend,
    Clone,
    WallClocks,
    Drain,
    RollingRestart,
}

const FAULTS: [Fault; 17] = [
    Fault::Nothing,
    Fault::KillLeader,
    Fault::KillTwo,
    Fault::KillAll,
    Fault::StopLeader,
    Fault::CutLeader { with_clients: false },
    Fault::CutLeader { with_clients: true },
    Fault::Unheard,
    Fault::Deaf,
    Fault::Flapping,
    Fault::FullDisk,
    Fault::SlowDisk,
    Fault::Suspend,
    Fault::Clone,
    Fault::WallClocks,
    Fault::Drain,
    Fault::RollingRestart,
];

impl Fault {
    fn name(self) -> &'static str {
        match self {
            Self::Nothing => "none",
            Self::KillLeader => "`kill -9` of the busiest leader",
            Self::KillTwo => "`kill -9` of two nodes (gap measured from restart)",
            Self::KillAll => "`kill -9` of all nodes (gap measured from restart)",
            Self::StopLeader => "busiest leader paused for 30 s (SIGSTOP)",
            Self::CutLeader { with_clients: false } => "busiest leader partitioned",
            Self::CutLeader { with_clients: true } => "busiest leader partitioned, still receiving requests",
            Self::Unheard => "busiest leader's outbound peer traffic dropped",
            Self::Deaf => "busiest leader's inbound peer traffic dropped",
            Self::Flapping => "busiest leader's links flap ten times in 6 s",
            Self::FullDisk => "one node's disk full for 5 s",
            Self::WallClocks => "wall clocks step by ±1 h, then the busiest leader reboots",
            Self::SlowDisk => "one node's disk syncs delayed by 20 ms",
            Self::Suspend => "busiest leader suspended for 5 s, with its links down",
            Self::Clone => "busiest leader cloned, then the original killed",
            Self::Drain => "busiest leader drained",
            Self::RollingRestart => "rolling restart (SIGTERM)",
        }
    }

    fn needs_namespaces(self) -> bool {
        matches!(self, Self::CutLeader { .. } | Self::Unheard | Self::Deaf | Self::Flapping | Self::Suspend)
    }
}

/// A cluster under load, and what may be done to it.
struct Arena {
    cluster: Cluster,
    load: Load,
    probes: Probes,
    network: Option<Namespaces>,
    machines: Vec<Machine>,
    disk: Option<SmallDisk>,
}

/// A line of the table.
struct Cost {
    /// Buckets with a window in which more was admitted than their limit says.
    exceeded: usize,
    lost_of_ten_a_second: u64,
    lost_of_one_a_day: u64,
    lost_of_quota: u64,
    /// By idle and by active users.
    lost_of_throttle: [u64; 2],
    warm_gap: Duration,
    cold_gap: Duration,
}

impl Arena {
    /// `None` where this machine does not allow the fault.
    async fn open(fault: Fault) -> Option<Self> {
        let mut places = places(3);
        let (mut network, mut machines, mut disk) = (None, Vec::new(), None);
        if fault.needs_namespaces() {
            let made = Namespaces::make(3)?;
            places = made.places();
            network = Some(made);
        }
        if matches!(fault, Fault::WallClocks) {
            machines = (0..3).map(|_| Machine::make()).collect::<Option<_>>()?;
            places = places.into_iter().zip(&machines).map(|(place, machine)| machine.place(place)).collect();
        }
        if matches!(fault, Fault::FullDisk) {
            let mounted = SmallDisk::mount(DISK_BYTES)?;
            places[0].data = Some(mounted.path().join("data"));
            disk = Some(mounted);
        }
        if matches!(fault, Fault::SlowDisk) {
            places[0] = places[0].clone().with_slow_syncs(SYNC_DELAY)?;
        }
        let cluster = Cluster::of(&places).await;
        let saved = json!({"match": {"endpoint": "saved"}, "by": ["user"], "rate": 1, "per": "24h",
            "burst_limit": SAVED_BURST, "on_unavailable": "deny"});
        cluster.put_limit(1, "saved", saved).await;
        for (name, per) in [("daily", "1d"), ("hourly", "1h")] {
            let window = json!({"match": {"endpoint": "windows"}, "by": ["user"], "rate": WINDOW_RATE, "per": per});
            cluster.put_limit(1, name, window).await;
        }
        let load = Load::start(&cluster).await;
        for user in 0..SAVED {
            let body = json!({"endpoint": "saved", "labels": {"user": user.to_string()}, "cost": SPENT});
            let is_spent = async || {
                let answer = cluster.post(user % 3 + 1, "/v1/acquire", body.clone()).await;
                let is_exact = answer.status == 200
                    && answer.body["degraded"] == false
                    && answer.body["remaining"] == SAVED_BURST - SPENT;
                // The first commit can miss the deadline, and the request may still have been charged.
                if !is_exact {
                    cluster.call(1, Method::DELETE, &format!("/v1/buckets/saved?user={user}"), Value::Null).await;
                }
                is_exact
            };
            until("the bucket is charged once", HANDED_OVER, is_spent).await;
        }
        let probes = Probes::start(&cluster).await;
        Some(Self { cluster, load, probes, network, machines, disk })
    }

    /// Spends a part of each user's windows, one request at a time.
    async fn spend_windows(&self, users: Range<usize>) {
        for user in users {
            let body = json!({"endpoint": "windows", "labels": {"user": user.to_string()}});
            for _ in 0..WINDOW_SPENT {
                let response = self.cluster.post(user % 3 + 1, "/v1/acquire", body.clone()).await;
                assert_eq!(response.status, 200, "{response:?}");
            }
        }
    }

    /// Lets the fault happen and pass; returns since when a gap is of its making.
    async fn strike(&mut self, fault: Fault) -> u64 {
        let begun = now_ns();
        let leader = self.cluster.busiest().await;
        let others = namespaces::others(leader);
        match fault {
            Fault::Nothing | Fault::SlowDisk => sleep(FAULT).await,
            Fault::Suspend => self.suspend(leader).await,
            Fault::Clone => self.clone_node(leader).await,
            Fault::KillLeader => {
                self.cluster.kill(leader);
                sleep(FAULT).await;
                self.restart(&[leader]).await;
            }
            Fault::KillTwo => return self.kill_and_restart(&others).await,
            Fault::KillAll => return self.kill_and_restart(&[1, 2, 3]).await,
            Fault::StopLeader => {
                self.probes.ask_only(&others);
                self.cluster.pause(leader);
                sleep(STOPPED).await;
                self.cluster.resume(leader);
            }
            Fault::CutLeader { .. } | Fault::Unheard | Fault::Deaf | Fault::Flapping => {
                self.probes.ask_only(&others);
                self.break_network(fault, leader).await;
            }
            Fault::FullDisk => self.fill_disk().await,
            Fault::WallClocks => {
                for (node, step_s) in [(1, 3_600), (2, -3_600), (3, 3_600)] {
                    self.machines[node - 1].step_wall(step_s);
                }
                sleep(2 * CALM).await;
                self.cluster.kill(leader);
                self.machines[leader - 1].boot();
                sleep(FAULT).await;
                self.restart(&[leader]).await;
            }
            Fault::Drain => {
                self.drain(leader, Method::POST).await;
                let leads_nothing = async || self.cluster.leads(leader).await == 0;
                until("the drained node leads nothing", HANDED_OVER, leads_nothing).await;
                sleep(CALM).await;
                self.drain(leader, Method::DELETE).await;
                let leads_again = async || self.cluster.leads(leader).await > 0;
                until("the node leads again", HANDED_OVER, leads_again).await;
            }
            Fault::RollingRestart => {
                for node in 1..=3 {
                    assert_eq!(self.cluster.stop(node, HANDED_OVER).await.0, Some(0), "{}", self.cluster.log(node));
                    // As a load balancer does that asks for `/ready`.
                    self.probes.ask_only(&namespaces::others(node));
                    self.restart(&[node]).await;
                    self.probes.ask_only(&[1, 2, 3]);
                    sleep(CALM).await;
                }
            }
        }
        begun
    }

    /// The node runs again before its links do.
    async fn suspend(&mut self, node: usize) {
        let network = self.network.as_ref().expect("this fault has one");
        self.probes.ask_only(&namespaces::others(node));
        self.cluster.pause(node);
        network.cut(node);
        sleep(FAULT).await;
        self.cluster.resume(node);
        sleep(CALM).await;
        network.mend(node);
    }

    /// The clone is kept out while the original runs, and is found to be an old copy once that is gone.
    async fn clone_node(&mut self, node: usize) {
        self.probes.ask_only(&namespaces::others(node));
        self.cluster.pause(node);
        let place = Place { data: Some(self.cluster.copy_data(node)), ..places(1).remove(0) };
        self.cluster.resume(node);
        let clone = self.cluster.add(&place, &["--node", &node.to_string()]);
        self.cluster.start(clone);
        sleep(FAULT).await;
        self.cluster.kill(node);
        assert_eq!(self.cluster.ended(clone, HANDED_OVER).await, Some(2));
        self.restart(&[node]).await;
    }

    async fn kill_and_restart(&mut self, nodes: &[usize]) -> u64 {
        nodes.iter().for_each(|node| self.cluster.kill(*node));
        sleep(FAULT).await;
        let restarted = now_ns();
        self.restart(nodes).await;
        restarted
    }

    async fn restart(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.cluster.start(*node));
        self.cluster.ready().await;
    }

    /// `POST` has a node lead nothing, `DELETE` takes that back.
    async fn drain(&self, node: usize, method: Method) {
        let answer = self.cluster.call(node, method, &format!("/v1/cluster/nodes/{node}/drain"), Value::Null).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }

    async fn break_network(&self, fault: Fault, leader: usize) {
        let network = self.network.as_ref().expect("this fault has one");
        match fault {
            Fault::Unheard => network.make_unheard(leader, FAULT).await,
            Fault::Deaf => network.make_deaf(leader, FAULT).await,
            Fault::Flapping => network.flap(leader).await,
            _ => {
                if matches!(fault, Fault::CutLeader { with_clients: false }) {
                    self.load.keep_away(leader);
                }
                network.cut(leader);
                sleep(FAULT).await;
                network.mend(leader);
                self.load.come_back(leader);
            }
        }
    }

    async fn fill_disk(&self) {
        let disk = self.disk.as_ref().expect("this fault has one");
        disks::fill(&self.cluster, 1, disk).await;
        sleep(FAULT).await;
        disks::freed(&self.cluster, 1, disk).await;
    }
}

/// The cost of a fault, once it has passed and all answers are exact; `None` where this machine does not allow it.
async fn cost(fault: Fault) -> Option<Cost> {
    let mut arena = Arena::open(fault).await?;
    arena.spend_windows(0..WINDOW_USERS / 2).await;
    sleep(IDLE).await;
    arena.spend_windows(WINDOW_USERS / 2..WINDOW_USERS).await;
    let from = arena.strike(fault).await;
    arena.cluster.exact().await;
    arena.probes.ask_only(&[1, 2, 3]);
    sleep(CALM).await;
    let span = (from, now_ns());
    let Arena { cluster, load, probes, .. } = arena;
    let waits = probes.waits().await;
    let (_, violations) = load.judged().await;
    Some(Cost {
        exceeded: violations.len(),
        lost_of_ten_a_second: waits.most_lost(from),
        lost_of_one_a_day: most_lost(&cluster, "saved", 0..SAVED, SAVED_BURST - SPENT).await,
        lost_of_quota: most_lost(&cluster, "daily", 0..WINDOW_USERS, WINDOW_RATE - WINDOW_SPENT).await,
        lost_of_throttle: [
            most_lost(&cluster, "hourly", 0..WINDOW_USERS / 2, WINDOW_RATE - WINDOW_SPENT).await,
            most_lost(&cluster, "hourly", WINDOW_USERS / 2..WINDOW_USERS, WINDOW_RATE - WINDOW_SPENT).await,
        ],
        warm_gap: waits.longest(Bucket::Warm, span),
        cold_gap: waits.longest(Bucket::Cold, span),
    })
}

/// The most units that any of these users has lost, each of whom should have `expected` left.
async fn most_lost(cluster: &Cluster, limit: &str, users: Range<usize>, expected: u64) -> u64 {
    let mut most = 0;
    for user in users {
        let left = cluster.remaining(1, limit, &user.to_string()).await.as_u64().expect("the bucket can be read");
        most = most.max(expected.checked_sub(left).expect("nothing comes back within an hour"));
    }
    most
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it measures, for five minutes: cargo xtask chaos"]
async fn faults_cost_what_this_table_says() {
    println!(
        "| fault | over-admitted | tokens lost at 10/s | tokens lost at 1/day | quota lost | throttle lost, idle | throttle lost, active | warm gap, ms | cold gap, ms |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    let mut exceeded_in_all = 0;
    for fault in FAULTS {
        let Some(cost) = cost(fault).await else { continue };
        let Cost { exceeded, lost_of_ten_a_second, lost_of_one_a_day, lost_of_quota, warm_gap, cold_gap, .. } = cost;
        let [idle, active] = cost.lost_of_throttle;
        exceeded_in_all += exceeded;
        println!(
            "| {} | {exceeded} | {lost_of_ten_a_second} | {lost_of_one_a_day} | {lost_of_quota} | {idle} | {active} | {} | {} |",
            fault.name(),
            warm_gap.as_millis(),
            cold_gap.as_millis(),
        );
    }
    assert_eq!(exceeded_in_all, 0, "a limit was exceeded");
}
