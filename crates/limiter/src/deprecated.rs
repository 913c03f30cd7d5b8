//! Public items that Tollgate no longer uses. They wrap the general path, so that older programs keep working.
#![expect(deprecated, reason = "the items refer to each other")]

use crate::{
    AcquireInput, AcquireOrigin, Algorithm, BucketId, BucketStatus, Decision, DecisionMode, Key, Leader, LimitId,
    Limits, Receipt, Selected, ShardTime, State,
};

/// Number of requests in a call of [`Limits::buckets`].
#[deprecated(since = "0.3.0", note = "call `Limits::bucket` for each request")]
pub const LANES: usize = 8;

/// The value of one label in each of several requests.
#[deprecated(since = "0.3.0", note = "call `Limits::bucket` for each request")]
pub type LabelColumn<'a> = [Option<&'a str>; LANES];

impl Limits {
    /// Returns [`Limits::bucket`] for each of several requests with one prefix.
    #[deprecated(since = "0.3.0", note = "call `Limits::bucket` for each request")]
    pub fn buckets<'a>(
        &self,
        selected: Selected<'_>,
        prefix: &str,
        column: impl Fn(&str) -> LabelColumn<'a>,
    ) -> [BucketId; LANES] {
        std::array::from_fn(|lane| self.bucket(selected, prefix, |name| column(name)[lane]))
    }

    /// Returns whether any limit has a condition on this label.
    #[deprecated(since = "0.3.0", note = "read the `selectors` of `Limits::iter`")]
    pub fn selects_by(&self, label: &str) -> bool {
        self.iter().flat_map(|(_, limit)| &limit.selectors).any(|selector| selector.label == label)
    }
}

impl State {
    /// Has no effect.
    #[deprecated(since = "0.3.0", note = "remove the call")]
    pub fn fetch(&self, _bucket: BucketId) {}
}

impl Leader {
    /// Has no effect.
    #[deprecated(since = "0.3.0", note = "remove the call")]
    pub fn fetch(&self, _buckets: impl Iterator<Item = BucketId>) {}

    /// Has no effect.
    #[deprecated(since = "0.3.0", note = "remove the call")]
    pub fn fetch_with_grant(&self, _state: &State, _bucket: BucketId) {}

    /// Returns `None`, because no entry is delayed to batch settlements.
    #[deprecated(since = "0.3.0", note = "call `Leader::proposal` without a delay")]
    pub fn next_settlements(&self) -> Option<ShardTime> {
        None
    }

    /// Charges a request that [`Leader::admit_warm`] would admit, and returns its receipt too. It handles no inline
    /// limits, slices or queues. `None` changes nothing.
    #[deprecated(since = "0.3.0", note = "use `Leader::charge`")]
    pub fn charge_warm(
        &mut self,
        state: &State,
        now: ShardTime,
        input: &AcquireInput,
    ) -> Option<(BucketStatus, Receipt)> {
        let AcquireInput { bucket, cost, ahead: 0, inline: None, usable_ns: 0, .. } = *input else { return None };
        self.admit_warm(DecisionMode::Check, state, now, bucket, cost)?;
        match self.decide_in(DecisionMode::Immediate, state, now, input, AcquireOrigin::default()) {
            Decision::Admitted(status, receipt) => Some((status, receipt)),
            Decision::Denied(_) | Decision::Wait(_) | Decision::Refused(_) => None,
        }
    }

    /// Prepares [`Leader::admit_warm`] for many requests with the same limit and cost. Returns `None` unless the limit is
    /// a configured token bucket.
    #[deprecated(since = "0.3.0", note = "call `Leader::admit_warm` for each request")]
    pub fn warm_buckets(
        &mut self,
        state: &State,
        now: ShardTime,
        limit: LimitId,
        cost: u64,
    ) -> Option<WarmBuckets<'_>> {
        let is_eligible = !limit.is_inline() && matches!(state.algorithm(limit), Some(Algorithm::TokenBucket(_)));
        is_eligible.then(|| WarmBuckets { leader: self, horizon: state.horizon(), now, limit, cost })
    }
}

/// One shard's token buckets of a configured limit, for requests of one cost at one instant.
#[deprecated(since = "0.3.0", note = "call `Leader::admit_warm` for each request")]
pub struct WarmBuckets<'a> {
    leader: &'a mut Leader,
    horizon: ShardTime,
    now: ShardTime,
    limit: LimitId,
    cost: u64,
}

impl WarmBuckets<'_> {
    /// Has no effect.
    pub fn prefetch(&self, _key: Key) {}

    /// Charges a bucket. `None` changes nothing, so every further call for this key returns `None` too.
    pub fn admit(&mut self, key: Key) -> Option<BucketStatus> {
        let Self { horizon, now, limit, cost, .. } = *self;
        let bucket = BucketId::new(limit, key);
        self.leader.may_admit_warm(bucket, cost).then_some(())?;
        self.leader.admit_warm_configured(DecisionMode::Immediate, horizon, now, bucket, cost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Costs, Limit, LimitName, Pace, Pattern, Selector};

    #[test]
    fn each_lane_gets_the_bucket_of_its_own_labels() {
        let limit = Limit::new(LimitName::new("l").unwrap(), Algorithm::TokenBucket(Pace::new(1, 1_000, 1).unwrap()));
        let selector = Selector { label: "tier".into(), any_of: vec![Pattern::new("pro")].into() };
        let limit = Limit { by: vec!["user".into()], selectors: [selector].into_iter().collect(), ..limit };
        let mut limits = Limits::default();
        limits.put(limit.clone());
        assert_eq!(["tier", "user"].map(|label| limits.selects_by(label)), [true, false]);

        let users = [None, Some(""), Some("a"), Some("b"), Some("c"), Some("d"), Some("e"), Some("a")];
        let mut keys = None;
        let visit = |selected| keys = Some(limits.buckets(selected, "app", |_| users).map(|bucket| bucket.key));
        limits.select("app", Costs::of_requests(1), |_| Some("pro"), visit);
        assert_eq!(keys, Some(users.map(|user| limit.key("app", |_| user))));
    }
}
