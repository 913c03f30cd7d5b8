//! Runs one step of a plan. A step that fails as a whole because of one of its calls is divided.

use std::mem::take;
use std::vec;

use tollgate_api_service::{ApiService, KeyedKind, NotDecided, RejectionReason};
use tollgate_counters::{Call, Operation, Reply};
use tollgate_node::AcquireError;

use crate::error::CommandError;
use crate::plan::{MAX_STEP_CALLS, Step};
use crate::session::Session;

/// How a client has sent the calls of a step.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Grouping {
    /// Each call succeeds or fails by itself.
    Pipeline,
    Transaction,
}

/// The results of a step's calls.
pub(crate) enum StepReplies {
    /// The step ran as a whole.
    Whole(vec::IntoIter<Reply>),
    /// It failed, or was divided.
    Each(vec::IntoIter<Result<Reply, CommandError>>),
}

impl StepReplies {
    pub(crate) fn next(&mut self) -> Result<Reply, CommandError> {
        let next = match self {
            Self::Whole(replies) => replies.next().map(Ok),
            Self::Each(results) => results.next(),
        };
        // Another node wrote the replies, so their number is not trusted.
        next.unwrap_or_else(|| Err(CommandError::unavailable(&"the shard's leader sent too few replies")))
    }

    /// Returns the position of the call from which the step has failed. A lack of capacity is a leader's verdict, like
    /// any reply, and so is no failure.
    pub(crate) fn failed_from(&self) -> Option<usize> {
        let Self::Each(results) = self else { return None };
        let is_failure = |error: &CommandError| error.rejection != Some(RejectionReason::NoRoom);
        results.as_slice().iter().position(|result| result.as_ref().is_err_and(is_failure))
    }
}

pub(crate) async fn run_step(
    api_service: &ApiService,
    session: &Session<'_>,
    step: &mut Step<'_>,
    grouping: Grouping,
) -> StepReplies {
    let (calls, names) = (take(&mut step.calls), &step.names[..]);
    if calls.is_empty() {
        return StepReplies::Whole(Vec::new().into_iter());
    }

    let (count, delete) = (calls.len(), calls.iter().position(is_delete));
    // Each part reads all keys again, so together they must cost no more than the largest step.
    let is_divisible =
        grouping == Grouping::Pipeline && count.min(names.len()) > 1 && count * names.len() <= MAX_STEP_CALLS;
    let copy = if delete.is_some() || is_divisible { calls.clone() } else { Vec::new() };
    let is_abandoned = |attempt| session.departure.is_abandoned(attempt);
    match api_service.count_unless(&is_abandoned, session.buckets.counters(), names, calls).await {
        // A `DEL` fails only on a window of `INCREX`, and then no call has run.
        Ok(replies) if delete.is_some_and(|delete| matches!(replies.get(delete), Some(Reply::Error(_)))) => {}
        Ok(replies) => return StepReplies::Whole(replies.into_iter()),
        // A new key must not keep the existing ones with its tag from being counted.
        Err(NotDecided::Refused(AcquireError::NoRoom)) if is_divisible => {}
        Err(error) => return StepReplies::Each(vec![Err(step_error(error)); count].into_iter()),
    }

    let groups = copy.chunk_by(|first, second| !is_divisible && !is_delete(first) && !is_delete(second)).collect();
    StepReplies::Each(Box::pin(run_divided(api_service, session, names, groups, grouping)).await.into_iter())
}

/// Runs groups of calls in turn. An error also applies to the later groups, unless a pipeline only lacks capacity.
async fn run_divided(
    api_service: &ApiService,
    session: &Session<'_>,
    names: &[&[u8]],
    groups: Vec<&[Call]>,
    grouping: Grouping,
) -> Vec<Result<Reply, CommandError>> {
    let count = groups.iter().map(|group| group.len()).sum();
    let mut results = Vec::with_capacity(count);
    for group in groups {
        match run_group(api_service, session, names, group).await {
            Ok(replies) => results.extend(replies.into_iter().map(Ok)),
            Err(error @ NotDecided::Refused(AcquireError::NoRoom)) if grouping == Grouping::Pipeline => {
                results.extend(vec![Err(step_error(error)); group.len()]);
            }
            Err(error) => {
                results.resize(count, Err(step_error(error)));
                break;
            }
        }
    }
    results
}

/// Runs calls as one step. A `DEL` that is alone also resets the window of its key.
async fn run_group(
    api_service: &ApiService,
    session: &Session<'_>,
    names: &[&[u8]],
    calls: &[Call],
) -> Result<Vec<Reply>, NotDecided> {
    let (space, is_abandoned) = (session.buckets.counters(), |attempt| session.departure.is_abandoned(attempt));
    let mut replies = api_service.count_again(&is_abandoned, space, names, calls.to_vec()).await?;
    if let ([Call::Command(Operation::Delete(keys))], [reply @ Reply::Error(_)]) = (calls, replies.as_mut_slice()) {
        api_service.reset_keyed(space, KeyedKind::Counter, names[usize::from(keys[0])]).await?;
        *reply = Reply::Integer(1);
    }
    Ok(replies)
}

fn is_delete(call: &Call) -> bool {
    matches!(call, Call::Command(Operation::Delete(_)))
}

#[cold]
fn step_error(error: NotDecided) -> CommandError {
    match error {
        // Redis would have run the step.
        NotDecided::Invalid(error) => CommandError::unsupported(error),
        NotDecided::Refused(AcquireError::NoRoom) => CommandError::unavailable(
            &"no capacity for a new counter: counters can take half of max_buckets and max_memory, and \
              `tollgate counters prune` deletes leaked ones",
        )
        .reported_as(RejectionReason::NoRoom),
        error => error.into(),
    }
}
