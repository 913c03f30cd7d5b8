//! Runs consecutive commands on counters and scripts: plans their steps, awaits them, and writes the replies.

use std::mem::take;

use futures::future::{BoxFuture, join_all};
use smallvec::SmallVec;
use tollgate_api_service::{ApiService, HeldBytes, RejectionReason};
use tollgate_counters::{Reply, Syntax};
use tollgate_node::Attempt;
use tollgate_scripts::Digest;
use tollgate_telemetry::{Front, FrontError};

use crate::command::Command;
use crate::error::CommandError;
use crate::frames::{Pending, Words};
use crate::plan::{Plan, Planned, SCRIPT_REPLY_BYTES, Source};
use crate::replies::Replies;
use crate::scripts::Eval;
use crate::session::Session;
use crate::steps::{Grouping, StepReplies, run_step};
use crate::{abandoned, introspection, token_buckets};

/// Maximum steps of one connection in flight, and likewise reads of token buckets.
const MAX_CONCURRENT: usize = 256;

/// Upper estimate of the memory that one of them takes.
const IN_FLIGHT_BYTES: usize = 4 << 10;

/// The reply to each part of a plan, or the reason why its step failed.
pub(crate) type PartReplies = SmallVec<Result<Reply, CommandError>, 2>;

/// Commands of one connection that run together.
pub(crate) struct Counting<'a> {
    api_service: &'a ApiService,
    session: &'a Session<'a>,
    plan: Plan<'a>,
    /// The scripts that no peer had during this plan.
    missed: Vec<Digest>,
}

impl<'a> Counting<'a> {
    pub(crate) fn new(api_service: &'a ApiService, session: &'a Session<'a>) -> Self {
        Self { api_service, session, plan: Plan::default(), missed: Vec::new() }
    }

    /// Runs `first`, and as many of the next commands as can join it. `held` grows by the replies of all scripts
    /// but one, so that a pipeline advances without free memory.
    pub(crate) async fn run_pipeline<'b: 'a>(
        mut self,
        first: Words<'b>,
        pending: &mut Pending<'b>,
        held: &mut HeldBytes<'_>,
        replies: &mut Replies,
    ) {
        self.push(first).await;
        while let Some(frame) = pending.clone().next() {
            let fits = !self.plan.is_full(frame.len()) && held.grow_to(self.plan.scripts * SCRIPT_REPLY_BYTES).is_ok();
            if !fits || !self.push(frame).await {
                break;
            }
            pending.next();
        }

        // The batch before has counted the first command.
        self.api_service.telemetry().protocols().requests(Front::Resp, self.plan.commands.len() as u64 - 1);
        let expiries = abandoned::expiries(&self.plan);
        match self.run(Grouping::Pipeline).await {
            Ok(parts) => self.write(parts, replies),
            Err(failed_from) => {
                Box::pin(abandoned::expire(self.api_service, self.session, &self.plan, &failed_from, &expiries)).await
            }
        }
    }

    /// Plans the commands of a transaction, which must all join steps. Returns `false` if a step would be too large.
    pub(crate) async fn plan_transaction(&mut self, frames: Pending<'a>) -> bool {
        for frame in frames {
            assert!(self.push(frame).await, "the transaction has a command that joins no step");
            if self.plan.is_too_large() {
                return false;
            }
        }
        true
    }

    /// Runs a planned transaction, and writes the reply to `EXEC`.
    ///
    /// # Errors
    /// Fails as a whole if a step does, because some libraries ignore errors within the reply.
    pub(crate) async fn run_transaction(&mut self, replies: &mut Replies) -> Result<(), CommandError> {
        self.api_service.telemetry().protocols().requests(Front::Resp, self.plan.commands.len() as u64);
        let Ok(parts) = self.run(Grouping::Transaction).await else { return Ok(()) };
        if let Some(mut error) = parts.iter().find_map(|part| part.as_ref().err()).cloned() {
            if parts.iter().any(Result::is_ok) {
                error.message += "; other commands of the transaction have run";
            }
            return Err(error);
        }
        replies.array(self.plan.commands.len());
        self.write(parts, replies);
        Ok(())
    }

    /// Adds a frame to the plan, or returns `false` unless [`Command::joins_steps`].
    async fn push(&mut self, mut words: Words<'a>) -> bool {
        let name = words.clone().next().unwrap_or_default();
        match Command::parse(&mut words) {
            Ok(Command::Counter(command)) if command.syntax == Syntax::Time => {
                self.plan.push_known(name, Ok(Reply::time(self.api_service.wall_ms().saturating_mul(1_000_000))));
            }
            Ok(Command::Counter(command)) => self.plan.push_command(command, words),
            Ok(Command::Ping | Command::Echo) => self.plan.push_known(name, introspection::ping(words)),
            Ok(Command::Eval { is_by_hash, is_read_only }) => {
                let (session, eval) = (self.session, Eval { is_by_hash, is_read_only });
                match session.scripts.call(session.tenant(), eval, words, &mut self.missed).await {
                    Ok((keys, call)) => self.plan.push_script(name, &keys, call),
                    Err(error) => self.plan.push_known(name, Err(error)),
                }
            }
            Ok(_) | Err(_) => return false,
        }
        true
    }

