//! Validation errors for a single field of a request or limit.

use std::fmt;

/// A field that has the correct type but an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct FieldError {
    /// Path of the field, such as `cost`, `labels.user` or `requests[3].prefix`.
    pub field: String,
    /// Describes the error and the valid values, without the field's name.
    pub problem: String,
}

impl FieldError {
    /// Creates an error for `field`.
    pub fn new(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { field: field.into(), problem: problem.into() }
    }

    /// Prepends `key`, an object key or a list `[index]`, to the field's path.
    #[must_use]
    pub fn within(self, key: impl fmt::Display) -> Self {
        let separator = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        Self { field: format!("{key}{separator}{}", self.field), problem: self.problem }
    }
}
