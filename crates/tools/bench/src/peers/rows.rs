//! The rows of the comparison: each a workload, a peer and a target.

use crate::traffic::keys::Users;
use crate::traffic::workload::{Algorithm, Call, Limit, Topology, Workload};

pub(crate) struct Row {
    /// The name for `--rows`.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) workload: Workload,
    pub(crate) peer: Peer,
    /// The highest acceptable ratio of Tollgate's CPU to the peer's.
    pub(crate) target: Option<f64>,
}

impl Row {
    /// A floor applies where Tollgate is compared with another product.
    pub(crate) fn has_floor(&self) -> bool {
        !matches!(self.peer, Peer::Tollgate { .. })
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Peer {
    /// throttlecrab over HTTP.
    Throttlecrab,
    /// Redis without persistence, running `gcra.lua`.
    Lua,
    /// Redis without persistence, running its native fixed-window command.
    Increx,
    /// The same with `appendfsync always`.
    DurableIncrex,
    /// The Python package `limits` on Redis.
    PythonLimits,
    /// nginx as a plain reverse proxy.
    Nginx,
    /// The measured binary on a simpler workload.
    Tollgate { title: &'static str, workload: &'static Workload },
}

impl Peer {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Throttlecrab => "throttlecrab",
            Self::Lua => "Redis Lua",
            Self::Increx => "Redis INCREX",
            Self::DurableIncrex => "Redis INCREX, fsync",
            Self::PythonLimits => "limits on Redis",
            Self::Nginx => "nginx",
            Self::Tollgate { title, .. } => title,
        }
    }
}

pub(crate) static ROWS: [Row; 21] = [
    Row { name: "one", title: "One limit, 10,000 users", workload: ONE, peer: Peer::Throttlecrab, target: Some(0.75) },
    Row {
        name: "inline",
        title: "One inline limit",
        workload: Workload { call: Call::Inline, ..ONE },
        peer: Peer::Throttlecrab,
        target: Some(0.85),
    },
    Row {
        name: "three",
        title: "Three limits: global, org, user",
        workload: THREE,
        peer: Peer::Lua,
        target: Some(0.6),
    },
    Row {
        name: "zipf",
        title: "Tier basic, 100,000 users by Zipf",
        workload: Workload {
            limits: &[BASIC],
            tier: Some("basic"),
            users: Users::Zipf(100_000),
            expects_denials: true,
            ..ONE
        },
        peer: Peer::Lua,
        target: Some(1.0),
    },
    Row {
        name: "sliding",
        title: "Sliding window, 100,000 users",
        workload: Workload { limits: &[SLIDING], users: Users::Uniform(100_000), ..ONE },
        peer: Peer::Lua,
        target: Some(1.1),
    },
    Row {
        name: "quota",
        title: "Daily quota, 200,000 users",
        workload: QUOTA,
        peer: Peer::DurableIncrex,
        target: Some(1.4),
    },
    Row {
        name: "small-quota",
        title: "Quota of 60, every unit committed",
        workload: SMALL_QUOTA,
        peer: Peer::DurableIncrex,
        target: None,
    },
    Row {
        name: "many",
        title: "Batches of 100, one limit",
        workload: Workload { call: Call::Many, ..ONE },
        peer: Peer::Increx,
        target: Some(0.6),
    },
    Row {
        name: "many-three",
        title: "Batches of 100, three limits",
        workload: Workload { call: Call::Many, ..THREE },
        peer: Peer::Lua,
        target: Some(0.12),
    },
    Row {
        name: "frames",
        title: "Binary frames of 100, one limit",
        workload: Workload { call: Call::Frames, ..ONE },
        peer: Peer::Increx,
        target: Some(0.25),
    },
    Row {
        name: "cluster-one",
        title: "Three nodes, one limit",
        workload: Workload { topology: Topology::ThreeNodes, ..ONE },
        peer: Peer::DurableIncrex,
        target: Some(1.7),
    },
    Row {
        name: "cluster-three",
        title: "Three nodes, three limits",
        workload: Workload { topology: Topology::ThreeNodes, ..THREE },
        peer: Peer::Lua,
        target: Some(1.0),
    },
    Row {
        name: "cluster-quota",
        title: "Three nodes, daily quota",
        workload: Workload { topology: Topology::ThreeNodes, ..QUOTA },
        peer: Peer::DurableIncrex,
        target: Some(2.2),
    },
    Row {
        name: "cluster-small-quota",
        title: "Three nodes, quota of 60",
        workload: Workload { topology: Topology::ThreeNodes, ..SMALL_QUOTA },
        peer: Peer::DurableIncrex,
        target: None,
    },
    Row {
        name: "flood-global",
        title: "Three nodes, global limit exhausted",
        workload: Workload { limits: &[SMALL_GLOBAL, ORG, USER], ..FLOOD },
        peer: Peer::Lua,
        target: None,
    },
    Row {
        name: "flood-orgs",
        title: "Three nodes, org limits exhausted",
        workload: Workload { limits: &[GLOBAL, SMALL_ORG, USER], ..FLOOD },
        peer: Peer::Lua,
        target: None,
    },
    Row {
        name: "tls",
        title: "TLS, open connections",
        workload: Workload { topology: Topology::OneNodeWithTls, ..ONE },
        peer: Peer::Tollgate { title: "Tollgate, plain HTTP", workload: &ONE },
        target: Some(1.3),
    },
    Row {
        name: "200-limits",
        title: "200 limits, three match",
        workload: Workload { unmatched_limits: 197, ..THREE },
        peer: Peer::Tollgate { title: "Tollgate, three limits", workload: &THREE },
        target: Some(1.2),
    },
    Row {
        name: "python",
        title: "Python client (client CPU)",
        workload: Workload { limits: &[UNREACHABLE], users: Users::Warm(1), call: Call::Python, ..ONE },
        peer: Peer::PythonLimits,
        target: Some(0.5),
    },
    Row { name: "llm", title: "LLM proxy, one call", workload: LLM, peer: Peer::Nginx, target: Some(3.5) },
    Row {
        name: "llm-long",
        title: "LLM proxy, prompt of 100 kB",
        workload: Workload { call: Call::Completion { context_bytes: 100_000 }, ..LLM },
        peer: Peer::Nginx,
        target: None,
    },
];

