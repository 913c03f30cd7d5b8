//! The validation error for limits.

/// An invalid field in a limit.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct LimitError {
    /// The name of the invalid field in the limit document.
    pub field: &'static str,
    /// Why the value is invalid.
    pub problem: String,
}

impl LimitError {
    /// An error in `field`.
    pub fn new(field: &'static str, problem: impl Into<String>) -> Self {
        Self { field, problem: problem.into() }
    }
}
