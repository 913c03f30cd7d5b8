//! Mistakes in clients with slices.

tollgate_mistakes::planted! {
    /// A slice is used after its end.
    SpendsEndedSlice = "spends-ended-slice",
}
