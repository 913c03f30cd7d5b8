//! Checks the guarantees of the batch service:
//!
//! - An acknowledged batch is stored and completes.
//! - Each message completes once, with the result of the call that held its lease.
//! - Provider calls do not exceed a message's recorded attempts.
//! - An abandoned upload never runs.
//! - Completion webhooks are sent.

use std::collections::{BTreeMap, BTreeSet};

use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{BatchId, BatchPhase, DeliveryPhase, MessageId, MessagePhase, Outcome};
use tollgate_node::NodeId;

use super::Violation;
use crate::callees::ProviderCall;
use crate::chaos::Chaos;
use crate::jobs::{JobHistory, Jobs, QUOTA, Seen, TENANTS};
use crate::kernel::World;

pub(super) fn judge(world: &World, jobs: &Jobs, chaos: &Chaos) -> Vec<Violation> {
    if world.settings.scenario.job_groups == 0 {
        return Vec::new();
    }
    let history = jobs.history.lock();
    let callees = &world.settings.callees;
    let (calls, webhooks) = (callees.calls(), callees.webhooks());
    let (Some(seen), Some(before)) = (&history.seen, &history.before) else {
        return vec![violation("jobs answer after all has healed", "no group listed its batches".to_owned())];
    };

    let mut violations: Vec<Violation> =
        jobs.broken.iter().map(|how| violation("jobs do not contradict themselves", how.clone())).collect();
    violations.extend(submissions(&history, seen));
    violations.extend(unfinished(seen, |node| chaos.may_be_removed(node)));
    violations.extend(seen.values().filter_map(|seen| untold(seen, &before.webhooks, &webhooks)));
    violations.extend(uploads(&history, &calls));
    violations.extend(answers(seen, &calls));
    violations.extend(keys(seen, &calls));
    if !jobs.redrives {
        violations.extend(attempts(seen, &before.calls, &calls));
        // What runs again was in the quota before.
        let (open, most) = (callees.most_open(), QUOTA * TENANTS.len() as u64);
        let how = || format!("a queue had {open} open messages, and its tenants may have {most}");
        violations.extend((open > most).then(|| violation("quotas hold", how())));
    }
    violations.truncate(8);
    violations
}

fn violation(promise: &'static str, how: String) -> Violation {
    Violation { promise, how }
}

/// An acknowledged batch is there with all of its messages, and one that was submitted again is the same.
fn submissions(history: &JobHistory, seen: &BTreeMap<BatchId, Seen>) -> Vec<Violation> {
    let promise = "an acknowledged batch is kept";
    let mut by_key: BTreeMap<u64, BatchId> = BTreeMap::new();
    let mut violations = Vec::new();
    for submitted in &history.submitted {
        let found = seen.get(&submitted.batch).map(|seen| seen.messages.len() as u32);
        if found != Some(submitted.messages) {
            let how = format!("{} had {} messages, and there are {found:?}", submitted.batch, submitted.messages);
            violations.push(violation(promise, how));
        }
        let Some(key) = submitted.key else { continue };
        let first = *by_key.entry(key).or_insert(submitted.batch);
        if first != submitted.batch {
            let how = format!("{first} and {} were submitted with the same key", submitted.batch);
            violations.push(violation("a submission that is repeated is the same", how));
        }
    }
    violations
}

/// Once all is well every batch ends, but for messages of a worker that has left the cluster, and others of their keys: its lease takes a minute
/// to run out.
fn unfinished(seen: &BTreeMap<BatchId, Seen>, may_be_removed: impl Fn(NodeId) -> bool) -> Option<Violation> {
    let is_held = |found: &FoundMessage| match &found.message.phase {
        MessagePhase::Leased(lease) => may_be_removed(lease.worker.node),
        _ => false,
    };
    let held_keys: BTreeSet<&str> = seen
        .values()
        .flat_map(|seen| &seen.messages)
        .filter(|found| is_held(found) && !found.message.key.is_empty())
        .map(|found| found.message.key.as_str())
        .collect();
    let may_wait = |found: &FoundMessage| is_held(found) || held_keys.contains(found.message.key.as_str());
    let open =
        seen.values().find(|seen| seen.progress.phase != BatchPhase::Ended && !seen.messages.iter().any(may_wait))?;
    let phases: Vec<_> = open.messages.iter().map(|found| &found.message.phase).collect();
    let how = format!("{} is {:?}: {phases:?}", open.batch.submitted.id, open.progress);
    Some(violation("every batch ends", how))
}

