//! Decides consecutive rate limit commands together.

use smallvec::SmallVec;
use tokio::time::Instant;
use tollgate_api_service::{ApiService, MemoryExhausted, NotDecided, Outcome, Permissions, has_hash_tag};
use tollgate_node::{AcquireError, Request, VerdictView};

use crate::acquire::{self, AcquireCall};
use crate::command::Command;
use crate::counting::concurrently;
use crate::error::CommandError;
use crate::frames::Words;
use crate::keyed::KeyedCall;
use crate::keyed_buckets::{KeyedBuckets, LimitIndex};
use crate::ordering::run_length;
use crate::replies::Replies;
use crate::session::Session;
use crate::{increx, throttle};

/// Free memory that the largest batch needs. With less, commands are decided one by one, which needs none.
const HEADROOM_BYTES: usize = 1 << 20;

/// Parsed commands in their order. A batch of one does not allocate.
pub(crate) struct Batch<'a> {
    api_service: &'a ApiService,
    permissions: &'a Permissions,
    /// One entry per command. `None` stands for the next of `acquires`, which are much larger.
    calls: SmallVec<Option<(KeyedCall<'a>, LimitIndex)>, 1>,
    acquires: SmallVec<AcquireCall<'a>, 1>,
}

/// A command that cannot join a batch.
pub(crate) enum Unbatched<'a> {
    /// A negative `CL.THROTTLE`.
    Refund(KeyedCall<'a>, LimitIndex),
    /// A request with `WAIT`, which must not delay earlier replies.
    Waiting(Box<AcquireCall<'a>>),
    /// A command that [`Command::joins_steps`].
    Counting,
    /// A command that is not a decision, with its arguments.
    Other(Command, Words<'a>),
    /// An invalid command.
    Failed(CommandError),
}

impl From<CommandError> for Unbatched<'_> {
    fn from(error: CommandError) -> Self {
        Self::Failed(error)
    }
}

impl<'a> Batch<'a> {
    #[inline]
    pub(crate) fn new(api_service: &'a ApiService, permissions: &'a Permissions, capacity: usize) -> Self {
        Self { api_service, permissions, calls: SmallVec::with_capacity(capacity), acquires: SmallVec::new() }
    }

    /// Parses a frame and adds its command, or returns a command that must run after this batch.
    #[inline]
    pub(crate) fn push(&mut self, buckets: &mut KeyedBuckets, mut words: Words<'a>) -> Result<(), Unbatched<'a>> {
        let call = match Command::parse(&mut words)? {
            Command::Increx => increx::parse(words)?,
            Command::CellThrottle => throttle::parse_redis_cell(words)?,
            Command::Throttle => throttle::parse_throttlecrab(words)?,
            command @ (Command::Acquire | Command::Peek | Command::Reserve) => {
                let call = AcquireCall::parse(self.api_service, self.permissions, command, words)?;
                if call.may_wait() {
                    return Err(Unbatched::Waiting(Box::new(call)));
                }
                self.push_acquire(call);
                return Ok(());
            }
            command if command.joins_steps() => return Err(Unbatched::Counting),
            command => return Err(Unbatched::Other(command, words)),
        };

        let limit = buckets.limit(self.api_service, self.permissions, call.shape)?;
        if call.quantity < 0 {
            return Err(Unbatched::Refund(call, limit));
        }
        self.push_keyed(call, limit);
        Ok(())
    }

    #[inline]
    pub(crate) fn push_keyed(&mut self, call: KeyedCall<'a>, limit: LimitIndex) {
        self.calls.push(Some((call, limit)));
    }

    pub(crate) fn push_acquire(&mut self, call: AcquireCall<'a>) {
        self.calls.push(None);
        self.acquires.push(call);
    }

    /// Decides the commands and writes their replies.
    pub(crate) async fn decide(&self, session: &Session<'_>, replies: &mut Replies) {
        let (api_service, buckets, count) = (self.api_service, &session.buckets, self.calls.len());
        let taken =
            if self.tagged_windows().next().is_some() { Box::pin(self.taken_names(buckets)).await } else { Vec::new() };
        let keyed: SmallVec<_, 1> =
            self.calls.iter().flatten().map(|(call, limit)| [buckets.bucket(call, *limit)]).collect();

        let tenant = if self.acquires.is_empty() { None } else { self.permissions.tenant() };
        let (mut keyed, mut acquires) = (keyed.iter(), self.acquires.iter());
        let mut requests = SmallVec::<_, 1>::with_capacity(count);
        for call in &self.calls {
            requests.push(match call {
                Some((call, _)) => buckets.space(call).request(keyed.next().expect("each keyed call has a bucket")),
                None => acquires.next().expect("each other call has a request").request(tenant),
            });
        }

        let mut calls = self.calls.iter();
        let mut render = |request: &Request<'_>, outcome: Outcome<'_>| {
            let keyed = calls.next().expect("each call has one outcome").as_ref().map(|(call, _)| call);
            if let Err(error) = reply(api_service, keyed, request, outcome, replies) {
                session.reject(
                    keyed.map_or("TG.ACQUIRE", |call| call.shape.dialect.command()).as_bytes(),
                    &error,
                    replies,
                );
            }
        };
        let is_together = count > 1 && taken.is_empty() && api_service.in_flight().hold(HEADROOM_BYTES).is_ok();
        let mut undecided = requests.as_slice();
        while !undecided.is_empty() {
            let (run, later) = undecided.split_at(if is_together { run_length(undecided) } else { 1 });
            let first = &self.calls[count - undecided.len()];
            if first.is_some_and(|(call, _)| call.is_window() && taken.contains(&call.key)) {
                render(&run[0], Outcome::Routed(Err(AcquireError::WrongType.into())));
            } else {
                api_service.acquire_each(self.permissions, run, &mut render).await;
            }
            undecided = later;
        }
    }

    /// Returns the keys of `INCREX` that have a hash tag.
    fn tagged_windows(&self) -> impl Iterator<Item = &'a [u8]> {
        let calls = self.calls.iter().flatten().map(|(call, _)| call);
        calls.filter(|call| call.is_window() && has_hash_tag(call.key)).map(|call| call.key)
    }

    /// Returns those of [`Batch::tagged_windows`] that hold a counter.
    async fn taken_names(&self, buckets: &KeyedBuckets) -> Vec<&'a [u8]> {
        let mut names: Vec<_> = self.tagged_windows().collect();
        names.sort_unstable();
        names.dedup();
        // The whole batch waits for these checks, so they must not wait through an election.
        let until = Instant::now() + self.api_service.node().deadline();
        let checks = names.iter().map(|name| self.api_service.holds_tagged_counter(buckets.counters(), name, until));
        let mut are_taken = concurrently(self.api_service, checks).await.into_iter();
        names.retain(|_| are_taken.next() == Some(true));
        names
    }
}

#[inline]
fn reply(
    api_service: &ApiService,
    keyed: Option<&KeyedCall<'_>>,
    request: &Request<'_>,
    outcome: Outcome<'_>,
    replies: &mut Replies,
) -> Result<(), CommandError> {
    let mut write = |verdict: VerdictView<'_>, reservation: Option<&str>| {
        match (keyed, verdict.limits) {
            (Some(call), [limit]) => call.reply(verdict.allowed, &limit.status, replies),
            // A verdict without the bucket must not count as an admission.
            (Some(_), _) => return Err(NotDecided::Refused(AcquireError::Unavailable).into()),
            (None, _) => acquire::reply(request, verdict, reservation, replies),
        }
        Ok(())
    };
    match outcome {
        Outcome::Direct(verdict) => write(verdict, None),
        Outcome::Routed(Ok(verdict)) => {
            let is_reserved = verdict.allowed && request.reserve.is_some() || verdict.holds_permit();
            let reservation = is_reserved.then(|| api_service.node().recorded_reservation(&verdict, request));
            verdict.view(|verdict| write(verdict, reservation.as_deref()))
        }
        Outcome::Routed(Err(error)) => Err(error.into()),
        Outcome::MemoryExhausted => Err(MemoryExhausted.into()),
    }
}