    /// Fails with [`StepReplies::failed_from`] of each step if the client has abandoned one. It then gets no further replies.
    async fn run(&mut self, grouping: Grouping) -> Result<PartReplies, Vec<Option<usize>>> {
        let (api_service, session) = (self.api_service, self.session);
        let admitted = api_service.admit_steps(self.plan.steps.len()).map_err(CommandError::from);
        let mut steps: SmallVec<_, 1> = match (admitted, self.plan.steps.as_mut_slice()) {
            (Err(error), steps) => {
                steps.iter().map(|step| StepReplies::failed(error.clone(), step.calls.len())).collect()
            }
            (Ok(()), []) => SmallVec::new(),
            (Ok(()), [step]) => [run_step(api_service, session, step, grouping).await].into(),
            (Ok(()), steps) => {
                let steps = steps.iter_mut().map(|step| run_step(api_service, session, step, grouping));
                concurrently(api_service, steps).await.into()
            }
        };

        if steps.iter().any(|step| step.failed_from().is_some()) && session.departure.is_abandoned(Attempt::Repeated) {
            return Err(steps.iter().map(StepReplies::failed_from).collect());
        }

        let mut parts: PartReplies = self.plan.parts.iter().map(|part| steps[part.step].next()).collect();
        if self.plan.parts.iter().zip(&parts).any(|(part, reply)| token_buckets::concern(part, reply)) {
            Box::pin(token_buckets::include(api_service, &session.buckets, &self.plan.parts, &mut parts)).await;
        }
        Ok(parts)
    }

    fn write(&mut self, parts: PartReplies, replies: &mut Replies) {
        let mut parts = parts.into_iter();
        for Planned { name, source } in take(&mut self.plan.commands) {
            let reply = match source {
                Source::Known(reply) => *reply,
                Source::Part => parts.next().expect("each part has a reply"),
                Source::Sum(count) => parts.by_ref().take(count).reduce(add).expect("the command has a key"),
                Source::List(count) => {
                    // `GET` fails only on a hash, for which `MGET` returns null.
                    let value = |reply| if let Reply::Error(_) = reply { Reply::Null } else { reply };
                    let values: PartReplies = parts.by_ref().take(count).map(|part| part.map(value)).collect();
                    values.into_iter().collect::<Result<_, _>>().map(Reply::Array)
                }
            };
            match reply {
                Ok(reply) => self.write_reply(name, reply, replies),
                Err(error) => self.session.reject(name, &error, replies),
            }
        }
    }

    fn write_reply(&self, name: &[u8], reply: Reply, replies: &mut Replies) {
        match reply {
            Reply::Null => replies.null(),
            Reply::Integer(integer) => replies.integer(integer),
            Reply::Status(text) => replies.untrusted_status(&text),
            Reply::Bulk(bytes) => replies.bulk(&bytes),
            Reply::Array(elements) => {
                replies.array(elements.len());
                elements.into_iter().for_each(|element| self.write_reply(name, element, replies));
            }
            Reply::Boolean(boolean) => replies.boolean(boolean),
            Reply::Double(text) => replies.double(&text),
            Reply::Map(elements) => {
                replies.map(elements.len() / 2);
                elements.into_iter().for_each(|element| self.write_reply(name, element, replies));
            }
            Reply::Set(elements) => {
                replies.set(elements.len());
                elements.into_iter().for_each(|element| self.write_reply(name, element, replies));
            }
            Reply::ScriptFailed(message) => {
                let error = reply_error(message);
                let reason = error.rejection.unwrap_or(RejectionReason::ScriptFailed);
                self.session.reject(name, &error.reported_as(reason), replies);
            }
            Reply::Error(message) => self.session.reject(name, &reply_error(message), replies),
            Reply::Unsupported { command, message } => {
                let error = CommandError { rejection: Some(RejectionReason::Unsupported), ..reply_error(message) };
                self.session.reject(command.as_bytes(), &error, replies);
            }
        }
    }
}

/// Awaits futures concurrently, and returns their outputs in order. Without free memory, it awaits one at a time.
pub(crate) fn concurrently<'a, F: Future<Output: Send> + Send + 'a>(
    api_service: &'a ApiService,
    mut futures: impl ExactSizeIterator<Item = F> + Send + 'a,
) -> BoxFuture<'a, Vec<F::Output>> {
    Box::pin(async move {
        let held = api_service.in_flight().hold(futures.len().min(MAX_CONCURRENT) * IN_FLIGHT_BYTES);
        let width = if held.is_ok() { MAX_CONCURRENT } else { 1 };
        let mut outputs = join_all(futures.by_ref().take(width)).await;
        while futures.len() > 0 {
            outputs.extend(join_all(futures.by_ref().take(width)).await);
        }
        outputs
    })
}

/// Adds two replies to `EXISTS` or `DEL`. The first error prevails.
fn add(sum: Result<Reply, CommandError>, next: Result<Reply, CommandError>) -> Result<Reply, CommandError> {
    Ok(match (sum?, next?) {
        (Reply::Integer(sum), Reply::Integer(next)) => Reply::Integer(sum.saturating_add(next)),
        (Reply::Integer(_), error) | (error, _) => error,
    })
}

/// Converts an error reply. `WRONGTYPE` and `CROSSSLOT` errors are also reported as rejected commands.
#[cold]
fn reply_error(message: String) -> CommandError {
    let rejection = match message.split(' ').next() {
        Some("WRONGTYPE") => Some(RejectionReason::WrongType),
        Some("CROSSSLOT") => Some(RejectionReason::CrossSlot),
        _ => None,
    };
    CommandError { kind: FrontError::Invalid, is_expected: false, rejection, message }
}
