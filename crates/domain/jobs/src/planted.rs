//! Mistakes in the state of the batch service.

tollgate_planted_bugs::planted! {
    /// A report counts whichever lease it is of.
    StaleReportsCount = "stale-reports-count",
    /// A lease that is lost uses up no attempt.
    LostLeasesAreFree = "lost-leases-are-free",
    /// Waiting for a limit uses up an attempt.
    WaitsCostAttempts = "waits-cost-attempts",
    /// Idempotency keys are not kept.
    SubmissionsForgotten = "submissions-forgotten",
    /// Messages of an upload are run before it is complete.
    UploadsRunEarly = "uploads-run-early",
    /// A batch whose last message fails never ends.
    FailuresHoldBatchesUp = "failures-hold-batches-up",
    /// An attempt to deliver news is not written down before it is made.
    NewsWithoutClaim = "news-without-claim",
    /// The end of a cancelled batch sends no webhook.
    CancelledWithoutNews = "cancelled-without-news",
    /// Messages of one key are run at the same time.
    KeysRunTogether = "keys-run-together",
    /// A batch that is held because limits deny its messages is never released.
    HoldsNeverEnd = "holds-never-end",
    /// A quota is compared with what an entry brings, without what there is.
    QuotaPerEntry = "quota-per-entry",
}
