//! The error of a translation.

/// A field that has no equivalent in the other format, or is invalid.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("`{field}` {problem}")]
pub struct Untranslatable {
    /// The path of the field, such as `messages[0].content[1].type`.
    pub field: String,
    problem: String,
}

impl Untranslatable {
    pub(super) fn new(field: &str, problem: &str) -> Self {
        Self { field: if field.is_empty() { "body" } else { field }.to_owned(), problem: problem.to_owned() }
    }
}

pub(super) type Result<T, E = Untranslatable> = std::result::Result<T, E>;
