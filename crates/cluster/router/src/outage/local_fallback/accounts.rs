//! The accounts of the local fallback: the usage of each share, and the charge owed to each bucket.

use std::collections::BTreeMap;

use tollgate_limiter::{
    Algorithm, BucketId, BucketStatus, Budget, ClockReading, Key, LeaderOptions, LimitId, Limits, Pace, Planted,
    Receipt, Refusal, Settlement, SettlementId, ShardTime, TenantId,
};
use tollgate_shard::{Outcome, StandaloneAcquire, StandaloneShard};

use super::journal::Record;
use super::{LocalReceipt, LocalRequest, UNAVAILABLE_RETRY_NS};

/// Maximum number of buckets with an outstanding charge. Beyond it, the fallback rejects requests for other buckets.
pub(super) const MAX_OWED: usize = 65_536;

/// A tenant gets another bucket while it has fewer than this many for each one that is free: 7/8 of all at most.
const OWED_PER_FREE: usize = 7;

/// Lifetime of a charge, in nanoseconds of shard time. The shard deduplicates retries for this long.
const CHARGE_LIFETIME_NS: i64 = 600_000_000_000;

/// Units admitted by the node without a quorum.
pub(super) struct Accounts {
    /// The limits that `share` and `used` enforce.
    limits: Limits,
    /// Enforces this node's share by counting each unit once per node.
    share: StandaloneShard,
    /// Counts each unit once. Units that have not refilled here are owed to the replicated bucket.
    used: StandaloneShard,
    /// Buckets that are owed a charge, keyed by [`BucketId::whatever_figures`].
    pub(super) owed: BTreeMap<BucketId, Account>,
    /// The number of those buckets that each tenant has added since the node started.
    tenants: BTreeMap<TenantId, usize>,
    /// The next key of a bucket in `used`: there, a bucket gets a new key after each charge.
    next_alias: u128,
    /// Buckets whose latest state the journal lacks, by [`BucketId::whatever_figures`].
    pub(super) changed: BTreeMap<BucketId, Account>,
}

/// A bucket with local fallback usage.
#[derive(Clone, Copy)]
pub(super) struct Account {
    /// The bucket, with the limit parameters of the last request. A counter's parameters cover all its requests.
    bucket: BucketId,
    /// Its bucket in `used`.
    alias: BucketId,
    /// The limit's algorithm, if the limit is inline.
    inline: Option<Algorithm>,
    /// The charge in flight, which is retried unchanged until the shard responds.
    charge: Option<Settlement>,
    tenant: Option<TenantId>,
}

impl Accounts {
    pub(super) fn new(options: LeaderOptions, limits: &Limits, clocks: ClockReading) -> Self {
        // A charged bucket stays in `used` until it is full, beside its successor.
        let used_options = LeaderOptions { budget: Budget::new(2 * MAX_OWED as u64), ..options.clone() };
        let (share, used) =
            (StandaloneShard::new(options, limits, clocks), StandaloneShard::new(used_options, limits, clocks));
        Self {
            limits: limits.clone(),
            share,
            used,
            owed: BTreeMap::new(),
            tenants: BTreeMap::new(),
            next_alias: 0,
            changed: BTreeMap::new(),
        }
    }

    /// Replays each record at the time when it was written, so that buckets refill for the downtime.
    pub(super) fn restored(
        options: LeaderOptions,
        limits: &Limits,
        mut records: Vec<Record>,
        now: ClockReading,
    ) -> Self {
        records.sort_unstable_by_key(|record| record.written_at(now).mono_ns);
        let mut accounts = Self::new(options, limits, records.first().map_or(now, |first| first.written_at(now)));
        for record in records {
            let (Record { bucket, inline, .. }, clocks) = (record, record.written_at(now));
            let Some(capacity) = accounts.algorithm(bucket, inline).map(|algorithm| algorithm.capacity()) else {
                continue;
            };
            let units = |units: u64| StandaloneAcquire { bucket, cost: units.min(capacity), inline };
            acquire(&mut accounts.share, None, limits, clocks, units(record.share));
            if record.is_owed() {
                accounts.record_usage(units(record.used), None, clocks);
                accounts.owed.entry(bucket.whatever_figures()).and_modify(|owed| owed.charge = record.charge);
            }
        }
        accounts
    }

    pub(super) fn take_changes(&mut self, at: ClockReading) -> Vec<Record> {
        let changed = std::mem::take(&mut self.changed);
        let record = |(account_id, Account { bucket, inline, .. })| {
            let status = self.share.status(&self.limits, at, (bucket, inline));
            let share = self
                .algorithm(bucket, inline)
                .zip(status)
                .map_or(0, |(algorithm, status)| units_spent(algorithm, &status));
            let owed = self.owed.get(&account_id).copied();
            let used = owed.map_or(0, |owed| self.spent((owed.alias, inline), at));
            Record { bucket, inline, at, share, used, charge: owed.and_then(|owed| owed.charge) }
        };
        changed.into_iter().map(record).collect()
    }

