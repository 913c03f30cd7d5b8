//! Runs one step of a plan. A step that fails as a whole because of one of its calls is divided.

use std::mem::take;
use std::vec;

use tollgate_api_service::{ApiService, KeyedKind, NotDecided, RejectionReason};
use tollgate_counters::{Call, Operation, Reply};
use tollgate_node::AcquireError;

use crate::error::CommandError;
use crate::plan::Step;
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
    /// Gives the same error to each of `count` calls.
    pub(crate) fn failed(error: CommandError, count: usize) -> Self {
        Self::Each(vec![Err(error); count].into_iter())
    }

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
    let is_divisible = grouping == Grouping::Pipeline && count.min(names.len()) > 1;
    let copy = if delete.is_some() || is_divisible { calls.clone() } else { Vec::new() };
    let is_abandoned = |attempt| session.departure.is_abandoned(attempt);
    match api_service.count_unless(&is_abandoned, session.buckets.counters(), names, calls).await {
        // A `DEL` fails only on a window of `INCREX`, and then no call has run.
        Ok(replies) if delete.is_some_and(|delete| matches!(replies.get(delete), Some(Reply::Error(_)))) => {}
        Ok(replies) => return StepReplies::Whole(replies.into_iter()),
        // A new key must not keep the existing ones with its tag from being counted.
        Err(NotDecided::Refused(AcquireError::NoRoom)) if is_divisible => {}
        Err(error) => return StepReplies::failed(step_error(error), count),
    }
    StepReplies::Each(Box::pin(run_divided(api_service, session, step, &copy, grouping)).await.into_iter())
}

/// Runs the calls of `step` in groups that each `DEL` separates. A group of a pipeline that lacks capacity runs call by
/// call. Any other error also applies to the later calls.
async fn run_divided(
    api_service: &ApiService,
    session: &Session<'_>,
    step: &Step<'_>,
    calls: &[Call],
    grouping: Grouping,
) -> Vec<Result<Reply, CommandError>> {
    let mut groups: Vec<_> = calls.chunk_by(|first, second| !is_delete(first) && !is_delete(second)).rev().collect();
    let mut results = Vec::with_capacity(calls.len());
    while let Some(group) = groups.pop() {
        match run_group(api_service, session, step.with_calls(group)).await {
            Ok(replies) => results.extend(replies.into_iter().map(Ok)),
            Err(error @ NotDecided::Refused(AcquireError::NoRoom)) if grouping == Grouping::Pipeline => match group {
                [_] => results.push(Err(step_error(error))),
                _ => groups.extend(group.chunks(1).rev()),
            },
            Err(error) => {
                results.resize(calls.len(), Err(step_error(error)));
                break;
            }
        }
    }
    results
}

/// Runs a part of a divided step. A `DEL`, which is alone in its part, also resets the window of its key.
async fn run_group(api_service: &ApiService, session: &Session<'_>, step: Step<'_>) -> Result<Vec<Reply>, NotDecided> {
    let (space, is_abandoned) = (session.buckets.counters(), |attempt| session.departure.is_abandoned(attempt));
    let deletes = is_delete(&step.calls[0]);
    let mut replies = api_service.count_again(&is_abandoned, space, &step.names, step.calls).await?;
    if deletes && let [reply @ Reply::Error(_)] = replies.as_mut_slice() {
        api_service.reset_keyed(space, KeyedKind::Counter, step.names[0]).await?;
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
