//! Handler for `GET /v1/doctor`, which gathers every node's measurements and judges them.

mod limits;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use tokio::time::{Instant, timeout};
use tollgate_api::LONG_LIFETIME_MS;
use tollgate_auth::{Scope, Token};
use tollgate_doctor::{
    CLOCK_TOPIC, Clocks, CounterFacts, FACTS_TOPIC, Facts, PROXIES_TOPIC, REJECTIONS_TOPIC, TokenFacts, diagnose,
};
use tollgate_limiter::CounterFilter;
use tollgate_node::Node;
use tollgate_telemetry::Gathered;

use super::cluster::cluster_answer;
use crate::cluster_stats::shared::{ClusterStats, JsonBody};
use crate::forward_auth::limit_warnings::ForwardAuthCheck;

/// Maximum wait for a node, which probes its disk and its alert receivers.
const DEADLINE: Duration = Duration::from_secs(8);

/// How long an undelivered notification remains a finding.
const RECENT_MS: i64 = 86_400_000;

/// Checks the cluster's setup.
///
/// Covers nodes, clocks, disks, sync latency, the network, versions, placement, certificates, access, alert
/// receivers, proxies, Redis clients, counters, limits, the master key and backups. It needs no quorum and sends no notification.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/doctor",
    responses((status = 200, description = "The findings, with advice for each", body = tollgate_api::DoctorReport))
))]
pub(crate) async fn get(
    Extension(stats): Extension<Arc<ClusterStats>>,
    Extension(check): Extension<Arc<ForwardAuthCheck>>,
) -> JsonBody {
    stats.doctor.get(async { JsonBody::of(&diagnose(&gather(&stats, check).await)) }).await
}

async fn gather(stats: &ClusterStats, check: Arc<ForwardAuthCheck>) -> Facts {
    let node = stats.api_service.node();
    let reports = stats.api_service.telemetry().survey().ask(node, FACTS_TOPIC, Vec::new(), DEADLINE);
    let (reports, counters) = tokio::join!(reports, counters(stats));
    let Gathered { replies: nodes, missing } = reports.decode(|bytes| serde_json::from_slice(bytes).ok());

    // The faster of two rounds is the more precise.
    let clocks = std::cmp::min_by_key(clocks(stats).await, clocks(stats).await, |clocks| clocks.uncertainty);

    let proxies = stats.ask(PROXIES_TOPIC, Vec::new()).await.decode(|bytes| serde_json::from_slice(bytes).ok());
    let rejections = stats.ask(REJECTIONS_TOPIC, Vec::new()).await.decode(|bytes| serde_json::from_slice(bytes).ok());
    Facts {
        cluster: cluster_answer(node).await,
        nodes,
        missing,
        clocks,
        undelivered: undelivered(node),
        failed_attempts: failed_attempts(node),
        proxies: proxies.replies,
        rejections: rejections.replies,
        counters,
        limits: limits::gather(stats, check).await,
        backup_age_ms: backup_age_ms(node),
        tokens: tokens(node),
    }
}

async fn counters(stats: &ClusterStats) -> Result<CounterFacts, String> {
    let filter = CounterFilter { database: None, outlives_ms: Some(LONG_LIFETIME_MS.cast_signed()) };
    let census = timeout(DEADLINE, stats.api_service.find_counters(filter)).await;
    let census = census.map_err(|_| "the scan takes too long".to_owned())?.map_err(|error| error.to_string())?;
    Ok(CounterFacts {
        total: census.total,
        permanent: census.permanent,
        expiring_late: census.selected - census.permanent,
    })
}

async fn clocks(stats: &ClusterStats) -> Clocks {
    let start = Instant::now();
    let readings = stats.ask(CLOCK_TOPIC, Vec::new()).await.decode(|bytes| serde_json::from_slice(bytes).ok());
    Clocks { readings_ms: readings.replies, uncertainty: start.elapsed() }
}

fn backup_age_ms(node: &Node) -> Option<i64> {
    Some(node.agreed_wall_ms().unwrap_or_else(|| node.wall_ms()) - node.recorded_backups().first()?)
}

fn tokens(node: &Node) -> Vec<TokenFacts> {
    let (tokens, now_ms) = (node.tokens(), node.wall_ms());
    let facts = |(_, token): (&str, &Token)| {
        let expires_ms = token.expires_ms.filter(|_| token.scopes.allow(Scope::Acquire))?;
        Some(TokenFacts {
            lifetime_s: expires_ms.saturating_sub(token.created_ms) / 1_000,
            remaining_s: expires_ms.saturating_sub(now_ms) / 1_000,
            idle_s: (now_ms - token.last_used_ms?) / 1_000,
        })
    };
    tokens.iter().filter_map(facts).collect()
}

fn undelivered(node: &Node) -> BTreeMap<String, String> {
    let since_ms = node.alerts().time_ms() - RECENT_MS;
    node.alerts().read(|ledger| {
        let recent = ledger.undelivered().filter(|lost| lost.at_ms >= since_ms);
        recent.map(|lost| (lost.message.destination().0.to_owned(), lost.reason.clone())).collect()
    })
}

fn failed_attempts(node: &Node) -> BTreeMap<(String, Option<String>), u32> {
    let mut most = BTreeMap::new();
    node.alerts().read(|ledger| {
        for (_, waiting) in ledger.outbox().filter(|(_, waiting)| waiting.failed_attempts() > 0) {
            let (receiver, recipient) = waiting.message.destination();
            let attempts = most.entry((receiver.to_owned(), recipient.map(str::to_owned))).or_default();
            *attempts = waiting.failed_attempts().max(*attempts);
        }
    });
    most
}
