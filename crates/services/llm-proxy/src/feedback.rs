//! Adjusts provider limits to the rate limit headers in responses. If other applications share the provider account,
//! fewer units remain than the cluster has counted.
//!
//! The headers describe one model. They change the cluster's limits only if the provider has no other, and otherwise go
//! to the [`Remainders`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_limiter::{Limit, LimitName};
use tollgate_llm::{Allowance, Candidate, Provider, Remainder, allowances};
use tollgate_node::{Author, Node, acting_for};

use crate::remainders::Remainders;
use crate::reserved::Reserved;

/// Maximum call duration. Older calls can produce no more responses.
const LONGEST_CALL: Duration = Duration::from_secs(3_600);

/// Retry delays for lowering a bucket. Another request, such as an earlier lowering, may be holding its units.
const PAUSES: [Duration; 3] = [Duration::from_millis(50), Duration::from_millis(250), Duration::from_secs(1)];

/// Lowers provider limits to the values that the providers report.
#[derive(Clone)]
pub(crate) struct Feedback {
    node: Arc<Node>,
    /// The latest response per limit name and per provider ID.
    heeded: Arc<Mutex<BTreeMap<String, Heeded>>>,
    pub(crate) remainders: Arc<Remainders>,
}

/// The latest response with rate limit headers for one limit or provider.
struct Heeded {
    /// When the request was sent.
    sent: Instant,
    /// Whether a resulting limit change is being committed.
    is_changing: bool,
}

/// A limit for which the provider reported fewer remaining units than the cluster had.
#[derive(Clone)]
pub(crate) struct Lowered {
    limit: Arc<Limit>,
    remaining: u64,
    /// When the request was sent.
    sent: Instant,
}

impl Feedback {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node, heeded: Arc::default(), remainders: Arc::default() }
    }

    /// Applies a response's rate limit headers. They are applied again after settlement, which refunds units.
    pub(crate) fn heed(&self, candidate: &Candidate, headers: &HeaderMap, reserved: &mut Reserved, sent: Instant) {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value)).collect();
        let told = allowances(|name| headers.iter().find(|(other, _)| *other == name)?.1.to_str().ok());
        let told: Vec<Allowance> = told.filter_map(|told| candidate.provider.interpret(told)).collect();
        if told.is_empty() {
            return;
        }
        self.resize(candidate, &told, sent);

        let name_of = |limit: &str| LimitName::of_provider(&candidate.id, limit).ok();
        if !candidate.provider.has_one_model() {
            let remainder = |told: &Allowance| {
                let configured = name_of(told.limit).and_then(|name| reserved.left_of(&name));
                let configured = configured.map_or(0, |(limit, _)| limit.algorithm.capacity());
                Some((told.unit, Remainder::new(told, configured)?))
            };
            return self.remainders.record(candidate, told.iter().filter_map(remainder).collect(), sent);
        }

        let limits_like = |told| candidate.provider.limits_like(told).map(move |limit| (told, limit));
        for (allowance, limit) in told.iter().flat_map(limits_like) {
            let Some(name) = name_of(&limit) else { continue };
            let Some((limit, left)) = reserved.left_of(&name) else { continue };

            // A smaller reported capacity means that the cluster's limit is about to shrink to it. Units removed
            // before the resize would be missing from the smaller bucket.
            let is_smaller = allowance.whole.is_some_and(|whole| whole < limit.algorithm.capacity());
            let is_less = !is_smaller && allowance.remaining < left;
            if self.is_newest(name.as_str(), sent, is_less) && is_less {
                let lowered = Lowered { limit: Arc::clone(limit), remaining: allowance.remaining, sent };
                let feedback = self.clone();
                reserved.lower_again(&feedback, lowered.clone());
                tokio::spawn(async move {
                    feedback.lower(&lowered).await;
                    feedback.changed(name.as_str());
                });
            }
        }
    }

    /// Resizes a provider's limits to the capacities in its response headers.
    fn resize(&self, Candidate { id, provider: asked, model, .. }: &Candidate, told: &[Allowance], sent: Instant) {
        // Capacities are per model, so those of an unlisted model do not apply.
        if asked.models.values().all(|listed| listed.name != model.name) {
            return;
        }

        // The provider may have been replaced since the call.
        let catalog = self.node.catalog();
        let is_it = |provider: &&Provider| (&provider.base_url, &provider.models) == (&asked.base_url, &asked.models);
        let Some(before) = catalog.provider(id).filter(is_it) else { return };
        // A node of an earlier version cannot read the limit of a shorter period.
        let told = told.iter().filter(|told| told.seconds() == 60 || self.node.is_finalized());
        let after = told.fold(None, |after: Option<Provider>, allowance| {
            let provider = after.as_ref().unwrap_or(before);
            provider.with_told_limit(allowance).or(after)
        });
        let resized = after.and_then(|after| Some((after.limits(id).ok()?, after)));
        let is_newest = self.is_newest(id, sent, resized.is_some());
        let Some((limits, after)) = resized.filter(|_| is_newest) else { return };

        tracing::info!(provider = id, limits = ?after.told_limits, "adjusting limits to provider headers");
        let author = Author { name: format!("headers of provider {id}"), address: None, token: None };
        let (feedback, id, before) = (self.clone(), id.clone(), before.clone());
        tokio::spawn(acting_for(author, async move {
            if let Err(error) = feedback.node.providers().put(id.clone(), (Some(before), after), limits).await {
                tracing::debug!(%error, "failed to adjust limits to provider headers");
            }
            feedback.changed(&id);
        }));
    }

    /// Records a response. Returns `false` if a later call already has one, or if `subject` is being changed.
    fn is_newest(&self, subject: &str, sent: Instant, changes: bool) -> bool {
        let mut heeded = self.heeded.lock();
        heeded.retain(|_, last| last.sent.elapsed() < LONGEST_CALL);
        let last = heeded.entry(subject.to_owned()).or_insert(Heeded { sent, is_changing: false });
        let is_newest = sent >= last.sent && !last.is_changing;
        last.sent = last.sent.max(sent);
        last.is_changing |= is_newest && changes;
        is_newest
    }

    fn changed(&self, subject: &str) {
        if let Some(last) = self.heeded.lock().get_mut(subject) {
            last.is_changing = false;
        }
    }

    /// Lowers a bucket to the provider's remaining units.
    pub(crate) async fn lower(&self, lowered: &Lowered) {
        let (name, mut pauses) = (lowered.limit.name.as_str(), PAUSES.into_iter());
        tracing::debug!(limit = name, lowered.remaining, "lowering bucket to provider's remaining units");
        while let Err(error) = self.node.buckets().lower(name, lowered.remaining_now()).await {
            let Some(pause) = pauses.next() else {
                return tracing::warn!(limit = name, %error, "failed to lower bucket to provider's remaining units");
            };
            tokio::time::sleep(pause).await;
        }
    }
}

impl Lowered {
    /// The reported remaining units, plus the refill since the call was sent.
    fn remaining_now(&self) -> u64 {
        let algorithm = &self.limit.algorithm;
        let back = self.sent.elapsed().as_nanos() as f64 * algorithm.capacity() as f64 / algorithm.window_ns() as f64;
        self.remaining.saturating_add(back as u64)
    }
}
