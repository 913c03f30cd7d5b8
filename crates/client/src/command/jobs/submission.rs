//! Finds the batch that the same command submitted earlier, or submits a new one.
//!
//! The journal identifies a batch for as long as its results exist. The idempotency key covers the rest: a command
//! that was killed before it received the ID, concurrent commands, and a lost journal.

use reqwest::StatusCode;
use tollgate_api::BatchAnswer;

use super::input::Input;
use super::journal::{Entry, Run, random_key};
use super::output::Output;
use super::queue::Queue;
use super::watching;
use crate::Error;
use crate::call::Call;
use crate::command::job_flags::SubmitFlags;
use crate::command::nodes::Nodes;
use crate::command::notices::{self, notice};

/// A `batches submit` that waits for its batch.
pub(super) struct Submission<'a> {
    input: &'a Input,
    flags: &'a SubmitFlags,
    entry: Entry,
}

impl<'a> Submission<'a> {
    pub(super) fn open(input: &'a Input, output: Option<&Output>, flags: &'a SubmitFlags) -> Self {
        let mut entry = Entry::open(input.fingerprint(&output.map(Output::run_name).unwrap_or_default()));

        // Adding `--output` to a command that only waited must not run the file again.
        if output.is_some() && entry.runs.is_empty() {
            entry.runs = Entry::open(input.fingerprint("")).runs;
        }
        Self { input, flags, entry }
    }

    /// Returns the command's batch, after printing its ID.
    pub(super) async fn start(&mut self, nodes: &mut Nodes, queue: Option<&Queue>) -> Result<BatchAnswer, Error> {
        match self.find_recorded(nodes).await? {
            earlier if self.flags.new => self.supersede(earlier.as_ref().map(|(_, batch)| batch)),
            Some((run, batch)) => match obsolescence(&run, &batch, queue) {
                None => return self.resume(nodes, &run, batch).await,
                Some(reason) => {
                    notice(&format!("submitting the file again, because {reason}"));
                    self.supersede(Some(&batch));
                }
            },
            None => {}
        }

        let (mut batch, mut is_replay) = self.upload(nodes).await?;
        if is_replay && batch.results_expired {
            notice("submitting the file again, because the earlier results have expired");
            self.supersede(Some(&batch));
            (batch, is_replay) = self.upload(nodes).await?;
        }
        if is_replay {
            return self.resume(nodes, &self.run(&batch.id), batch).await;
        }

        notices::reading(&batch.skipped, batch.skipped_count, &[]);
        let again = if self.flags.new { "this command without --new" } else { "the same command" };
        notice(&format!("submitted {} (if interrupted, run {again} to resume)", batch.id));
        batch.notes.iter().for_each(|note| notice(note));
        Ok(batch)
    }

    /// Records the queue's settings at the end of the command. Without this record, the batch is always resumed.
    pub(super) async fn note_delivery(&mut self, nodes: &mut Nodes, id: &str) {
        let queue = nodes.send_once(&Call::queue(&self.input.queue)).await.and_then(|reply| reply.answer::<Queue>());

        // A concurrent command with `--new` may have superseded this batch.
        self.entry.reload();
        if let Some(run) = self.entry.runs.iter_mut().find(|run| run.id == id) {
            run.delivered_with = queue.ok().map(|queue| queue.settings_hash());
            self.entry.save();
        }
    }

    async fn find_recorded(&self, nodes: &mut Nodes) -> Result<Option<(Run, BatchAnswer)>, Error> {
        for run in &self.entry.runs {
            let reply = nodes.send(&Call::batch(&run.id)).await?;
            if reply.status != StatusCode::NOT_FOUND {
                return Ok(Some((run.clone(), reply.answer()?)));
            }
        }
        Ok(None)
    }

    /// Makes the next upload create a new batch.
    fn supersede(&mut self, earlier: Option<&BatchAnswer>) {
        self.entry.runs.retain(|run| earlier.is_none_or(|batch| batch.id != run.id));
        self.entry.key = random_key();
    }

    /// Uploads the file. Returns the batch, and whether the server already had it.
    async fn upload(&mut self, nodes: &mut Nodes) -> Result<(BatchAnswer, bool), Error> {
        self.entry.save();
        let reply = self.input.upload(nodes, &self.entry.key).await?;
        let batch: BatchAnswer = reply.answer()?;
        self.entry.record(self.run(&batch.id));
        Ok((batch, reply.headers.contains_key("idempotent-replayed")))
    }

    /// Continues an earlier batch with the limits of this command.
    async fn resume(&mut self, nodes: &mut Nodes, run: &Run, mut batch: BatchAnswer) -> Result<BatchAnswer, Error> {
        notice(&format!(
            "resuming {} ({}), submitted from this file at {}; pass --new to run the file again",
            batch.id, batch.status, batch.created_at
        ));
        if matches!(batch.status.as_str(), "cancelling" | "finalizing") {
            batch = watching::until_ended(nodes, &batch.id).await?.answer()?;
        }

        let limits = &self.flags.limits;
        let differs = |wanted: Option<u64>, current| wanted.is_some() && wanted != current;
        let has_new_limit =
            differs(limits.max_cost_micros, batch.max_cost_micros) || differs(limits.expires_in_s, run.expires_in_s);
        let is_stopped = matches!(batch.status.as_str(), "cancelled" | "expired");
        if is_stopped || (has_new_limit && batch.status == "in_progress") {
            batch = nodes.send(&Call::resume_batch(&batch.id, &limits.to_request())).await?.answer()?;
        }
        notices::not_resumed(&batch);
        if batch.failed > 0 {
            notice(&format!("to run the failed messages again: tollgate batches retry {}", batch.id));
        }
        self.entry.record(self.run(&batch.id));
        Ok(batch)
    }

    fn run(&self, id: &str) -> Run {
        Run { id: id.to_owned(), expires_in_s: self.flags.limits.expires_in_s, delivered_with: None }
    }
}

/// Returns why an earlier batch cannot serve the command, if it cannot.
fn obsolescence(run: &Run, batch: &BatchAnswer, queue: Option<&Queue>) -> Option<&'static str> {
    if batch.results_expired {
        return Some("the earlier results have expired");
    }
    let has_changed =
        run.delivered_with.as_ref().zip(queue).is_some_and(|(hash, queue)| *hash != queue.settings_hash());
    (has_changed && batch.status == "completed").then_some("the queue's model settings have changed")
}
