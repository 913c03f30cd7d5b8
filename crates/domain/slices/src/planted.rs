//! Mistakes in clients with slices.

tollgate_planted_bugs::planted! {
    /// A slice is used after its end.
    SpendsEndedSlice = "spends-ended-slice",
}
