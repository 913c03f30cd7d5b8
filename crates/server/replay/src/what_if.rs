//! Compares a cluster's limits with a proposed change to some of them, for `POST /v1/replay`.

mod comparison;
mod notes;
mod upload;

use std::collections::{BTreeMap, BTreeSet};

use tollgate_api::{DecisionCounts, FieldError, ReplayAnswer};
use tollgate_limiter::{Limit, LimitName, Limits, ShardTime};
use tollgate_review::Traffic;

use crate::replayer::{ReplayedRequest, Replayer, ReplayerOptions, Ruling};
use comparison::Comparison;

/// Maximum number of buckets of each side. The replay stops at the first request that needs more.
const MAX_BUCKETS: u64 = 200_000;

/// The default of `cluster.horizon_lead`, in nanoseconds.
const HORIZON_LEAD_NS: i64 = 2_000_000_000;

/// Decides each request twice: under the current limits, and with the proposed ones.
pub struct WhatIf<'a> {
    /// The proposed limits, in the order of the request.
    subjects: Vec<&'a Limit>,
    /// The replayed form of each of them.
    keyed: BTreeMap<&'a LimitName, Limit>,
    /// Those that have applied to no request so far.
    unmatched: BTreeSet<&'a LimitName>,
    /// All limits after the change.
    limits: Limits,
    /// True if only budgets are proposed.
    concerns_budgets: bool,
    current: Replayer,
    proposed: Replayer,
    comparison: Comparison,
    requests: u64,
    notes: Vec<String>,
    is_overdue: &'a dyn Fn() -> bool,
}

impl<'a> WhatIf<'a> {
    /// The label that holds a replayed request's region. Requests without it count in one region.
    pub const REGION_LABEL: &'static str = "@region";

    /// Starts a replay with full buckets. It stops early once `is_overdue` returns `true`.
    ///
    /// # Errors
    /// Fails if `proposal` has only concurrency limits. The error is that of the first one.
    pub fn new(limits: &Limits, proposal: &'a [Limit], is_overdue: &'a dyn Fn() -> bool) -> Result<Self, FieldError> {
        let is_replayable = |limit: &&Limit| !limit.algorithm.is_of_permits();
        let subjects: Vec<_> = proposal.iter().filter(is_replayable).collect();
        if subjects.is_empty() {
            let problem = "a concurrency limit cannot be replayed, because the durations of requests are unknown; \
                           try it as a shadow limit";
            return Err(FieldError::new("algorithm", problem));
        }
        let mut changed = limits.clone();
        proposal.iter().for_each(|limit| changed.put(limit.clone()));

        let mut notes = vec!["Every bucket starts full, and no request waits or retries.".to_owned()];
        if limits.iter().chain(changed.iter()).any(|(_, limit)| limit.algorithm.is_of_permits()) {
            notes.push("Concurrency limits are not applied.".to_owned());
        }
        let replayer = |limits: &Limits| {
            let replayable = limits.iter().map(|(_, limit)| &**limit).filter(is_replayable);
            Replayer::new(ReplayerOptions {
                limits: replayable.map(|limit| keyed_by_region(limit.clone().at_load(1_000))).collect(),
                shards: 1,
                horizon_lead_ns: HORIZON_LEAD_NS,
                max_buckets: MAX_BUCKETS,
            })
        };
        Ok(Self {
            keyed: subjects.iter().map(|limit| (&limit.name, keyed_by_region(Limit::clone(limit)))).collect(),
            unmatched: subjects.iter().map(|limit| &limit.name).collect(),
            concerns_budgets: subjects.iter().all(|limit| limit.is_budget()),
            comparison: Comparison::new(proposal.len() > 1),
            current: replayer(limits),
            proposed: replayer(&changed),
            limits: changed,
            subjects,
            requests: 0,
            notes,
            is_overdue,
        })
    }

    /// Replays a request. Returns `false` if the replay has reached a bound and must be finished.
    pub fn decide(&mut self, at: ShardTime, request: &ReplayedRequest<'_>) -> bool {
        if !self.check_deadline() {
            return false;
        }
        let (Ok(current), Ok(proposed)) =
            (self.current.decide_request(at, request), self.proposed.decide_request(at, request))
        else {
            self.note_stop(&format!("{MAX_BUCKETS} buckets"));
            return false;
        };

        let concerned = |ruling: &Ruling| -> Vec<_> {
            ruling.limits.iter().filter_map(|own| self.keyed.get(&own.limit.name)).collect()
        };
        let mut limits = concerned(&proposed);
        for limit in &limits {
            self.unmatched.remove(&limit.name);
        }
        if limits.is_empty() {
            limits = concerned(&current);
        }

        // Of an LLM call's two decisions, count the one that concerns the proposal.
        let is_match = !limits.is_empty();
        self.requests += u64::from(is_match || request.selects_budgets.is_none_or(|it| it == self.concerns_budgets));
        if is_match {
            let outcomes = (self.outcome(&current), self.outcome(&proposed));
            self.comparison.count(current.at, request, &limits, outcomes);
        }
        true
    }

    /// Returns the report. `traffic` holds the replayed requests, and explains why a limit matches none.
    pub fn finish(self, traffic: &Traffic<'_>) -> ReplayAnswer {
        self.report(traffic, false)
    }

    /// `is_partial` says that `traffic` holds only the first requests.
    fn report(self, traffic: &Traffic<'_>, is_partial: bool) -> ReplayAnswer {
        let notes = [self.notes_on_limits(traffic, is_partial), self.notes].concat();
        ReplayAnswer { requests: self.requests, ..self.comparison.report(notes) }
    }

    /// Classifies a decision. The denials of other shadow limits are irrelevant to the change.
    fn outcome(&self, ruling: &Ruling) -> DecisionCounts {
        let is_over = ruling.limits.iter().any(|own| !own.allowed && self.keyed.contains_key(&own.limit.name));
        DecisionCounts {
            allowed: u64::from(ruling.allowed && !is_over),
            denied: u64::from(!ruling.allowed),
            shadow_denied: u64::from(ruling.allowed && is_over),
        }
    }

    fn check_deadline(&mut self) -> bool {
        let is_overdue = (self.is_overdue)();
        if is_overdue {
            self.note_stop("its time limit");
        }
        !is_overdue
    }

    fn note_stop(&mut self, bound: &str) {
        self.notes.push(format!("The replay reached {bound}, and covers only the first {} requests.", self.requests));
    }
}

/// Gives a regional limit a bucket for each value of [`WhatIf::REGION_LABEL`].
fn keyed_by_region(mut limit: Limit) -> Limit {
    if limit.is_regional() {
        limit.by.push(WhatIf::REGION_LABEL.to_owned());
    }
    limit
}
