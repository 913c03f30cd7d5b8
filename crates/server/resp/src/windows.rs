//! The cases in which the commands on counters meet windows of `INCREX`, and a step alone cannot serve them.

use tollgate_api_service::{ApiService, KeySpace, KeyedKind, NotDecided};
use tollgate_counters::{Call, Operation, Reply};
use tollgate_node::IsAbandoned;

/// Runs the calls of a step in several, and appends their replies until one fails. Each `DEL` runs alone, and resets
/// the window of its key.
pub(crate) async fn run(
    api_service: &ApiService,
    is_abandoned: IsAbandoned<'_>,
    space: &KeySpace,
    names: &[&[u8]],
    calls: &[Call],
    replies: &mut Vec<Reply>,
) -> Result<(), NotDecided> {
    let chunks: Vec<_> = calls.chunk_by(|first, second| !is_delete(first) && !is_delete(second)).collect();
    for calls in chunks {
        let mut counted = api_service.count_unless(is_abandoned, space, names, calls.to_vec()).await?;

        // A `DEL` fails only on a window.
        if let ([Call::Command(Operation::Delete(keys))], [reply @ Reply::Error(_)]) = (calls, counted.as_mut_slice()) {
            api_service.reset_keyed(space, KeyedKind::Counter, names[usize::from(keys[0])]).await?;
            *reply = Reply::Integer(1);
        }
        replies.append(&mut counted);
    }
    Ok(())
}

pub(crate) fn is_delete(call: &Call) -> bool {
    matches!(call, Call::Command(Operation::Delete(_)))
}
