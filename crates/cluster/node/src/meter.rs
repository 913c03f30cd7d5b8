//! Counts the final decisions of limits with `record`, and notices the keys that reach a percentage of `warn_at`.
//!
//! A decision only adds to a sum in memory. The [`UsageWriter`](crate::UsageWriter) moves the sums to the ledger.

mod recorded;
mod stripe;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tollgate_alerts::{Labels, QuotaWarning};
use tollgate_ledger::{Crossing, UsageAmount, UsageKey};
use tollgate_limiter::{Algorithm, BucketStatus, Limit, Matched, Region};
use tollgate_peers::environment::Clock;
use tollgate_router::request::Request;
use tollgate_router::router::Router;
use tollgate_router::verdict::{LimitVerdict, Verdict, VerdictView};

pub use self::recorded::{DEFAULT_USAGE_TERMS, RecordedUnits, SettledUnits, usage_terms};
use self::recorded::{Estimate, Room, usage_key};
use self::stripe::Stripe;
use crate::alerts::budget_labels::labels_of;

/// The sums are divided by shard, so that threads rarely wait for each other.
const STRIPES: usize = 16;

/// A denial counts as a full quota from this percentage on, because requests with large costs never fill it exactly.
const NEARLY_FULL: u8 = 90;

/// The usage that this node has seen, and has not passed to the ledger yet.
pub struct Meter {
    router: Arc<Router>,
    clock: Arc<dyn Clock>,
    /// What this node's clock lacks of the majority's.
    pub(crate) clock_error_ms: AtomicI64,
    stripes: [Mutex<Stripe>; STRIPES],
    pub(crate) has_entries: Notify,
}

type Decided<'a> = LimitVerdict<&'a Arc<Limit>>;

impl Meter {
    pub(crate) fn new(router: Arc<Router>, clock: Arc<dyn Clock>) -> Self {
        Self {
            router,
            clock,
            clock_error_ms: AtomicI64::new(0),
            stripes: Default::default(),
            has_entries: Notify::new(),
        }
    }

    /// Counts a verdict that the caller acts on. A denial that is followed by another attempt is not one.
    #[inline]
    pub fn count(&self, request: &Request<'_>, verdict: VerdictView<'_>) {
        for decided in verdict.limits.iter().filter(|decided| decided.limit.record || !decided.limit.warn_at.is_empty())
        {
            self.record(request, verdict.allowed, decided);
            self.watch(request, verdict.allowed, decided);
        }
    }

    /// Like [`Meter::count`], if other requests hold units that they will refund. It causes no warning.
    pub fn count_beside_holds(&self, request: &Request<'_>, verdict: VerdictView<'_>) {
        verdict.limits.iter().for_each(|decided| self.record(request, verdict.allowed, decided));
    }

    /// Returns what [`Meter::count`] has counted for an admission, which its settlement replaces.
    pub fn recorded(&self, request: &Request<'_>, verdict: &Verdict) -> RecordedUnits {
        let is_counted =
            |limit: &Limit| (limit.record || !limit.warn_at.is_empty()) && !limit.algorithm.is_of_permits();
        let estimate = |LimitVerdict { limit, allowed, status, is_undecided, .. }: &LimitVerdict| {
            let (units, now_ms) = (request.costs.of(&limit.unit).unwrap_or(0), self.now_ms());
            let matched = self.bucket_of(request, limit).filter(|_| !is_undecided);
            let before = BucketStatus { remaining: status.remaining + if *allowed { units } else { 0 }, ..*status };
            let room = matched.as_ref().filter(|_| limit.shadow).map(|matched| Room {
                bucket: (matched.bucket, matched.entitlement),
                units: before.remaining,
                is_charged: *allowed,
            });

            // The survey of budgets knows what the proxy's other calls hold.
            let is_surveyed = limit.is_budget() && request.endpoint.starts_with("llm/");
            let watched = matched.filter(|_| !limit.warn_at.is_empty() && !is_surveyed);
            let crossing = watched.map(|matched| crossing(&matched, self.labels_of(&matched, request), before, now_ms));
            let key = limit.record.then(|| usage_key(limit, request, now_ms));
            Estimate { unit: limit.unit.clone(), units, key, room, crossing }
        };
        RecordedUnits(verdict.limits.iter().filter(|decided| is_counted(&decided.limit)).map(estimate).collect())
    }

