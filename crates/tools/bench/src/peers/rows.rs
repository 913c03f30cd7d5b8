//! The rows of the comparison: each a workload, a peer and a target.

use std::sync::LazyLock;

use crate::traffic::keys::Users;
use crate::traffic::redis_peer::{Durability, Method};
use crate::traffic::workload::{Algorithm, Call, Limit, Topology, Workload};

/// The target of every common limit.
const COMMON_TARGET: f64 = 1.5;
/// The target of the rows that must stay ahead of their peers.
const AHEAD: Option<f64> = Some(1.0);

/// All rows, in the order of their groups.
pub(crate) static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let on_one_node = common_limits();
    let on_three_nodes = on_one_node.each_ref().map(replicated);
    on_one_node.into_iter().chain(on_three_nodes).chain(others()).collect()
});

pub(crate) struct Row {
    /// The name for `--rows`.
    pub(crate) name: String,
    pub(crate) title: &'static str,
    pub(crate) group: Group,
    pub(crate) workload: Workload,
    pub(crate) peer: Peer,
    /// The highest acceptable ratio of Tollgate's CPU to the peer's.
    pub(crate) target: Option<f64>,
}

/// The rows of one table.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Group {
    CommonOnOneNode,
    CommonOnThreeNodes,
    Other,
}

impl Group {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::CommonOnOneNode => "Common limits on one node",
            Self::CommonOnThreeNodes => "Common limits on three nodes",
            Self::Other => "Large limits, the Python client and the LLM proxy",
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Peer {
    Redis(Method, Durability),
    /// throttlecrab over HTTP.
    Throttlecrab,
    /// The Python package `limits` on Redis with `appendfsync always`.
    PythonLimits,
    /// nginx as a plain reverse proxy.
    Nginx,
}

impl Peer {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Redis(Method::Increx, Durability::Memory) => "Redis INCREX",
            Self::Redis(Method::Increx, Durability::Fsync) => "Redis INCREX, fsync",
            Self::Redis(Method::Increx, Durability::Replicated) => "3 Redis INCREX, fsync",
            Self::Redis(Method::Script | Method::CounterScript, Durability::Memory) => "Redis Lua",
            Self::Redis(Method::Script | Method::CounterScript, Durability::Fsync) => "Redis Lua, fsync",
            Self::Redis(Method::Script | Method::CounterScript, Durability::Replicated) => "3 Redis Lua, fsync",
            Self::Redis(Method::Incr, Durability::Memory) => "Redis INCR",
            Self::Redis(Method::Incr, Durability::Fsync) => "Redis INCR, fsync",
            Self::Redis(Method::Incr, Durability::Replicated) => "3 Redis INCR, fsync",
            Self::Throttlecrab => "throttlecrab",
            Self::PythonLimits => "limits on Redis, fsync",
            Self::Nginx => "nginx",
        }
    }
}

/// The limits on the front pages of Flask-Limiter, express-rate-limit, redis-cell and Envoy.
fn common_limits() -> [Row; 12] {
    let row = |name: &str, title, workload, method| Row {
        name: name.to_owned(),
        title,
        group: Group::CommonOnOneNode,
        workload,
        peer: Peer::Redis(method, Durability::Fsync),
        target: Some(COMMON_TARGET),
    };
    let paced = |workload| Workload { per_second: Some(1_000), ..workload };
    [
        row("fixed-5", "Fixed window, 5 a minute", FIXED_5, Method::Increx),
        row("fixed-100", "Fixed window, 100 in 15 minutes", FIXED_100, Method::Increx),
        row("two-windows", "200 a day and 50 an hour", TWO_WINDOWS, Method::Script),
        row("bucket", "Token bucket, 30 a minute, burst 15", BUCKET, Method::Script),
        row("inline", "Inline sliding window, 100 a minute", INLINE, Method::Increx),
        row("increx", "INCREX, 100 in 15 minutes", Workload { call: Call::Increx, ..FIXED_100 }, Method::Increx),
        row("incr", "INCR and EXPIRE, 100 in 15 minutes", Workload { call: Call::Incr, ..FIXED_100 }, Method::Incr),
        row(
            "script",
            "Counter script, 100 in 15 minutes",
            Workload { call: Call::Script, ..FIXED_100 },
            Method::CounterScript,
        ),
        row(
            "throttle",
            "CL.THROTTLE, 30 a minute, burst 15",
            Workload { call: Call::Throttle, ..BUCKET },
            Method::Script,
        ),
        row("paced-fixed-5", "Paced: 5 a minute", paced(FIXED_5), Method::Increx),
        row("paced-fixed-100", "Paced: 100 in 15 minutes", paced(FIXED_100), Method::Increx),
        row("paced-two-windows", "Paced: 200 a day and 50 an hour", paced(TWO_WINDOWS), Method::Script),
    ]
}

fn replicated(row: &Row) -> Row {
    let Peer::Redis(method, _) = row.peer else { unreachable!("the peer of a common limit is Redis") };
    Row {
        name: format!("cluster-{}", row.name),
        group: Group::CommonOnThreeNodes,
        workload: on_three_nodes(row.workload),
        peer: Peer::Redis(method, Durability::Replicated),
        ..*row
    }
}