pub(crate) const ONE: Workload = Workload {
    limits: &[USER],
    unmatched_limits: 0,
    tier: None,
    users: Users::Warm(10_000),
    expects_denials: false,
    call: Call::Acquire,
    topology: Topology::OneNode,
};
pub(crate) const THREE: Workload = Workload { limits: &[GLOBAL, ORG, USER], ..ONE };
const FLOOD: Workload = Workload { topology: Topology::ThreeNodes, expects_denials: true, ..THREE };
const QUOTA: Workload = Workload { limits: &[DAILY], users: Users::Uniform(200_000), ..ONE };
const SMALL_QUOTA: Workload = Workload { limits: &[Limit { rate: 60, ..DAILY }], ..QUOTA };
const LLM: Workload =
    Workload { limits: &[], users: Users::Distinct, call: Call::Completion { context_bytes: 0 }, ..ONE };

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

// The warm-up exhausts each of these. It then admits a thousand decisions a second over all its buckets.
const SMALL_GLOBAL: Limit = Limit { algorithm: Algorithm::TokenBucket { burst: 1_000 }, rate: 60_000, ..GLOBAL };
const SMALL_ORG: Limit = Limit { algorithm: Algorithm::TokenBucket { burst: 50 }, rate: 600, ..ORG };

/// The built-in tier of this name.
const BASIC: Limit = Limit { name: "basic", algorithm: Algorithm::TokenBucket { burst: 20 }, rate: 100, ..USER };
const SLIDING: Limit = Limit { name: "sliding", algorithm: Algorithm::SlidingWindow, rate: 600, ..USER };
const DAILY: Limit =
    Limit { name: "daily", algorithm: Algorithm::FixedWindow, rate: 1_000, period_seconds: 86_400, ..USER };
/// The rate that `client.py` gives to `limits`.
const UNREACHABLE: Limit =
    Limit { algorithm: Algorithm::TokenBucket { burst: 100_000_000 }, rate: 100_000_000, period_seconds: 1, ..USER };
