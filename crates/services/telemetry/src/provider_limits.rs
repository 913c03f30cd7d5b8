//! Measures the used fraction of each provider's limits.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;
use tollgate_limiter::LimitName;
use tollgate_node::Node;

use crate::names::PROVIDER_LIMIT_UTILIZATION;
use crate::registry::MetricRegistry;

/// Delay between rounds of measurements.
const ROUND_DELAY: Duration = Duration::from_secs(1);

/// Delay between bucket reads, which keeps a node below 50 reads per second.
const READ_DELAY: Duration = Duration::from_millis(20);

/// The last round's measurements. The maximum number of providers bounds them.
#[derive(Default)]
pub(super) struct ProviderLimits(Mutex<Vec<(LimitName, f64)>>);

impl ProviderLimits {
    /// Reads the buckets until the node is dropped. A limit whose shard is unavailable has no series.
    pub(super) async fn watch(self: Arc<Self>, node: Weak<Node>) {
        while let Some(limits) = node.upgrade().map(|node| node.limits()) {
            let names: Vec<_> =
                limits.iter().map(|(_, limit)| &limit.name).filter(|name| name.provider().is_some()).cloned().collect();
            drop(limits);
            let mut measured = Vec::new();
            for name in names {
                sleep(READ_DELAY).await;
                let Some(node) = node.upgrade() else { return };
                if let Ok(Some(status)) = node.buckets().status(name.as_str(), "", &BTreeMap::new()).await {
                    let used = status.limit.saturating_sub(status.remaining);
                    measured.push((name, used as f64 / status.limit.max(1) as f64));
                }
            }
            self.show(measured);
            sleep(ROUND_DELAY).await;
        }
    }

    /// Replaces all series.
    pub(super) fn show(&self, measured: Vec<(LimitName, f64)>) {
        *self.0.lock() = measured;
    }

    /// Sets a gauge in `registry` for each of the last round's measurements.
    pub(super) fn collect(&self, registry: &MetricRegistry) {
        for (name, used) in &*self.0.lock() {
            let provider = name.provider().unwrap_or_default();
            let limit = name.as_str().rsplit('/').next().unwrap_or_default();
            registry.gauge_of(&PROVIDER_LIMIT_UTILIZATION, &[("provider", provider), ("limit", limit)]).set(*used);
        }
    }
}
