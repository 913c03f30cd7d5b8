//! One node's contribution to the overview.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_alerts::sample::{DeniedKey, Requests};
use tollgate_api_service::ApiService;

use crate::admin::observe::node_health;

/// The survey topic. Its request is empty, and its reply is a [`NodeReport`].
pub(super) const TOPIC: &str = "overview";

/// The seconds that current rates cover: enough to smooth the nodes' different sampling times.
pub(super) const RECENT_S: usize = 3;

/// A node's traffic and health. The encoding is positional, so a change needs a new topic.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct NodeReport {
    pub(super) version: String,
    pub(super) scheme: String,
    pub(super) uptime_s: u64,
    pub(super) is_ready: bool,
    pub(super) problem: Option<String>,
    /// The last [`RECENT_S`] seconds.
    pub(super) recent: Requests,
    pub(super) last_minute: Requests,
    pub(super) denied_limits: Vec<(String, u64)>,
    pub(super) denied_keys: Vec<DeniedKey>,
    pub(super) disk_fill: Option<f64>,
    pub(super) is_disk_healthy: bool,
    pub(super) buckets: u64,
    pub(super) bucket_bytes: u64,
    /// The last applied log index of each hosted Raft group.
    pub(super) applied: BTreeMap<u32, u64>,
}

impl NodeReport {
    pub(super) fn of(api_service: &ApiService, scheme: &str) -> Self {
        let (node, timeline) = (api_service.node(), api_service.telemetry().timeline());
        let (denied_limits, denied_keys, disk_fill) = {
            let history = api_service.telemetry().history();
            (history.denials(), history.denied_keys(), history.disk_fill())
        };
        let not_ready = node.readiness().err().map(|reason| reason.to_string());
        let impairment = || node_health(api_service).components.into_values().find_map(|component| component.detail);

        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            scheme: scheme.to_owned(),
            uptime_s: timeline.uptime_s(),
            is_ready: not_ready.is_none(),
            problem: not_ready.or_else(impairment),
            recent: timeline.latest(RECENT_S),
            last_minute: timeline.latest(60),
            denied_limits,
            denied_keys,
            disk_fill,
            is_disk_healthy: node.disk_fault().is_none(),
            buckets: node.buckets_held(),
            bucket_bytes: node.bucket_bytes(),
            applied: node.applied_indexes(),
        }
    }
}
