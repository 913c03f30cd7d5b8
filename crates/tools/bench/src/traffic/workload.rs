//! The limits and traffic of a row. Tollgate's configuration and every contender's requests derive from it.

use serde_json::{Value, json};

use super::keys::Users;

/// The endpoint of all requests.
pub(crate) const ENDPOINT: &str = "bench";

#[derive(Clone, Copy)]
pub(crate) struct Workload {
    /// The limits that every request matches.
    pub(crate) limits: &'static [Limit],
    /// The label `tier` of the requests. If set, the limits match on it instead of the endpoint.
    pub(crate) tier: Option<&'static str>,
    pub(crate) users: Users,
    /// Whether the traffic can exhaust buckets.
    pub(crate) may_deny: bool,
    /// Requests a second in an open loop; `None` saturates the servers.
    pub(crate) per_second: Option<u32>,
    /// `None` for the usual 64, or 16 for batches.
    pub(crate) connections: Option<usize>,
    pub(crate) call: Call,
    pub(crate) topology: Topology,
}

#[derive(Clone, Copy)]
pub(crate) struct Limit {
    pub(crate) name: &'static str,
    /// The label that selects the bucket; `None` for a single bucket.
    pub(crate) by: Option<&'static str>,
    pub(crate) algorithm: Algorithm,
    pub(crate) rate: u64,
    pub(crate) period_seconds: u64,
    /// Whether nodes decide from slices of the bucket, with the default settings.
    pub(crate) has_slices: bool,
    /// Units that a crash may cost a bucket; `None` for the default of the measured build.
    pub(crate) max_loss: Option<u64>,
}

#[derive(Clone, Copy)]
pub(crate) enum Algorithm {
    TokenBucket { burst: u64 },
    SlidingWindow,
    FixedWindow,
}

/// How decisions are requested from Tollgate.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Call {
    /// `POST /v1/acquire`.
    Acquire,
    /// The same, with the limit in the request instead of the configuration.
    Inline,
    /// `POST /v1/acquire_many`.
    Many,
    /// `POST /v1/pipeline`.
    Frames,
    /// `INCREX` over RESP.
    Increx,
    /// `CL.THROTTLE` over RESP.
    Throttle,
    /// `INCR` and `EXPIRE NX` in one round trip, as Rails sends them.
    Incr,
    /// `HINCRBY` of one field and `HSET` of three others, in one round trip.
    Hash,
    /// `EVALSHA` of `counter.lua`.
    Script,
    /// The Python client's `acquire`.
    Python,
    /// A chat completion through the LLM proxy, with this much prose after its question.
    Completion { context_bytes: usize },
}

#[derive(Clone, Copy)]
pub(crate) enum Topology {
    OneNode,
    OneNodeWithTls,
    ThreeNodes,
}

impl Workload {
    /// Decisions in one round trip.
    pub(crate) fn batch(&self) -> usize {
        if matches!(self.call, Call::Many | Call::Frames) { 100 } else { 1 }
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.unwrap_or(if self.batch() == 1 { 64 } else { 16 })
    }

    pub(crate) fn uses_resp(&self) -> bool {
        matches!(self.call, Call::Increx | Call::Throttle | Call::Incr | Call::Hash | Call::Script)
    }

    pub(crate) fn needs_provider(&self) -> bool {
        matches!(self.call, Call::Completion { .. })
    }

    /// The limit of a workload of completions, which counts `cost_micros`. Only with one does the model have a price.
    pub(crate) fn budget(&self) -> Option<&'static Limit> {
        self.limits.first().filter(|_| self.needs_provider())
    }

    pub(crate) fn nodes(&self) -> usize {
        if matches!(self.topology, Topology::ThreeNodes) { 3 } else { 1 }
    }

    /// The configuration of a node: the defaults, and the limits that the requests do not carry.
    pub(crate) fn config(&self) -> Value {
        let is_configured = self.call != Call::Inline && !self.uses_resp();
        let matched = self.limits.iter().filter(|_| is_configured).map(|limit| {
            let mut document = limit.parameters();
            document["name"] = json!(limit.name);
            document["by"] = json!(limit.by.as_slice());
            document["match"] = self.tier.map_or_else(|| json!({"endpoint": ENDPOINT}), |tier| json!({"tier": tier}));
            if self.budget().is_some() {
                document["match"] = json!({"endpoint": "llm/*"});
                document["unit"] = json!("cost_micros");
            }
            if limit.has_slices {
                document["slices"] = json!({});
            }
            if let Some(max_loss) = limit.max_loss {
                document["max_loss"] = json!(max_loss);
            }
            document
        });
        let limits: Vec<Value> = matched.collect();
        json!({"rate_limits": {}, "limits": limits, "log": {"filter": "error"}})
    }

    /// The same for a measurement in which every request must get a decision, even after a slow disk sync.
    pub(crate) fn patient_config(&self) -> Value {
        let mut config = self.config();
        config["cluster"] = json!({"deadline": "5s"});
        config
    }
}

impl Limit {
    /// Units that a full bucket holds.
    pub(crate) fn capacity(&self) -> u64 {
        if let Algorithm::TokenBucket { burst } = self.algorithm { burst } else { self.rate }
    }

    /// The fields that a configured and an inline limit share. The default algorithm differs between releases.
    pub(crate) fn parameters(&self) -> Value {
        let (rate, per) = (self.rate, format!("{}s", self.period_seconds));
        match self.algorithm {
            Algorithm::TokenBucket { burst } => {
                json!({"rate": rate, "per": per, "algorithm": "token_bucket", "burst_limit": burst})
            }
            Algorithm::SlidingWindow => json!({"rate": rate, "per": per, "algorithm": "sliding_window"}),
            Algorithm::FixedWindow => json!({"rate": rate, "per": per, "algorithm": "fixed_window"}),
        }
    }
}