    fn mark_changed(&mut self, bucket: BucketId) {
        let account_id = bucket.whatever_figures();
        // The bound is reached only while the disk takes no writes.
        if let Some(owed) = self.owed.get(&account_id).filter(|_| self.changed.len() < 2 * MAX_OWED) {
            self.changed.insert(account_id, *owed);
        }
    }

    fn algorithm(&self, bucket: BucketId, inline: Option<Algorithm>) -> Option<Algorithm> {
        inline.or_else(|| self.limits.with_id(bucket.limit).map(|limit| limit.algorithm))
    }

    pub(super) fn refund(&mut self, receipt: &LocalReceipt, clocks: ClockReading) {
        self.share.refund(&self.limits, clocks, [receipt.share_receipt]);
        self.used.refund(&self.limits, clocks, receipt.used_receipt);
        self.mark_changed(receipt.share_receipt.bucket);
    }

    pub(super) fn sweep(&mut self, clocks: ClockReading) {
        self.share.tick(&self.limits, clocks);
        self.used.tick(&self.limits, clocks);
    }

    pub(super) fn set_limits(&mut self, limits: &Limits) {
        if self.limits.version() != limits.version() {
            self.limits = limits.clone();
        }
    }

    pub(super) fn decide(
        &mut self,
        bucket: BucketId,
        request: LocalRequest,
        clocks: ClockReading,
    ) -> (Outcome, Option<LocalReceipt>) {
        let LocalRequest { cost, nodes, known_remaining, inline, tenant } = request;
        let known_remaining = known_remaining.map(|known_remaining| {
            if Planted::ShareIsAllThatIsLeft.is_made() {
                known_remaining.saturating_mul(nodes)
            } else {
                known_remaining
            }
        });
        let free = known_remaining.map_or(u64::MAX, |known_remaining| {
            (known_remaining / nodes).saturating_sub(self.outstanding(bucket, clocks))
        });
        if cost > 0 && !self.owed.contains_key(&bucket.whatever_figures()) && !self.has_capacity(tenant) {
            return (Outcome::Refused(Refusal::NoRoom), None);
        }

        let Some(before) = self.share.status(&self.limits, clocks, (bucket, inline)) else {
            return (Outcome::Refused(Refusal::UnknownLimit), None);
        };

        let as_share =
            |status: BucketStatus| BucketStatus { remaining: (status.remaining / nodes).min(free), ..status };
        let deny_for_outage = |status: BucketStatus| {
            let retry_after_ns = status.retry_after_ns.max(UNAVAILABLE_RETRY_NS);
            Outcome::Denied(BucketStatus { retry_after_ns, ..as_share(status) })
        };

        // A request of cost 0 checks whether one unit would pass.
        if cost.max(1) > free {
            return (deny_for_outage(before), None);
        }

        // A token bucket refills `known_remaining` and the outstanding units alike, so `free` counts the refill twice.
        // Its share starts from `known_remaining` instead.
        let spent_by_others =
            known_remaining.map_or(0, |known_remaining| before.remaining.saturating_sub(known_remaining));
        if spent_by_others > 0 && matches!(self.algorithm(bucket, inline), Some(Algorithm::TokenBucket(_))) {
            acquire(
                &mut self.share,
                tenant,
                &self.limits,
                clocks,
                StandaloneAcquire { bucket, cost: spent_by_others, inline },
            );
        }

        let units = cost.max(1).saturating_mul(nodes);
        match acquire(&mut self.share, tenant, &self.limits, clocks, StandaloneAcquire { bucket, cost: units, inline })
        {
            Outcome::Admitted(_, share_receipt) if cost == 0 => {
                self.share.refund(&self.limits, clocks, share_receipt);
                (Outcome::Admitted(as_share(before), None), None)
            }
            Outcome::Admitted(status, share_receipt) => {
                let used_receipt = self.record_usage(StandaloneAcquire { bucket, cost, inline }, tenant, clocks);
                self.mark_changed(bucket);
                let remaining = as_share(status).remaining.min(free.saturating_sub(cost));
                let receipt = share_receipt.map(|share_receipt| LocalReceipt { share_receipt, used_receipt });
                (Outcome::Admitted(BucketStatus { remaining, ..status }, None), receipt)
            }
            Outcome::Denied(status) => (Outcome::Denied(as_share(status)), None),

            // A cost that exceeds this node's whole share may still pass once the quorum is back.
            Outcome::Refused(Refusal::NeverFits { .. }) => (deny_for_outage(before), None),
            other => (other, None),
        }
    }

    fn has_capacity(&self, tenant: Option<TenantId>) -> bool {
        let held = tenant.and_then(|tenant| self.tenants.get(&tenant)).copied().unwrap_or(0);
        held < OWED_PER_FREE * MAX_OWED.saturating_sub(self.owed.len())
    }

    fn close_account(&mut self, account_id: BucketId) {
        if let Some(Account { tenant: Some(tenant), .. }) = self.owed.remove(&account_id) {
            let rest = self.tenants.remove(&tenant).filter(|held| *held > 1);
            self.tenants.extend(rest.map(|held| (tenant, held - 1)));
        }
    }