    /// Counts the actual units of a reservation. Call it once for each.
    pub fn add_settlement(&self, SettledUnits { corrections, straddling, crossings }: SettledUnits) {
        for (key, amount) in corrections {
            self.with_stripe(0, |stripe| stripe.correct(key, amount));
        }
        for ((bucket, entitlement), cost, key) in straddling {
            let Some(limit) = self.router.limits().with_id(bucket.limit).cloned() else { continue };
            let matched = Matched { bucket, limit, cost, entitlement };
            self.with_stripe(bucket.key.bits() as u32, |stripe| stripe.add_straddling(matched, key));
        }
        crossings.into_iter().for_each(|crossing| self.add_crossing(crossing));
    }

    fn now_ms(&self) -> i64 {
        self.clock.wall_ms() + self.clock_error_ms.load(Ordering::Relaxed)
    }

    fn with_stripe(&self, shard: u32, change: impl FnOnce(&mut Stripe)) {
        let mut stripe = self.stripes[shard as usize % STRIPES].lock();
        let was_empty = stripe.is_empty();
        change(&mut stripe);
        if was_empty && !stripe.is_empty() {
            self.has_entries.notify_one();
        }
    }

    fn record(&self, request: &Request<'_>, is_allowed: bool, decided: &Decided<'_>) {
        let (limit, cost) = (decided.limit, request.costs.of(&decided.limit.unit).unwrap_or(0));
        let units = i64::try_from(cost).unwrap_or(i64::MAX);
        let amount = match (is_allowed, decided.allowed) {
            (true, true) => UsageAmount { allowed: units, ..UsageAmount::default() },
            (true, false) => UsageAmount { allowed: units, denied: 0, overage: units },
            (false, false) if !limit.shadow => UsageAmount { denied: units, ..UsageAmount::default() },
            (false, _) => return,
        };
        if !limit.record || cost == 0 {
            return;
        }

        let now_ms = self.now_ms();
        let key = || usage_key(limit, request, now_ms);
        let fits_partly = amount.overage > 0 && decided.status.remaining > 0 && request.reserve.is_none();
        let straddling = fits_partly.then(|| self.bucket_of(request, limit)).flatten();
        self.with_stripe(decided.shard, |stripe| {
            stripe.add(limit, request, now_ms, key, amount);
            straddling.into_iter().for_each(|bucket| stripe.add_straddling(bucket, key()));
        });
    }

    fn watch(&self, request: &Request<'_>, is_allowed: bool, decided: &Decided<'_>) {
        let LimitVerdict { limit, status, .. } = *decided;
        let Some(lowest) = limit.warn_at.first() else { return };

        // An estimate counts when it is settled, and a blocked key's status does not show its usage.
        let is_estimate = is_allowed && request.reserve.is_some();
        let is_unknown = decided.is_undecided || limit.is_ban || !decided.allowed && limit.lockout.is_some();
        let cost = request.costs.of(&limit.unit);

        // A shadow limit's status lacks the request that has passed beyond it.
        let overage = cost.filter(|_| is_allowed && !decided.allowed).unwrap_or(0);
        let used = status.limit.saturating_sub(status.remaining).saturating_add(overage);
        let percent = percent_of(used, status.limit, !decided.allowed);
        if percent < *lowest || is_estimate || is_unknown || cost == Some(0) {
            return;
        }

        let (now_ms, reached) = (self.now_ms(), limit.warn_at.iter().filter(|it| **it <= percent).count());
        let mut is_new = false;
        self.with_stripe(decided.shard, |stripe| is_new = stripe.note_request(limit, request, reached, now_ms));
        if is_new && let Some(matched) = self.bucket_of(request, limit) {
            let crossing = crossing(&matched, self.labels_of(&matched, request), status, now_ms);
            with_usage(crossing, used, !decided.allowed).into_iter().for_each(|crossing| self.add_crossing(crossing));
        }
    }

    /// Reports that `spent_percent` of a budget is spent for certain.
    pub(crate) fn watch_budget(&self, matched: &Matched, labels: &Labels, status: BucketStatus, spent_percent: f64) {
        let used = (spent_percent * status.limit as f64 / 100.0).round() as u64;
        let crossing = with_usage(crossing(matched, labels.clone(), status, self.now_ms()), used, false);
        crossing.into_iter().for_each(|crossing| self.add_crossing(crossing));
    }

