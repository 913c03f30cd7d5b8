//! Moves buffered decisions into the mirror, and tracks the prefixes in use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::intake::{Decision, Intake};
use crate::mirror::Mirror;
use crate::schema::Subject;

/// Interval at which decisions are counted.
pub(crate) const COUNT_EVERY: Duration = Duration::from_millis(10);

/// How long a prefix is tracked after its last request, and the maximum number of tracked prefixes.
const PREFIX_LASTS: Duration = Duration::from_secs(60);
const MAX_PREFIXES: usize = 64;

/// Moves decisions into the mirror, even while the actor waits for Redis.
pub(crate) struct Tally {
    pub(crate) intake: Arc<Intake>,
    pub(crate) mirror: Mirror,
    /// Endpoints with a shared limit, which mirror a request's full cost. Other endpoints mirror one unit per request,
    /// because legacy limiters have no costs.
    pub(crate) shared: BTreeSet<Subject>,
    /// Prefixes to which tokens are bound. They are tracked beyond [`MAX_PREFIXES`], so invented prefixes cannot displace them.
    pub(crate) bound_prefixes: BTreeSet<String>,
    /// Prefixes of requests that were admitted, with the time of the last one.
    prefixes: BTreeMap<String, Instant>,
}

impl Tally {
    pub(crate) fn new(intake: Arc<Intake>, now_us: i64) -> Self {
        Self {
            intake,
            mirror: Mirror::new(now_us),
            shared: BTreeSet::new(),
            bound_prefixes: BTreeSet::new(),
            prefixes: BTreeMap::new(),
        }
    }

    /// Moves the buffered decisions into the mirror.
    pub(crate) fn count(&mut self) {
        let (decisions, dropped) = self.intake.take();
        self.mirror.dropped += dropped;
        let now = Instant::now();
        for decision in decisions {
            self.note_prefix(&decision, now);
            let admitted = decision.counts.total.saturating_sub(decision.counts.blocked);
            let is_shared =
                || self.shared.contains(&decision.subject) || self.intake.inline.contains(&decision.subject);
            let units = if decision.units <= admitted || is_shared() { decision.units } else { admitted };
            self.mirror.evict_if_full(&self.shared);
            self.mirror.count(Decision { units, ..decision });
        }
    }

    fn note_prefix(&mut self, decision: &Decision, now: Instant) {
        let (prefix, _) = decision.subject.parts();
        if let Some(last) = self.prefixes.get_mut(prefix) {
            *last = now;
        } else if decision.units > 0 && (self.prefixes.len() < MAX_PREFIXES || self.bound_prefixes.contains(prefix)) {
            self.prefixes.insert(prefix.to_owned(), now);
        }
    }

    /// Prefixes of recent requests, those of bound tokens first.
    pub(crate) fn prefixes(&mut self) -> impl Iterator<Item = &str> {
        self.prefixes.retain(|_, last| last.elapsed() < PREFIX_LASTS);
        let (bound, others): (Vec<_>, Vec<_>) =
            self.prefixes.keys().map(String::as_str).partition(|prefix| self.bound_prefixes.contains(*prefix));
        bound.into_iter().chain(others)
    }

    /// Awaits an operation while continuing to count decisions.
    pub(crate) async fn during<T>(&mut self, operation: impl Future<Output = T>) -> T {
        let mut ticks = interval(COUNT_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tokio::pin!(operation);
        loop {
            tokio::select! {
                biased;
                result = &mut operation => return result,
                _ = ticks.tick() => self.count(),
            }
        }
    }
}
