//! The errors of LLM request bodies.

/// An invalid request body.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CallBodyError {
    /// The body is not a JSON object.
    #[error("the body is not a JSON object: {0}")]
    NotAnObject(String),
    /// The `model` field is missing or invalid.
    #[error("`model` is missing or is not a string of 1 to 256 bytes; specify a model or route")]
    NoModel,
    /// The body is not the multipart form that its media type announces.
    #[error("the body is not a valid multipart form: {0}")]
    NotAForm(String),
    /// A field is invalid, or servers would disagree on its value.
    #[error("`{field}` {problem}")]
    Invalid {
        /// The field's name.
        field: String,
        /// The rule that the field breaks.
        problem: String,
    },
}

impl CallBodyError {
    pub(crate) fn invalid(field: &str, problem: impl Into<String>) -> Self {
        Self::Invalid { field: field.to_owned(), problem: problem.into() }
    }

    /// The name of the invalid field, if the error concerns one.
    pub fn field(&self) -> Option<&str> {
        match self {
            Self::NotAnObject(_) | Self::NotAForm(_) => None,
            Self::NoModel => Some("model"),
            Self::Invalid { field, .. } => Some(field),
        }
    }
}