/// Each end of a batch is delivered to its webhook, and not more often than the attempts that are stored.
fn untold(
    seen: &Seen,
    before: &BTreeMap<(BatchId, u32), u32>,
    webhooks: &BTreeMap<(BatchId, u32), u32>,
) -> Option<Violation> {
    seen.batch.submitted.webhook.as_ref()?;
    let id = seen.batch.submitted.id;
    let problem = (1..).zip(&seen.webhooks).find_map(|(ending, delivery)| {
        let arrived = before.get(&(id, ending)).copied().unwrap_or_default();
        match delivery {
            None => Some(format!("no webhook for completion {ending} of {id}")),
            Some(delivery) if arrived > delivery.attempts => {
                Some(format!("webhook {ending} of {id} arrived {arrived} times in {} attempts", delivery.attempts))
            }
            Some(delivery) => (delivery.phase == DeliveryPhase::Delivered && !webhooks.contains_key(&(id, ending)))
                .then(|| format!("webhook {ending} of {id} is marked delivered but never arrived")),
        }
    });
    problem.map(|how| violation("whoever waits for a batch is told", how))
}

/// No message is run before all of its batch is there.
fn uploads(history: &JobHistory, calls: &[ProviderCall]) -> Option<Violation> {
    let early = calls.iter().find(|call| !history.completed.contains(&call.message.batch))?;
    let how = format!("{} was called at {}, but its upload was abandoned", early.message, early.began);
    Some(violation("an upload is run once it is complete", how))
}

/// The number of the call whose answer a message has.
fn call_of(answer: &[u8]) -> Option<usize> {
    str::from_utf8(answer).ok()?.parse().ok()
}

/// The answer of a message is that of the call of its last lease.
fn answers(seen: &BTreeMap<BatchId, Seen>, calls: &[ProviderCall]) -> Option<Violation> {
    let wrong = seen.values().flat_map(|seen| &seen.messages).find(|found| {
        let MessagePhase::Ended(end) = &found.message.phase else { return false };
        let call = call_of(&found.answer).and_then(|number| calls.get(number));
        let fits = |call: &ProviderCall| call.message == found.id && call.attempt == found.message.attempts;
        end.outcome == Outcome::Succeeded && !call.is_some_and(fits)
    })?;
    let how = format!("{} does not have the response of its attempt {}", wrong.id, wrong.message.attempts);
    Some(violation("only who has the lease reports", how))
}

/// A message says how often it was attempted: once for each call and each lease that was lost, and not for waits.
fn attempts(seen: &BTreeMap<BatchId, Seen>, before: &[ProviderCall], calls: &[ProviderCall]) -> Option<Violation> {
    let count = |calls: &[ProviderCall]| {
        let mut counts: BTreeMap<MessageId, u32> = BTreeMap::new();
        calls.iter().for_each(|call| *counts.entry(call.message).or_default() += 1);
        counts
    };
    let (before, calls) = (count(before), count(calls));
    let (wrong, calls) = seen.values().flat_map(|seen| &seen.messages).find_map(|found| {
        let of = |counts: &BTreeMap<MessageId, u32>| counts.get(&found.id).copied().unwrap_or_default();
        let message = &found.message;
        // The last lease of one that a worker has, or had when it was cancelled, may have no call.
        let has_open_lease = match &message.phase {
            MessagePhase::Leased(_) => true,
            MessagePhase::Ended(end) => end.outcome == Outcome::Cancelled,
            MessagePhase::Waiting | MessagePhase::Delayed(_) => false,
        };
        let explained = message.lost_attempts + u32::from(has_open_lease) + of(&calls);
        (of(&before) > message.attempts || message.attempts > explained).then(|| (found, of(&calls)))
    })?;
    let how = format!("{} was called {calls} times, but its record is {:?}", wrong.id, wrong.message);
    Some(violation("attempts are what they count", how))
}

/// Messages of one key are run one after the other, those of a batch in their order.
fn keys(seen: &BTreeMap<BatchId, Seen>, calls: &[ProviderCall]) -> Option<Violation> {
    let found = seen.values().flat_map(|seen| &seen.messages).filter_map(|found| {
        let is_ended = matches!(found.message.phase, MessagePhase::Ended(_));
        calls.get(call_of(&found.answer)?).filter(|call| is_ended && call.message == found.id)
    });
    let mut by_key: BTreeMap<_, Vec<&ProviderCall>> = BTreeMap::new();
    found.for_each(|call| by_key.entry(call.key.as_ref()).or_default().push(call));
    by_key.remove(&None);
    by_key.into_values().find_map(|mut calls| {
        calls.sort_by_key(|call| call.began);
        let together =
            calls.windows(2).find(|pair| pair[0].answered.is_none_or(|answered| answered > pair[1].began))?;
        let (one, other) = (together[0].message, together[1].message);
        let how = format!("{one} and {other} share a key but ran concurrently");
        Some(violation("messages of one key are run one after the other", how))
    })
}
