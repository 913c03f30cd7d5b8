//! The rows of the comparison: each a workload and a peer.

use std::sync::LazyLock;

use crate::traffic::keys::Users;
use crate::traffic::redis_peer::{Durability, Method};
use crate::traffic::workload::{Algorithm, Call, Limit, Topology, Workload};

/// All rows, in the order of their groups.
pub(crate) static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let mut rows = paced();
    rows.extend(paced().iter().chain(&paced_beside_global()).map(replicated));
    rows.extend(saturated());
    rows.extend(saturated().iter().map(replicated));
    rows.extend(others());
    rows
});

pub(crate) struct Row {
    /// The name for `--rows`.
    pub(crate) name: String,
    pub(crate) title: &'static str,
    pub(crate) group: Group,
    pub(crate) workload: Workload,
    pub(crate) peer: Peer,
}

/// The rows of one table.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Group {
    PacedOnOneNode,
    PacedOnThreeNodes,
    SaturatedOnOneNode,
    SaturatedOnThreeNodes,
    Other,
}

impl Group {
    /// The heading of its table.
    pub(crate) fn heading(self) -> &'static str {
        match self {
            Self::PacedOnOneNode => "Latency on one node",
            Self::PacedOnThreeNodes => "Latency on three nodes",
            Self::SaturatedOnOneNode => "Throughput on one node",
            Self::SaturatedOnThreeNodes => "Throughput on three nodes",
            Self::Other => "Large limits, the Python client and the LLM proxy",
        }
    }

    /// The caption of its bars in the chart of CPU.
    pub(crate) fn caption(self) -> &'static str {
        match self {
            Self::PacedOnOneNode => "One node, 1,000 requests a second",
            Self::PacedOnThreeNodes => "Three nodes, 1,000 requests a second",
            Self::SaturatedOnOneNode => "One node, saturated",
            Self::SaturatedOnThreeNodes => "Three nodes, saturated",
            Self::Other => self.heading(),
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
            Self::Redis(Method::Incr, Durability::Memory) => "Redis INCR",
            Self::Redis(Method::Incr, Durability::Fsync) => "Redis INCR, fsync",
            Self::Redis(Method::Incr, Durability::Replicated) => "3 Redis INCR, fsync",
            Self::Redis(_, Durability::Memory) => "Redis Lua",
            Self::Redis(_, Durability::Fsync) => "Redis Lua, fsync",
            Self::Redis(_, Durability::Replicated) => "3 Redis Lua, fsync",
            Self::Throttlecrab => "throttlecrab",
            Self::PythonLimits => "limits on Redis, fsync",
            Self::Nginx => "nginx",
        }
    }
}

/// The limits on the front pages of Flask-Limiter, express-rate-limit and Envoy, at a rate that services have.
fn paced() -> Vec<Row> {
    let new_visitors = Workload { users: Users::Distinct, may_deny: false, ..FIXED_100 };
    let rows = [
        paced_row("fixed-100", "Fixed window, 100 in 15 minutes", FIXED_100, Method::Increx),
        paced_row("bucket", "Token bucket, 100 in 15 minutes", BUCKET_100, Method::Gcra),
        paced_row("inline", "Inline limit, 100 in 15 minutes", INLINE_100, Method::Increx),
        paced_row("fixed-5", "Fixed window, 5 a minute", FIXED_5, Method::Increx),
        paced_row("two-windows", "200 a day and 50 an hour", TWO_WINDOWS, Method::Windows),
        paced_row("new", "100 in 15 minutes, only new visitors", new_visitors, Method::Increx),
    ];
    rows.into_iter().chain(at_either_load(paced_row)).collect()
}

/// Only a cluster runs these, because their subject is a request that spans leaders.
fn paced_beside_global() -> [Row; 2] {
    [
        paced_row("global", "100 in 15 minutes and a global limit", BESIDE_GLOBAL, Method::WindowAndGcra),
        paced_row("slices", "The same, global limit with slices", BESIDE_SLICES, Method::WindowAndGcra),
    ]
}

