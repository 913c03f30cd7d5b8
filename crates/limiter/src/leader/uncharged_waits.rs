//! The deprecated way to decide, in which a request beyond the grants waits uncharged and is decided again.
#![expect(deprecated, reason = "the items refer to each other")]

use super::{AcquireOrigin, DecisionMode, Leader};
use crate::{AcquireInput, BucketId, Charge, Decision, PermitId, ShardTime, SpentAt, State};

impl Leader {
    /// Like [`Leader::charge`], but a request beyond the committed grants is not charged, and gets [`Decision::Wait`].
    #[deprecated(since = "0.4.0", note = "use `Leader::charge`")]
    pub fn decide(&mut self, state: &State, now: ShardTime, input: &AcquireInput) -> Decision {
        self.decide_in(DecisionMode::MayWait, state, now, input, AcquireOrigin::default())
    }

    /// Like [`Leader::decide`], in any mode and with a base key or a tenant. Only [`DecisionMode::MayWait`] requests a
    /// missing grant or permit.
    #[deprecated(since = "0.4.0", note = "use `Leader::charge`")]
    pub fn decide_in(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        input: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Decision {
        let is_of_permits = input.inline.or(state.algorithm(input.bucket.limit)).is_some_and(|it| it.is_of_permits());
        let must_wait = match mode {
            DecisionMode::MayWait => false,
            DecisionMode::Probe => is_of_permits,
            _ => is_of_permits || self.charge(DecisionMode::Check, state, now, input, origin).awaits_commit,
        };
        if must_wait {
            return Decision::Wait(None);
        }
        match self.charge(mode, state, now, input, origin) {
            Charge { decision: Decision::Admitted(_, receipt), awaits_commit: true } => {
                if let SpentAt::Permit(permit) = receipt.spent {
                    return Decision::Wait(Some(permit));
                }
                self.give_back(state, now, &receipt, receipt.units);
                self.pending.request_for_waiter(input.bucket, input.cost, input.usable_ns);
                Decision::Wait(None)
            }
            charge => charge.decision,
        }
    }

    /// Adds `units` to the bucket's next grant, for a request queued behind those that got [`Decision::Wait`].
    #[deprecated(since = "0.4.0", note = "callers of `Leader::charge` do not need it")]
    pub fn expect(&mut self, bucket: BucketId, units: u64) {
        if self.is_current_location(bucket) {
            self.pending.request_for_waiter(bucket, units, 0);
        }
    }

    /// Releases the permit that [`Leader::decide`] has requested for a cancelled request.
    #[deprecated(since = "0.4.0", note = "pass the receipt of `Leader::charge` to `Leader::give_back`")]
    pub fn release(&mut self, bucket: BucketId, permit: PermitId) {
        self.pending.release(bucket, permit);
    }
}
