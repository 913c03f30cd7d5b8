//! The cases in which the commands on counters meet windows of `INCREX`, and a step alone cannot serve them.

use tollgate_api_service::{ApiService, KeySpace, KeyedKind, KeyedUsage, NotDecided};
use tollgate_counters::{Call, Operation, Reply, Slot, StepClock, Window};
use tollgate_node::AcquireError;

use crate::keyed::{MILLISECOND_NS, round_up};

/// Runs the calls of a step in several, and appends their replies until one fails. Each `DEL` runs alone, and resets
/// the window of its key. Until every node supports counters, only windows exist, and other writes fail.
pub(crate) async fn run(
    api_service: &ApiService,
    space: &KeySpace,
    names: &[&[u8]],
    calls: &[Call],
    replies: &mut Vec<Reply>,
) -> Result<(), NotDecided> {
    let has_counters = api_service.supports_plain_counters().await;
    let chunks: Vec<_> =
        calls.chunk_by(|first, second| has_counters && !is_delete(first) && !is_delete(second)).collect();
    for calls in chunks {
        let mut counted = match calls {
            _ if has_counters => api_service.count(space, names, calls.to_vec()).await?,
            [Call::Command(Operation::Delete(keys))] => {
                vec![read(api_service, space, names, &Operation::Exists(keys.clone())).await?]
            }
            [Call::Command(operation)] if operation.is_read_only() => {
                vec![read(api_service, space, names, operation).await?]
            }
            _ => return Err(AcquireError::NotUpgraded.into()),
        };

        if let ([Call::Command(Operation::Delete(keys))], [reply]) = (calls, counted.as_mut_slice()) {
            // A window seems absent while an earlier reset is uncommitted. A step waits for that commit, but a read does not.
            let is_window = matches!(reply, Reply::Error(_));
            if is_window || !has_counters {
                api_service.reset_keyed(space, KeyedKind::Counter, names[usize::from(keys[0])]).await?;
            }
            if is_window {
                *reply = Reply::Integer(1);
            }
        }
        replies.append(&mut counted);
    }
    Ok(())
}

pub(crate) fn is_delete(call: &Call) -> bool {
    matches!(call, Call::Command(Operation::Delete(_)))
}

/// Applies a read to the windows of its keys, without a step.
async fn read(
    api_service: &ApiService,
    space: &KeySpace,
    names: &[&[u8]],
    operation: &Operation,
) -> Result<Reply, NotDecided> {
    let mut slots = vec![Slot::Absent; names.len()];
    for (position, (slot, name)) in (0..).zip(slots.iter_mut().zip(names)) {
        if operation.any_key(|key| key == position)
            && let Some(KeyedUsage::Counter { count, ttl_ns }) =
                api_service.keyed_usage(space, KeyedKind::Counter, name).await?
        {
            *slot = Slot::Window(Window { count, ttl_ms: round_up(ttl_ns, MILLISECOND_NS) });
        }
    }
    // A window carries its own lifetime, so the clock is irrelevant.
    Ok(operation.apply(&mut slots, StepClock { now_ns: 0, wall_ns: 0 }))
}