fn saturated() -> Vec<Row> {
    let row =
        |name: &str, title, workload, method| common_row(Group::SaturatedOnOneNode, name, title, workload, method);
    let called_by = |call| Workload { call, ..FIXED_100 };
    let at_capacity = Workload { connections: Some(512), ..FIXED_100 };
    let throttle = Workload { call: Call::Throttle, ..BUCKET };
    let rows = [
        row("capacity", "100 in 15 minutes, 512 connections", at_capacity, Method::Increx),
        row("fixed-100", "Fixed window, 100 in 15 minutes", FIXED_100, Method::Increx),
        row("fixed-5", "Fixed window, 5 a minute", FIXED_5, Method::Increx),
        row("increx", "INCREX, 100 in 15 minutes", called_by(Call::Increx), Method::Increx),
        row("incr", "INCR and EXPIRE, 100 in 15 minutes", called_by(Call::Incr), Method::Incr),
        row("script", "Counter script, 100 in 15 minutes", called_by(Call::Script), Method::CounterScript),
        row("throttle", "CL.THROTTLE, 30 a minute, burst 15", throttle, Method::Gcra),
    ];
    rows.into_iter().chain(at_either_load(row)).collect()
}

/// The rows that run both paced and saturated, as `row` makes them.
fn at_either_load(row: impl Fn(&str, &'static str, Workload, Method) -> Row) -> [Row; 3] {
    [
        row("interleaved", "100 in 15 minutes, interleaved visitors", INTERLEAVED, Method::Increx),
        row("monthly", "1,000 a month and 5 a second", MONTHLY, Method::WindowAndGcra),
        row("exact", "1,000 a day, max_loss 0", EXACT, Method::Increx),
    ]
}

fn paced_row(name: &str, title: &'static str, workload: Workload, method: Method) -> Row {
    let workload = Workload { per_second: PACE, ..workload };
    common_row(Group::PacedOnOneNode, &format!("paced-{name}"), title, workload, method)
}

/// One node beside a Redis that syncs every write.
fn common_row(group: Group, name: &str, title: &'static str, workload: Workload, method: Method) -> Row {
    Row { name: name.to_owned(), title, group, workload, peer: Peer::Redis(method, Durability::Fsync) }
}

/// The same row on three nodes, beside three Redis servers.
fn replicated(row: &Row) -> Row {
    let Peer::Redis(method, _) = row.peer else { unreachable!("the peer of a common limit is Redis") };
    Row {
        name: format!("cluster-{}", row.name),
        title: row.title,
        group: if row.workload.per_second.is_some() { Group::PacedOnThreeNodes } else { Group::SaturatedOnThreeNodes },
        workload: on_three_nodes(row.workload),
        peer: Peer::Redis(method, Durability::Replicated),
    }
}

fn others() -> [Row; 12] {
    let row =
        |name: &str, title, workload, peer| Row { name: name.to_owned(), title, group: Group::Other, workload, peer };
    let [lua, increx] = [Method::Gcra, Method::Increx].map(|method| Peer::Redis(method, Durability::Memory));
    let durable_increx = Peer::Redis(Method::Increx, Durability::Fsync);
    let python = Workload { call: Call::Python, ..FIXED_100 };
    [
        row("one", "One limit, 10,000 users", ONE, Peer::Throttlecrab),
        row("three", "Three limits: global, org, user", THREE, lua),
        row("zipf", "Tier basic, 100,000 users by Zipf", ZIPF, lua),
        row("sliding", "Sliding window, 100,000 users", SLIDING, lua),
        row("quota", "Daily quota, 200,000 users", QUOTA, durable_increx),
        row("many", "Batches of 100, one limit", Workload { call: Call::Many, ..ONE }, increx),
        row("many-three", "Batches of 100, three limits", Workload { call: Call::Many, ..THREE }, lua),
        row("cluster-one", "Three nodes, one limit", on_three_nodes(ONE), durable_increx),
        row("cluster-three", "Three nodes, three limits", on_three_nodes(THREE), lua),
        row("python", "Python client's CPU, 100 in 15 minutes", python, Peer::PythonLimits),
        row("llm", "LLM proxy, one call", LLM, Peer::Nginx),
        row("llm-budget", "LLM proxy, with a price and a budget", LLM_WITH_BUDGET, Peer::Nginx),
    ]
}

fn on_three_nodes(workload: Workload) -> Workload {
    Workload { topology: Topology::ThreeNodes, ..workload }
}

/// Requests a second in a paced row.
const PACE: Option<u32> = Some(1_000);

const VISITORS: Workload = Workload { users: Users::Visitors { log: None, copies: 1 }, may_deny: true, ..ONE };
const FIXED_5: Workload = Workload { limits: &[window("minute", 5, 60)], ..VISITORS };
const FIXED_100: Workload = Workload { limits: &[QUARTER], ..VISITORS };
pub(crate) const PACED_FIXED_100: Workload = Workload { per_second: PACE, ..FIXED_100 };
const INTERLEAVED: Workload = Workload { users: Users::Visitors { log: None, copies: 64 }, ..FIXED_100 };
const BUCKET_100: Workload =
    Workload { limits: &[Limit { algorithm: Algorithm::TokenBucket { burst: 100 }, ..QUARTER }], ..VISITORS };
pub(crate) const BESIDE_GLOBAL: Workload = Workload { limits: &[QUARTER, TOTAL], ..VISITORS };
const BESIDE_SLICES: Workload = Workload { limits: &[QUARTER, Limit { has_slices: true, ..TOTAL }], ..VISITORS };
pub(crate) const TWO_WINDOWS: Workload =
    Workload { limits: &[window("day", 200, 86_400), window("hour", 50, 3_600)], ..VISITORS };
pub(crate) const MONTHLY: Workload =
    Workload { limits: &[window("monthly", 1_000, MONTH_SECONDS), SECOND], ..VISITORS };
/// It states `max_loss`, so that a baseline with another default gives the same guarantee.
const EXACT: Workload = Workload { limits: &[Limit { max_loss: Some(0), ..DAILY }], ..VISITORS };
pub(crate) const BUCKET: Workload =
    Workload { limits: &[Limit { algorithm: Algorithm::TokenBucket { burst: 15 }, rate: 30, ..USER }], ..VISITORS };
/// The Python decorators send a sliding window.
const INLINE_100: Workload =
    Workload { limits: &[Limit { algorithm: Algorithm::SlidingWindow, ..QUARTER }], call: Call::Inline, ..VISITORS };

pub(crate) const ONE: Workload = Workload {
    limits: &[USER],
    tier: None,
    users: Users::Warm(10_000),
    may_deny: false,
    per_second: None,
    connections: None,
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
const QUOTA: Workload = Workload { limits: &[DAILY], users: Users::Uniform(200_000), ..ONE };
pub(crate) const LLM: Workload =
    Workload { limits: &[], users: Users::Distinct, call: Call::Completion { context_bytes: 0 }, ..ONE };
/// $10,000 a month for each user, which the longest measurement does not spend.
pub(crate) const LLM_WITH_BUDGET: Workload =
    Workload { limits: &[window("budget", 10_000_000_000, MONTH_SECONDS)], ..LLM };

const fn window(name: &'static str, rate: u64, period_seconds: u64) -> Limit {
    Limit { name, algorithm: Algorithm::FixedWindow, rate, period_seconds, ..USER }
}

const QUARTER: Limit = window("quarter", 100, 900);
const DAILY: Limit = window("daily", 1_000, 86_400);

/// The length of `month` in a rate without a calendar.
const MONTH_SECONDS: u64 = 30 * 86_400;

/// A slower contender sees more refills. At a higher rate, it would deny a visibly smaller share of a saturated row.
const SECOND: Limit =
    Limit { name: "second", algorithm: Algorithm::TokenBucket { burst: 5 }, rate: 5, period_seconds: 1, ..USER };

/// Ten times the load of a paced row.
const TOTAL: Limit = Limit {
    name: "total",
    by: None,
    algorithm: Algorithm::TokenBucket { burst: 10_000 },
    rate: 10_000,
    period_seconds: 1,
    has_slices: false,
    max_loss: None,
};

// Over all its buckets, each of these admits ten million decisions a second. The period is a minute, so that the
// counters of `INCREX` do not expire during a measurement.
const USER: Limit = Limit {
    name: "user",
    by: Some("user"),
    algorithm: Algorithm::TokenBucket { burst: 1_000 },
    rate: 60_000,
    period_seconds: 60,
    has_slices: false,
    max_loss: None,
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::comparison::tests::row;

    fn config(name: &str) -> Value {
        row(name).workload.config()
    }

    #[test]
    fn only_the_exact_quota_overrides_max_loss() {
        let mut expected = config("quota");
        assert_eq!(expected["limits"][0].get("max_loss"), None);
        expected["limits"][0]["max_loss"] = json!(0);
        assert_eq!(config("cluster-paced-exact"), expected);
    }

    #[test]
    fn the_rows_with_a_global_limit_differ_only_in_its_slices() {
        let mut expected = config("cluster-paced-global");
        assert_eq!((&expected["limits"][1]["by"], expected["limits"][1].get("slices")), (&json!([]), None));
        expected["limits"][1]["slices"] = json!({});
        assert_eq!(config("cluster-paced-slices"), expected);
    }
}