    /// Records units to charge later.
    fn record_usage(
        &mut self,
        used: StandaloneAcquire,
        tenant: Option<TenantId>,
        clocks: ClockReading,
    ) -> Option<Receipt> {
        let StandaloneAcquire { bucket, inline, .. } = used;
        let next = &mut self.next_alias;
        let owed = self.owed.entry(bucket.whatever_figures()).or_insert_with(|| {
            *next += 1;
            if let Some(tenant) = tenant {
                *self.tenants.entry(tenant).or_default() += 1;
            }
            Account { bucket, alias: BucketId::new(bucket.limit, spread_key(*next)), inline, charge: None, tenant }
        });

        // The charge and the journal restart a counter's window, so a later, shorter window must not replace it.
        let covering = inline.zip(owed.inline).and_then(|(new, old)| new.counter_covering(old));
        let bucket = covering.map_or(bucket, |counter| BucketId::new(LimitId::inline(&counter), bucket.key));
        let inline = covering.or(inline);
        *owed = Account { bucket, alias: BucketId::new(bucket.limit, owed.alias.key), inline, ..*owed };
        match acquire(
            &mut self.used,
            None,
            &self.limits,
            clocks,
            StandaloneAcquire { bucket: owed.alias, inline, ..used },
        ) {
            Outcome::Admitted(_, receipt) => receipt,
            _ => None,
        }
    }

    /// Units admitted from a bucket that are neither refilled nor known to be charged.
    fn outstanding(&mut self, bucket: BucketId, clocks: ClockReading) -> u64 {
        let Some(owed) = self.owed.get(&bucket.whatever_figures()) else { return 0 };
        let charging = owed.charge.map_or(0, |charge| charge.actual);
        let (alias, inline) = (owed.alias, owed.inline);
        self.spent((alias, inline), clocks).saturating_add(charging)
    }

    /// Returns the units of a bucket in `used` that are neither refilled nor refunded.
    fn spent(&mut self, (alias, inline): (BucketId, Option<Algorithm>), clocks: ClockReading) -> u64 {
        let Some(status) = self.used.status(&self.limits, clocks, (alias, inline)) else { return 0 };
        self.algorithm(alias, inline).map_or(0, |algorithm| units_spent(algorithm, &status))
    }

    pub(super) fn start_charge(
        &mut self,
        bucket: BucketId,
        number: u128,
        at: ShardTime,
        clocks: ClockReading,
    ) -> Option<Settlement> {
        let account_id = bucket.whatever_figures();
        let Account { bucket, alias, inline, charge, tenant } = *self.owed.get(&account_id)?;
        if charge.is_some() {
            return charge;
        }

        self.mark_changed(bucket);

        // Units that have refilled are not charged.
        let units = self.spent((alias, inline), clocks);
        if units == 0 {
            self.close_account(account_id);
            return None;
        }

        let mut receipt = Receipt::of_nothing(bucket.key);
        receipt.bucket = bucket;
        let charge = Settlement {
            id: SettlementId::new(number, bucket.key),
            receipt,
            actual: units,
            expires: Some(at.plus(CHARGE_LIFETIME_NS)),
            request: number,
            follows: false,
            max_debt: u64::MAX,
            inline,
        };

        // Later admissions belong to the next charge.
        self.next_alias += 1;
        let alias = BucketId::new(bucket.limit, spread_key(self.next_alias));
        self.owed.insert(account_id, Account { bucket, alias, inline, charge: Some(charge), tenant });
        Some(charge)
    }

    pub(super) fn finish_charge(&mut self, bucket: BucketId, charge: &Settlement, clocks: ClockReading) {
        let account_id = bucket.whatever_figures();
        self.mark_changed(bucket);
        let Some(owed) = self.owed.get_mut(&account_id) else { return };
        owed.charge.take_if(|present| present.id == charge.id);
        if owed.charge.is_none() && self.outstanding(bucket, clocks) == 0 {
            self.close_account(account_id);
        }
    }
}

/// A key for a serial number. Tables expect keys that are spread like hashes.
pub(super) fn spread_key(number: u128) -> Key {
    Key::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

fn acquire(
    shard: &mut StandaloneShard,
    tenant: Option<TenantId>,
    limits: &Limits,
    clocks: ClockReading,
    request: StandaloneAcquire,
) -> Outcome {
    let response = shard.acquire_for(tenant, limits, clocks, [request]).pop();
    response.map_or(Outcome::Unavailable, |response| response.outcome)
}

/// Returns the spent units of a bucket with this status.
fn units_spent(algorithm: Algorithm, status: &BucketStatus) -> u64 {
    match algorithm {
        Algorithm::TokenBucket(pace) | Algorithm::LeakyBucket(pace) => units_within(pace, status.reset_after_ns),
        Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) | Algorithm::Concurrency { .. } => {
            status.limit.saturating_sub(status.remaining)
        }
    }
}

/// Units that refill within a span, rounded up.
fn units_within(pace: Pace, span_ns: i64) -> u64 {
    let (span_ns, per_ns) = (i128::from(span_ns.max(0)), i128::from(pace.per_ns()));
    let units = (span_ns * i128::from(pace.rate()) + per_ns - 1) / per_ns;
    u64::try_from(units).unwrap_or(u64::MAX)
}
