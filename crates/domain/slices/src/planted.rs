//! Planted bugs in slices, which the simulation must detect.

tollgate_planted_bugs::planted! {
    /// A slice is used after it has expired.
    SpendsEndedSlice = "spends-ended-slice",
    /// A node returns a whole slice, including the units that it has used.
    ReturnsUsedUnits = "returns-used-units",
    /// A node requests the next slice only after the last one has ended.
    NoPrefetch = "no-prefetch",
    /// A slice is refunded without the units of requests that another limit denies afterwards.
    IgnoresOpenDraws = "ignores-open-draws",
}
