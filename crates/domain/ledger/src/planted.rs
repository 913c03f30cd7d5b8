//! Bugs that simulations plant in the ledger to verify that their checks detect them.

tollgate_planted_bugs::planted! {
    /// A retried batch is applied again.
    SpendCountedTwice = "spend-counted-twice",
    /// A leader serves reads without confirming its leadership.
    StaleSpendReport = "stale-spend-report",
    /// A retried batch of usage is applied again.
    UsageCountedTwice = "usage-counted-twice",
    /// The ledger forgets which percentages of a window it has queued.
    WarningRepeated = "warning-repeated",
}
