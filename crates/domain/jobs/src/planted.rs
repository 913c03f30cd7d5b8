//! Bugs that simulations plant in the job state machine to verify that their checks detect them.

tollgate_planted_bugs::planted! {
    /// Reports with a stale lease are accepted.
    StaleReportsCount = "stale-reports-count",
    /// A lost lease consumes no attempt.
    LostLeasesAreFree = "lost-leases-are-free",
    /// Waiting for a limit uses up an attempt.
    WaitsCostAttempts = "waits-cost-attempts",
    /// Idempotency keys are not stored.
    SubmissionsForgotten = "submissions-forgotten",
    /// Messages of an upload are run before it is complete.
    UploadsRunEarly = "uploads-run-early",
    /// A batch whose last message fails never ends.
    FailuresHoldBatchesUp = "failures-hold-batches-up",
    /// A webhook attempt is not committed before it is made.
    NewsWithoutClaim = "news-without-claim",
    /// The end of a cancelled batch sends no webhook.
    CancelledWithoutNews = "cancelled-without-news",
    /// Messages that share an ordering key run concurrently.
    KeysRunTogether = "keys-run-together",
    /// A batch that is held because limits deny its messages is never released.
    HoldsNeverEnd = "holds-never-end",
    /// The quota check ignores messages that are already open.
    QuotaPerEntry = "quota-per-entry",
    /// An ordering key goes to the first message that is scheduled, instead of the first that was submitted.
    KeysFollowPriority = "keys-follow-priority",
    /// The original expiry timer closes a resumed batch.
    ResumeKeepsExpiry = "resume-keeps-expiry",
    /// The maximum cost ignores calls in flight.
    ReservationsIgnored = "reservations-ignored",
    /// Waiting for a provider account uses up an attempt.
    TroubleCostsAttempts = "trouble-costs-attempts",
    /// A provider batch that is not listed right after its submission counts as never submitted.
    LateSubmissionsForgotten = "late-submissions-forgotten",
    /// A provider's batch counts as Tollgate's if it has the same number of requests.
    ForeignBatchesAdopted = "foreign-batches-adopted",
    /// A provider batch that is collected again is charged again.
    ProviderBatchesChargedTwice = "provider-batches-charged-twice",
    /// A batch's cost omits the call of a message that was cancelled while it ran.
    CancelledCallsAreFree = "cancelled-calls-are-free",
    /// A batch's cost omits an attempt that is retried.
    RetriedCallsAreFree = "retried-calls-are-free",
    /// A report that comes after its lease has ended is billed each time that it is sent.
    LateCallsBilledTwice = "late-calls-billed-twice",
}
