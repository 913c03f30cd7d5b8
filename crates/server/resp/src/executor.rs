//! Runs the commands of one connection in order, and sends their replies.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use tollgate_api_service::{ApiService, Permissions, RejectionReason, unless_revoked};
use tollgate_limiter::Database;
use tollgate_listener::{ClientIo, KeepIdle, SharedStream, attend_decision};
use tollgate_telemetry::Front;

use crate::acquire::AcquireCall;
use crate::batch::{Batch, Unbatched};
use crate::command::{Command, reported_name};
use crate::counting::Counting;
use crate::error::CommandError;
use crate::flush::flush;
use crate::frames::{Frames, Pending, TOO_MANY_BYTES, TOO_MANY_WORDS, Words};
use crate::replies::Replies;
use crate::sentinel::{NoMaster, SentinelClient};
use crate::session::Session;
use crate::settle::settle;
use crate::transaction::Transaction;
use crate::{abandoned, introspection};

/// Size at which replies are sent before the next command runs. This applies backpressure to a slow reader.
const FLUSH_BYTES: usize = 16 << 10;

/// The state of a connection, except for its unparsed input.
pub(crate) struct Executor<'a> {
    api_service: &'a ApiService,
    socket: &'a SharedStream,
    pub(crate) io: ClientIo,
    pub(crate) session: Session<'a>,
    pub(crate) sentinel: SentinelClient<'a>,
    pub(crate) replies: Replies,
    transaction: Option<Transaction<'a>>,
}

/// The reason why a connection ends.
pub(crate) enum Close {
    /// The client quit or disconnected, or the node is stopping.
    Normal,
    /// The client receives this error last.
    Rejected(CommandError),
    /// The socket failed.
    Broken(io::Error),
}

impl Close {
    pub(crate) fn protocol_error(reason: &str) -> Self {
        let message = format!("Protocol error: {reason}");
        Self::Rejected(match reason {
            TOO_MANY_WORDS | TOO_MANY_BYTES => CommandError::unsupported(message),
            _ => CommandError::invalid(message),
        })
    }
}

/// The reason why a command wrote no reply.
enum Failure {
    /// The error is the command's reply.
    Command(CommandError),
    /// No further command may run.
    Close(Close),
}

impl<E: Into<CommandError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Command(error.into())
    }
}

impl<'a> Executor<'a> {
    pub(crate) fn new(
        api_service: &'a ApiService,
        socket: &'a SharedStream,
        io: ClientIo,
        session: Session<'a>,
        sentinel: SentinelClient<'a>,
    ) -> Self {
        Self { api_service, socket, io, session, sentinel, replies: Replies::default(), transaction: None }
    }

    /// Returns the condition under which the connection outlasts the idle timeout. There is none within a transaction,
    /// because it holds memory of the shared pool.
    pub(crate) fn keep_idle(&self) -> Option<KeepIdle> {
        match self.transaction {
            Some(_) => None,
            None if self.sentinel.is_subscribed() => Some(Arc::new(|| true)),
            None => self.session.keep_idle.clone(),
        }
    }

    /// In RESP2, a client cannot tell a reply from the message of a subscription.
    fn is_listening(&self) -> bool {
        self.sentinel.is_subscribed() && !self.replies.is_resp3
    }

    /// Runs all complete commands in `input`, and returns their length in bytes.
    pub(crate) async fn run(&mut self, input: &mut [u8], frames: &mut Frames) -> Result<usize, Close> {
        let mut used = 0;
        loop {
            let (length, malformed) = frames.parse(&mut input[used..]);
            let mut pending = frames.iter(&input[used..]);
            while pending.len() > 0 {
                self.run_next(&mut pending).await?;
                self.flush_if_full().await?;
            }

            used += length;
            if let Some(reason) = malformed {
                return Err(Close::protocol_error(reason));
            }
            if length == 0 || used == input.len() {
                return Ok(used);
            }
            // A long pipeline must not starve the other connections of this thread.
            tokio::task::yield_now().await;
        }
    }

