//! Combines the members' reports of their busiest counters.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use tollgate_alerts::sample::Requests;
use tollgate_api::{CounterSteps, MissingNode};
use tollgate_api_service::Permissions;
use tollgate_node::decode;
use tollgate_telemetry::analytics::documents;
use tollgate_telemetry::{CounterReport, Gathered, ShownCounter};

use super::shared::{ClusterStats, CounterReports};

/// The survey topic. Its request is empty, and its reply is a [`CounterReport`].
pub(super) const TOPIC: &str = "counters";

/// The cluster's recent traffic on counters, as one caller may see it.
pub(crate) struct BusiestCounters {
    pub(crate) missing: Vec<MissingNode>,
    /// `None` for a bound token, because the steps cover all tenants.
    pub(crate) steps: Option<CounterSteps>,
    /// Each counter that a member has reported, with its commands, in descending order.
    pub(crate) commands: Vec<(ShownCounter, u64)>,
}

impl BusiestCounters {
    /// Surveys the members, unless their reports are less than a second old.
    pub(crate) async fn gather(stats: &ClusterStats, permissions: &Permissions) -> Self {
        let survey = async { Arc::new(stats.ask(TOPIC, Vec::new()).await.decode(|reply| decode(reply).ok())) };
        let reports: CounterReports = stats.counters.get(survey).await;
        Self::merge(&reports, permissions)
    }

    fn merge(Gathered { replies, missing }: &Gathered<CounterReport>, permissions: &Permissions) -> Self {
        let (mut steps, mut by_address) = (Requests::default(), BTreeMap::new());
        for (_, report) in replies {
            steps.add(&report.steps);
            let visible = report.commands.iter().filter(|(it, _)| permissions.sees(&it.prefix, &it.labels));
            for (counter, commands) in visible {
                by_address.entry(counter.address).or_insert_with(|| (counter.clone(), 0)).1 += commands;
            }
        }

        let mut commands = Vec::from_iter(by_address.into_values());
        commands.sort_unstable_by(|left, right| (Reverse(left.1), &left.0).cmp(&(Reverse(right.1), &right.0)));
        let stats = documents::request_stats(&steps);
        let steps = CounterSteps { completed: stats.allowed, failed: stats.failed, latency_ms: stats.latency_ms };
        Self { missing: missing.clone(), steps: (!permissions.is_bound()).then_some(steps), commands }
    }
}