    fn add_crossing(&self, crossing: Crossing) {
        let now_ms = self.now_ms();
        self.with_stripe(crossing.bucket as u32, |stripe| stripe.add_crossing(crossing, now_ms));
    }

    fn labels_of(&self, Matched { bucket, limit, .. }: &Matched, request: &Request<'_>) -> Labels {
        let region = self.router.region().map_or("", Region::name);
        labels_of(bucket.limit, limit, region, request.prefix, request.labels_for(limit))
    }

    fn bucket_of(&self, request: &Request<'_>, limit: &Limit) -> Option<Matched> {
        request.matching(&self.router.limits()).into_iter().find(|matched| matched.limit.name == limit.name)
    }

    /// Charges the part of a request that still fitted into a shadow limit, which is then no overage.
    pub(crate) async fn charge_straddling(&self) {
        let straddling = self.stripes.iter().flat_map(|stripe| stripe.lock().take_straddling());
        let charge = async |(bucket, key): (Matched, UsageKey)| {
            let units = bucket.cost;
            if let Ok(charged @ 1..) = self.router.charge(bucket, units).await {
                let amount = UsageAmount { overage: -charged.cast_signed(), ..UsageAmount::default() };
                self.with_stripe(0, |stripe| stripe.correct(key, amount));
            }
        };
        join_all(straddling.map(charge).collect::<Vec<_>>()).await;
    }

    /// Removes and returns the sums, in the order of the ledger's rows, and the crossings.
    pub(crate) fn take(&self) -> (Vec<(UsageKey, UsageAmount)>, Vec<Crossing>) {
        let (mut amounts, mut crossings) = (Vec::new(), Vec::new());
        for stripe in &self.stripes {
            let mut stripe = stripe.lock();
            let (taken, is_done) = (stripe.take(), stripe.is_empty());
            drop(stripe);
            taken.drain_into(&mut amounts, &mut crossings);
            if !is_done {
                self.has_entries.notify_one();
            }
        }
        amounts.sort_unstable_by(|(one, _), (other, _)| (one.day, one).cmp(&(other.day, other)));
        crossings.sort_by_key(|crossing| (crossing.warning.at_ms, crossing.bucket));
        (amounts, crossings)
    }
}

/// Rounds down. Nothing of a quota of 0 is in use.
fn percent_of(used: u64, quota: u64, is_denied: bool) -> u8 {
    let percent = (u128::from(used) * 100).checked_div(quota.into()).unwrap_or(0).min(100) as u8;
    if is_denied && percent >= NEARLY_FULL { 100 } else { percent }
}

/// Describes a bucket, with all of its limit's percentages. Pass the result to [`with_usage`].
fn crossing(Matched { bucket, limit, .. }: &Matched, labels: Labels, status: BucketStatus, at_ms: i64) -> Crossing {
    let after = |duration_ns: i64| at_ms.saturating_add(duration_ns / 1_000_000);
    let until_ms = match limit.algorithm {
        // The status is some milliseconds old, and a calendar's window ends on a whole second.
        Algorithm::FixedWindow(_, Some(_)) => after(status.reset_after_ns).saturating_add(500) / 1_000 * 1_000,
        Algorithm::FixedWindow(_, None) => after(status.reset_after_ns),
        _ => after(limit.algorithm.window_ns()),
    };
    let unit = limit.unit.to_string();
    let (used, quota) = (status.limit.saturating_sub(status.remaining), status.limit);
    Crossing {
        bucket: bucket.key.bits(),
        percents: limit.warn_at.clone(),
        warning: QuotaWarning { labels, percent: 0, used, quota, unit, at_ms, until_ms },
    }
}

/// Keeps the percentages that `used` reaches, if there are any.
fn with_usage(mut crossing: Crossing, used: u64, is_denied: bool) -> Option<Crossing> {
    let percent = percent_of(used, crossing.warning.quota, is_denied);
    crossing.percents.retain(|reached| *reached <= percent);
    crossing.warning.used = used;
    Some(crossing).filter(|crossing| !crossing.percents.is_empty())
}