    /// Sends the buffered replies. A failure does not end an abandoned connection, whose input can still hold an expiry.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.session.departure.end_command();
        let written = self.io.write_all(&self.replies.bytes).await;
        self.replies.bytes.clear();
        self.replies.bytes.shrink_to(2 * FLUSH_BYTES);
        let sent = if written.is_ok() { self.io.flush().await } else { written };
        if sent.is_err() && self.session.departure.abandoned_for().is_some() { Ok(()) } else { sent }
    }

    /// Sends the replies if they are large. Memory that is held for them must not be released earlier.
    async fn flush_if_full(&mut self) -> Result<(), Close> {
        if self.replies.bytes.len() >= FLUSH_BYTES {
            self.flush().await.map_err(Close::Broken)?;
        }
        Ok(())
    }

    /// Runs the next batch of decisions, and the command that ends it, with those that join its step.
    async fn run_next(&mut self, pending: &mut Pending<'_>) -> Result<(), Close> {
        let (api_service, count, now) = (self.api_service, pending.len(), Instant::now());
        if !self.session.departure.begin_command(now) {
            let skipped =
                Box::pin(abandoned::skip(api_service, &mut self.session, &mut self.transaction, pending)).await;
            return skipped.continue_value().ok_or(Close::Normal);
        }

        let (frame, done) = match self.session.authorize() {
            Ok(permissions) if self.transaction.is_none() && !self.is_listening() => {
                let buckets = &mut self.session.buckets;
                buckets.evict(now);
                let mut batch = Batch::new(api_service, &permissions, count);
                let unbatched = pending.find_map(|frame| Some((batch.push(buckets, frame.clone()).err()?, frame)));
                api_service.telemetry().protocols().requests(Front::Resp, (count - pending.len()) as u64);
                batch.decide(&self.session, &mut self.replies).await;

                match unbatched {
                    None => return Ok(()),
                    Some((Unbatched::Counting, frame)) => {
                        let mut held = api_service.in_flight().nothing();
                        let counting = Counting::new(api_service, &self.session);
                        Box::pin(counting.run_pipeline(frame, pending, &mut held, &mut self.replies)).await;
                        return self.flush_if_full().await;
                    }
                    Some((unbatched, frame)) => (frame, self.run_unbatched(&permissions, unbatched).await),
                }
            }
            access => {
                let Some(frame) = pending.next() else { return Ok(()) };
                (frame.clone(), self.run_restricted(access.map(drop), frame).await)
            }
        };

        match done {
            Ok(()) => {}
            Err(Failure::Command(error)) => self.session.reject(&reported_name(frame), &error, &mut self.replies),
            Err(Failure::Close(close)) => return Err(close),
        }
        Ok(())
    }

    /// Boxed, so that the future of a batch stays small.
    fn run_unbatched<'b>(
        &'b mut self,
        permissions: &'b Permissions,
        unbatched: Unbatched<'b>,
    ) -> BoxFuture<'b, Result<(), Failure>> {
        Box::pin(async move {
            match unbatched {
                Unbatched::Refund(call, limit) => {
                    let status =
                        self.api_service.refund(permissions, self.session.buckets.bucket(&call, limit)).await?;
                    call.reply(true, &status, &mut self.replies);
                    Ok(())
                }
                Unbatched::Waiting(call) => self.wait(permissions, *call).await,
                Unbatched::Other(command, words) => self.run_other(command, words).await,
                Unbatched::Failed(error) => Err(error.into()),
                Unbatched::Counting => unreachable!("commands on counters run in steps"),
            }
        })
    }

    /// Decides a request that may queue, and cancels it if the client disconnects.
    async fn wait<'b>(&mut self, permissions: &'b Permissions, call: AcquireCall<'b>) -> Result<(), Failure>
    where
        'a: 'b,
    {
        self.flush().await.map_err(|error| Failure::Close(Close::Broken(error)))?;
        let mut batch = Batch::new(self.api_service, permissions, 1);
        batch.push_acquire(call);
        let Self { session, replies, socket, .. } = self;
        let decided = {
            let deciding = pin!(batch.decide(session, replies));
            attend_decision(socket, unless_revoked(|| session.confirm(permissions), deciding)).await
        };
        if let Err(error) = decided.ok_or(Failure::Close(Close::Normal))? {
            session.authorize()?;
            return Err(error.into());
        }
        Ok(())
    }

    /// Handles a frame within a transaction, on a listening connection, or from a caller without `access`.
    fn run_restricted<'b>(
        &'b mut self,
        access: Result<(), CommandError>,
        frame: Words<'b>,
    ) -> BoxFuture<'b, Result<(), Failure>> {
        Box::pin(async move {
            let mut words = frame.clone();
            let command = match (Command::parse(&mut words), &mut self.transaction) {
                (parsed, None) => return self.run_open(access, parsed, words).await,
                (Ok(command @ (Command::Multi | Command::Exec | Command::Discard | Command::Quit)), Some(_)) => {
                    Ok(command)
                }
                (Err(error), Some(_)) if error.message.starts_with("EXECABORT") => {
                    self.transaction = None;
                    Err(error)
                }
                (parsed, Some(transaction)) => {
                    let Err(error) = access.and(parsed).and_then(|command| transaction.push(command, frame)) else {
                        self.replies.status("QUEUED");
                        return Ok(());
                    };
                    transaction.abort(self.api_service.in_flight());
                    Err(error)
                }
            };
            self.api_service.telemetry().protocols().requests(Front::Resp, 1);
            self.run_other(command?, words).await
        })
    }

    /// Runs a command that needs no token and may follow a subscription, as those for a sentinel do. Rejects any other.
    async fn run_open(
        &mut self,
        access: Result<(), CommandError>,
        parsed: Result<Command, CommandError>,
        words: Words<'_>,
    ) -> Result<(), Failure> {
        self.api_service.telemetry().protocols().requests(Front::Resp, 1);
        let is_denied = access.is_err();
        let denial =
            access.err().unwrap_or_else(|| CommandError::invalid("a subscribed connection cannot run this command"));
        match parsed {
            Ok(Command::Ping) if self.is_listening() => introspection::subscribed_ping(words, &mut self.replies),
            Ok(Command::Ping) if self.sentinel.is_in_use() => self.replies.status("PONG"),
            // Health checks send this without a password.
            Ok(Command::Ping) => return Err(CommandError { rejection: None, ..denial }.into()),
            Ok(command) if command.is_open() => match self.run_other(command, words).await {
                // Only an authorized client may raise the alert with one command.
                Err(Failure::Command(error)) if is_denied && error.rejection == Some(RejectionReason::Unsupported) => {
                    return Err(denial.into());
                }
                done => done?,
            },
            Ok(_) | Err(_) => return Err(denial.into()),
        }
        Ok(())
    }

    async fn run_other(&mut self, command: Command, words: Words<'_>) -> Result<(), Failure> {
        let replies = &mut self.replies;
        match command {
            Command::Settle => settle(self.api_service, words, replies).await?,
            Command::Script => self.session.scripts.serve(self.session.tenant(), words, replies).await?,
            Command::FlushDatabase | Command::FlushAll => {
                let database = (command == Command::FlushDatabase).then_some(Database(self.session.database));
                flush(self.api_service, &self.session, database, words, replies).await?;
            }
            Command::Auth => self.session.auth(words, replies)?,
            Command::Hello => self.session.hello(words, replies)?,
            Command::Client => self.session.client(words, replies)?,
            Command::Select => self.session.select(words, replies)?,
            Command::Describe => introspection::command(words, replies)?,
            Command::Config => introspection::config(words, replies)?,
            Command::Info => introspection::info(&words, replies),
            Command::Role => introspection::role(replies),
            Command::Sentinel => {
                let served = self.sentinel.command(&self.session, words, replies).await?;
                served.map_err(|NoMaster| Failure::Close(Close::Normal))?;
            }
            Command::Subscribe { is_pattern } => self.sentinel.subscribe(is_pattern, words, replies).await?,
            Command::Unsubscribe { is_pattern } => self.sentinel.unsubscribe(is_pattern, words, replies),
            Command::Multi => self.multi()?,
            Command::Exec => self.exec().await?,
            Command::Discard => self.discard()?,
            Command::Quit => {
                replies.status("OK");
                return Err(Failure::Close(Close::Normal));
            }
            Command::Increx
            | Command::CellThrottle
            | Command::Throttle
            | Command::Acquire
            | Command::Peek
            | Command::Reserve => unreachable!("decisions run in batches"),
            Command::Counter(_) | Command::Eval { .. } | Command::Ping | Command::Echo => {
                unreachable!("these commands run in steps")
            }
        }
        Ok(())
    }

    fn multi(&mut self) -> Result<(), CommandError> {
        if self.transaction.is_some() {
            return Err(CommandError::invalid("MULTI calls can not be nested"));
        }
        self.transaction = Some(Transaction::new(self.api_service.in_flight()));
        self.replies.status("OK");
        Ok(())
    }

    fn discard(&mut self) -> Result<(), CommandError> {
        self.transaction.take().ok_or_else(|| CommandError::invalid("DISCARD without MULTI"))?;
        self.replies.status("OK");
        Ok(())
    }

    /// Runs commands on counters as one step for each hash tag, and any others as a pipeline. They never include `MULTI`
    /// or `EXEC`, so this recurses only once.
    async fn exec(&mut self) -> Result<(), Failure> {
        let mut transaction = self.transaction.take().ok_or_else(|| CommandError::invalid("EXEC without MULTI"))?;
        let mut frames = Frames::default();
        if transaction.is_on_counters()
            && let Some(pending) = transaction.all_frames(&mut frames)?
        {
            self.session.authorize()?;
            let mut counting = Counting::new(self.api_service, &self.session);
            if counting.plan_transaction(pending).await {
                counting.run_transaction(&mut self.replies).await?;
                drop(counting);
                return self.flush_if_full().await.map_err(Failure::Close);
            }
        }

        let (count, input) = transaction.pipeline()?;
        self.replies.array(count);
        self.run(input, &mut frames).await.map(drop).map_err(Failure::Close)
    }
}
