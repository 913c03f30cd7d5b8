//! Planted bugs in client-side slices, which the simulation must detect.

tollgate_planted_bugs::planted! {
    /// A slice is used after it has expired.
    SpendsEndedSlice = "spends-ended-slice",
}
