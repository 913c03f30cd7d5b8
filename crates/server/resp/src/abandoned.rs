//! Drops the commands that a client has [abandoned](crate::departure), except those that set an expiry.
//!
//! Many limiters send `INCR`, and then `EXPIRE` if the reply is 1. The key would never expire if an abandoned `INCR` ran,
//! and neither would it if an abandoned `EXPIRE` did not. A transaction is dropped as a whole.
//!
//! The client gets no further replies. One that still reads, as ioredis does, then repeats its commands on a new connection.

use std::ops::ControlFlow;

use smallvec::SmallVec;
use tollgate_api_service::{ApiService, NotDecided};
use tollgate_counters::{Call, Operation, Syntax};
use tollgate_node::AcquireError;

use crate::command::Command;
use crate::counting::{Counting, concurrently};
use crate::frames::{Frames, Pending};
use crate::plan::{Plan, Step};
use crate::replies::Replies;
use crate::session::Session;
use crate::transaction::Transaction;

/// Maximum times that an expiry is sent with an unknown outcome. Each takes the loss of a leader.
const MAX_ATTEMPTS: usize = 4;

/// A call of a plan that sets an expiry.
pub(crate) struct Expiry {
    step: usize,
    /// The position of the call in its step.
    position: usize,
    operation: Operation,
}

/// Copies the expiries of a plan in the order of its steps, because running it consumes its calls.
pub(crate) fn expiries(plan: &Plan<'_>) -> SmallVec<Expiry, 2> {
    let mut expiries = SmallVec::new();
    for (step, Step { calls, .. }) in plan.steps.iter().enumerate() {
        for (position, call) in calls.iter().enumerate() {
            if let Call::Command(operation @ Operation::Expire(..)) = call {
                expiries.push(Expiry { step, position, operation: operation.clone() });
            }
        }
    }
    expiries
}

/// Runs the expiries that have failed. `failed_from` has the position of each step's first failed call.
pub(crate) async fn expire(
    api_service: &ApiService,
    session: &Session<'_>,
    plan: &Plan<'_>,
    failed_from: &[Option<usize>],
    expiries: &[Expiry],
) {
    let mut steps = Vec::new();
    let has_failed = |expiry: &&Expiry| failed_from[expiry.step].is_some_and(|first| expiry.position >= first);
    for step in expiries.chunk_by(|first, second| first.step == second.step) {
        let calls: Vec<_> =
            step.iter().filter(has_failed).map(|expiry| Call::Command(expiry.operation.clone())).collect();
        if !calls.is_empty() {
            steps.push(run_expiries(api_service, session, &plan.steps[step[0].step].names, calls));
        }
    }
    concurrently(api_service, steps.into_iter()).await;
}

/// Repeats a step whose outcome is unknown, because its client cannot, and a second expiry does no harm. The metrics
/// count a failure.
async fn run_expiries(api_service: &ApiService, session: &Session<'_>, names: &[&[u8]], calls: Vec<Call>) {
    for _ in 0..MAX_ATTEMPTS {
        let counted = api_service.count_again(&|_| false, session.buckets.counters(), names, calls.clone()).await;
        if !matches!(counted, Err(NotDecided::Refused(AcquireError::OutcomeUnknown))) {
            return;
        }
    }
}

/// Takes the next command of an abandoned connection, and runs it only if it sets an expiry.
///
/// Breaks, so that the connection ends, if the later expiries may be for other keys, or if the earlier ones have taken too long.
pub(crate) async fn skip<'a>(
    api_service: &'a ApiService,
    session: &mut Session<'a>,
    transaction: &mut Option<Transaction<'a>>,
    pending: &mut Pending<'_>,
) -> ControlFlow<()> {
    let Some(frame) = pending.next() else { return ControlFlow::Continue(()) };
    let max_wait = api_service.node().router().max_count_wait();
    if session.authorize().is_err() || session.departure.abandoned_for().is_some_and(|time| time >= max_wait) {
        return ControlFlow::Break(());
    }

    match Command::parse(&mut frame.clone()) {
        Ok(Command::Counter(command)) if matches!(command.syntax, Syntax::Expire(_)) && transaction.is_none() => {
            let (no_frames, mut held, mut unsent) =
                (Frames::default(), api_service.in_flight().nothing(), Replies::default());
            Counting::new(api_service, session)
                .run_pipeline(frame, &mut no_frames.iter(&[]), &mut held, &mut unsent)
                .await;
        }
        Ok(Command::Multi) => *transaction = Some(Transaction::new(api_service.in_flight())),
        Ok(Command::Exec | Command::Discard) => *transaction = None,
        Ok(Command::Select | Command::Auth | Command::Hello | Command::Quit) => return ControlFlow::Break(()),
        Ok(_) | Err(_) => {}
    }
    ControlFlow::Continue(())
}
