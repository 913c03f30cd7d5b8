//! Renders the results of `buckets set`, `adjust`, `grant` and `reconcile`.

use tollgate_api::{BucketAnswer, CorrectionAnswer, CreditsAnswer, ReconcileAnswer};
use tollgate_text::dollars;

use super::Rendered;
use crate::Error;
use crate::command::outcome::Verdict;
use crate::reply::Reply;

const DOUBT: &str = "cannot tell whether the bucket still holds lost reservations: compare it with your provider's \
                     bill, and free any excess with `tollgate buckets adjust LIMIT -UNITS`";

const LOST: &str = "which the provider may bill; to free that too, pass --free-lost";

/// `to_free` is the number of units that the command has asked to free.
pub(super) fn corrected(reply: &Reply, to_free: u64) -> Result<Rendered, Error> {
    let CorrectionAnswer { freed, charged, bucket } = reply.answer()?;
    let effect = match (freed, charged) {
        (freed, _) if freed < to_free => {
            format!(
                "freed only {freed} of {to_free}, because no more was used (to raise the capacity, run `tollgate buckets grant`)"
            )
        }
        (0, 0) => "the usage is unchanged".to_owned(),
        (0, charged) => format!("charged {charged}"),
        (freed, _) => format!("freed {freed}"),
    };
    Ok(with_rest(&effect, bucket))
}

pub(super) fn granted(reply: &Reply) -> Result<Rendered, Error> {
    let CreditsAnswer { granted, bucket } = reply.answer()?;
    let effect =
        if granted == 0 { "this ID has already granted its credits".to_owned() } else { format!("granted {granted}") };
    Ok(with_rest(&effect, bucket))
}

fn with_rest(effect: &str, bucket: Option<BucketAnswer>) -> Rendered {
    let left =
        |bucket: BucketAnswer| format!("; {} of {} left\n{}", bucket.remaining, bucket.limit, block_note(&bucket));
    (effect.to_owned() + &bucket.map_or_else(|| "\n".to_owned(), left), Verdict::Yes)
}

/// Explains why a bucket has nothing left, although it has not used its capacity. A ban has no retry delay.
pub(super) fn block_note(bucket: &BucketAnswer) -> &'static str {
    let is_blocked = bucket.remaining == 0 && bucket.used < bucket.limit && bucket.retry_after_ms.is_some();
    if is_blocked { "note: `lockout` has blocked this key; to lift that, run `tollgate buckets reset`\n" } else { "" }
}

pub(super) fn reconciled(reply: &Reply, is_dry_run: bool) -> Result<Rendered, Error> {
    let ReconcileAnswer { unit, used, ledger, is_exact, in_flight, lost, freed, charged } = reply.answer()?;
    let amount = |units: u64| match &*unit {
        "cost_micros" => dollars(units),
        unit => format!("{units} {unit}"),
    };

    // Below an upper bound, a lost reservation looks like any other usage.
    let is_doubtful = !is_exact && used.saturating_sub(freed) > in_flight + lost;
    let effect = match (freed, charged, is_dry_run) {
        (0, 0, _) if is_doubtful || lost > 0 => "changed nothing".to_owned(),
        (0, 0, _) => "nothing to correct".to_owned(),
        (0, charged, true) => format!("would charge {}", amount(charged)),
        (0, charged, false) => format!("charged {}", amount(charged)),
        (freed, _, true) => format!("would free {}", amount(freed)),
        (freed, _, false) => format!("freed {}", amount(freed)),
    };
    let effect = if lost > 0 { format!("lost calls: {}, {LOST}\n{effect}", amount(lost)) } else { effect };
    let effect = if is_doubtful { format!("{effect}\n{DOUBT}") } else { effect };
    let bound = if is_exact { "" } else { " at most, because it may include calls that this budget never counted" };
    let [used, ledger, in_flight] = [used, ledger, in_flight].map(amount);
    Ok((format!("bucket:     {used}\nledger:     {ledger}{bound}\nin flight:  {in_flight}\n{effect}\n"), Verdict::Yes))
}