fn others() -> [Row; 12] {
    let row = |name: &str, title, workload, peer, target| Row {
        name: name.to_owned(),
        title,
        group: Group::Other,
        workload,
        peer,
        target,
    };
    let [lua, increx] = [Method::Script, Method::Increx].map(|method| Peer::Redis(method, Durability::Memory));
    let durable_increx = Peer::Redis(Method::Increx, Durability::Fsync);
    let python = Workload { call: Call::Python, ..FIXED_100 };
    [
        row("one", "One limit, 10,000 users", ONE, Peer::Throttlecrab, AHEAD),
        row("three", "Three limits: global, org, user", THREE, lua, AHEAD),
        row("zipf", "Tier basic, 100,000 users by Zipf", ZIPF, lua, AHEAD),
        row("sliding", "Sliding window, 100,000 users", SLIDING, lua, AHEAD),
        row("quota", "Daily quota, 200,000 users", QUOTA, durable_increx, None),
        row("many", "Batches of 100, one limit", Workload { call: Call::Many, ..ONE }, increx, AHEAD),
        row("many-three", "Batches of 100, three limits", Workload { call: Call::Many, ..THREE }, lua, AHEAD),
        row("cluster-one", "Three nodes, one limit", on_three_nodes(ONE), durable_increx, None),
        row("cluster-three", "Three nodes, three limits", on_three_nodes(THREE), lua, None),
        row("cluster-quota", "Three nodes, daily quota", on_three_nodes(QUOTA), durable_increx, None),
        row("python", "Python client's CPU, 100 in 15 minutes", python, Peer::PythonLimits, None),
        row("llm", "LLM proxy, one call", LLM, Peer::Nginx, None),
    ]
}

fn on_three_nodes(workload: Workload) -> Workload {
    Workload { topology: Topology::ThreeNodes, ..workload }
}

const VISITORS: Workload = Workload { users: Users::Visitors(None), may_deny: true, ..ONE };
const FIXED_5: Workload = Workload { limits: &[window("minute", 5, 60)], ..VISITORS };
const FIXED_100: Workload = Workload { limits: &[window("quarter", 100, 900)], ..VISITORS };
pub(crate) const TWO_WINDOWS: Workload =
    Workload { limits: &[window("day", 200, 86_400), window("hour", 50, 3_600)], ..VISITORS };
pub(crate) const BUCKET: Workload =
    Workload { limits: &[Limit { algorithm: Algorithm::TokenBucket { burst: 15 }, rate: 30, ..USER }], ..VISITORS };
/// The Python decorators send this for `"100/minute"`.
const INLINE: Workload = Workload {
    limits: &[Limit { algorithm: Algorithm::SlidingWindow, rate: 100, ..USER }],
    call: Call::Inline,
    ..VISITORS
};

pub(crate) const ONE: Workload = Workload {
    limits: &[USER],
    unmatched_limits: 0,
    tier: None,
    users: Users::Warm(10_000),
    may_deny: false,
    per_second: None,
    call: Call::Acquire,
    topology: Topology::OneNode,
};
pub(crate) const THREE: Workload = Workload { limits: &[GLOBAL, ORG, USER], ..ONE };
const ZIPF: Workload =
    Workload { limits: &[BASIC], tier: Some("basic"), users: Users::Zipf(100_000), may_deny: true, ..ONE };
const SLIDING: Workload = Workload {
    limits: &[Limit { name: "sliding", algorithm: Algorithm::SlidingWindow, rate: 600, ..USER }],
    users: Users::Uniform(100_000),
    ..ONE
};
const QUOTA: Workload = Workload { limits: &[window("daily", 1_000, 86_400)], users: Users::Uniform(200_000), ..ONE };
pub(crate) const LLM: Workload =
    Workload { limits: &[], users: Users::Distinct, call: Call::Completion { context_bytes: 0 }, ..ONE };

const fn window(name: &'static str, rate: u64, period_seconds: u64) -> Limit {
    Limit { name, algorithm: Algorithm::FixedWindow, rate, period_seconds, ..USER }
}

// Over all its buckets, each of these admits ten million decisions a second. The period is a minute, so that the
// counters of `INCREX` do not expire during a measurement.
const USER: Limit = Limit {
    name: "user",
    by: Some("user"),
    algorithm: Algorithm::TokenBucket { burst: 1_000 },
    rate: 60_000,
    period_seconds: 60,
};
const ORG: Limit = Limit {
    name: "org",
    by: Some("org"),
    algorithm: Algorithm::TokenBucket { burst: 100_000 },
    rate: 6_000_000,
    ..USER
};
const GLOBAL: Limit = Limit {
    name: "global",
    by: None,
    algorithm: Algorithm::TokenBucket { burst: 10_000_000 },
    rate: 600_000_000,
    ..USER
};

/// The built-in tier of this name.
const BASIC: Limit = Limit { name: "basic", algorithm: Algorithm::TokenBucket { burst: 20 }, rate: 100, ..USER };
