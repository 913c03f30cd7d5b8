//! Reviews the stored limits against the cluster's recent requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tollgate_api_service::ApiService;
use tollgate_doctor::{LimitFacts, LimitSymptom, USED_LIMITS_TOPIC};
use tollgate_limiter::LimitName;
use tollgate_review::{is_managed, review, slice_candidates};
use tollgate_telemetry::recorder::{ClusterRecording, Viewer};

use crate::cluster_stats::shared::ClusterStats;
use crate::forward_auth::limit_warnings::ForwardAuthCheck;
use crate::limits::background::Background;
use crate::limits::recent_traffic;

/// Callers share one report, so a second review waits only for an abandoned one.
static REVIEWS: Background = Background::new("review", 8, Duration::from_secs(5));

pub(super) async fn gather(stats: &ClusterStats, check: Arc<ForwardAuthCheck>) -> LimitFacts {
    let api_service = Arc::clone(&stats.api_service);
    let reviewed = REVIEWS.run(move |is_overdue| Ok(examine(&api_service, &check, is_overdue)));
    let (facts, used) = tokio::join!(reviewed, stats.ask(USED_LIMITS_TOPIC, Vec::new()));

    let used = used.decode(|bytes| serde_json::from_slice::<Vec<LimitName>>(bytes).ok());
    let used: BTreeSet<_> = used.replies.into_iter().flat_map(|(_, names)| names).map(|it| it.to_string()).collect();
    LimitFacts { used, ..facts.unwrap_or_else(|problem| LimitFacts { traffic: problem.detail, ..Default::default() }) }
}

fn examine(api_service: &ApiService, check: &ForwardAuthCheck, is_overdue: &dyn Fn() -> bool) -> LimitFacts {
    let (telemetry, node) = (api_service.telemetry(), api_service.node());
    let limits = node.limits();
    let subjects: Vec<_> = limits.iter().map(|(_, limit)| &**limit).filter(|limit| !is_managed(limit)).collect();

    // A bound token cannot run the checks.
    let recorded = recent_traffic::read(&ClusterRecording { telemetry, node, viewer: Viewer::default() });
    let reviewed = recorded.and_then(|(records, coverage)| {
        let traffic = recent_traffic::traffic(&records);
        let description = match traffic.total() {
            0 => recent_traffic::why_empty(&coverage),
            requests => recent_traffic::describe(requests, &coverage),
        };
        let reviews = review(&limits, &subjects, &traffic, is_overdue)?;
        let plain = (&recent_traffic::plain_traffic(&records), recent_traffic::duration(&coverage));
        let spanning = slice_candidates(&limits, plain, &|key| node.router().leader_of(key), is_overdue);
        Some((reviews, spanning.unwrap_or_default(), check.observing(&traffic), description))
    });
    let (reviews, spanning, check, traffic) = reviewed
        .unwrap_or_else(|| (Vec::new(), Vec::new(), check.clone(), "the comparison with traffic took too long".into()));

    let (mut reviews, mut symptoms) = (reviews.into_iter(), Vec::new());
    for limit in &subjects {
        let mut review = reviews.next().unwrap_or_default();
        review.missed_exceptions.retain(|it| it.is_strong);
        let doubts = check.warnings(limit, &limits, &review).into_iter().map(LimitSymptom::Definition);
        let unmatched = review.near_miss.filter(|it| it.is_strong).map(|it| LimitSymptom::Unmatched(it.finding));
        let missing_keys = review.missing_keys.into_iter().map(LimitSymptom::MissingKey);
        let own = unmatched.into_iter().chain(missing_keys).chain(doubts);
        symptoms.extend(own.map(|symptom| (limit.name.to_string(), symptom)));
    }
    symptoms.extend(spanning.into_iter().map(|(name, finding)| (name, LimitSymptom::SpansLeaders(finding))));
    LimitFacts { checked: subjects.len() as u64, traffic, symptoms, used: BTreeSet::new() }
}
