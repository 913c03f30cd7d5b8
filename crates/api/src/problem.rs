//! Error responses in the problem details format (RFC 9457).

use std::borrow::Cow;
use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::{BodyError, FieldError};

/// The `type` of a problem that its HTTP status fully describes.
const ABOUT_BLANK: &str = "about:blank";

/// An error in the problem details format (RFC 9457). Responses with a status of 400 or above have this body, as
/// `application/problem+json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a problem document")]
pub struct Problem {
    /// A URI that identifies the problem type, or `about:blank` if the HTTP status fully describes it.
    #[serde(rename = "type", default = "about_blank")]
    #[cfg_attr(feature = "openapi", schema(required, value_type = String, format = "uri-reference"))]
    pub kind: Cow<'static, str>,
    /// A short summary, which is the same for all problems of this type.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub title: Cow<'static, str>,
    /// The HTTP status of the response, 400 to 599.
    #[cfg_attr(feature = "openapi", schema(minimum = 400, maximum = 599))]
    pub status: u16,
    /// A human-readable explanation of this error.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub detail: String,
    /// The invalid request field, such as `labels.user`. Omitted if the error does not concern a single field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Milliseconds to wait before a retry, rounded up. Omitted if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>, nullable = false))]
    pub retry_after_ms: Option<NonZeroU32>,
}

impl Problem {
    /// Media type of a body that holds a problem.
    pub const MEDIA_TYPE: &'static str = "application/problem+json";

    /// The `type` of the 503 for an endpoint whose queue is full. The cluster is available, so a caller can wait.
    pub const QUEUE_FULL: &'static str = "urn:tollgate:problem:queue-full";

    /// Creates a problem of type `about:blank`.
    pub fn new(status: u16, title: impl Into<Cow<'static, str>>, detail: impl Into<String>) -> Self {
        Self {
            kind: about_blank(),
            title: title.into(),
            status,
            detail: detail.into(),
            field: None,
            retry_after_ms: None,
        }
    }

    /// Sets the URI of the problem type.
    #[must_use]
    pub fn with_kind(self, kind: impl Into<Cow<'static, str>>) -> Self {
        Self { kind: kind.into(), ..self }
    }

    /// Sets the invalid field.
    #[must_use]
    pub fn with_field(self, field: impl Into<String>) -> Self {
        Self { field: Some(field.into()), ..self }
    }

    /// Sets the retry delay, in milliseconds.
    #[must_use]
    pub fn with_retry_after(self, retry_after_ms: u64) -> Self {
        let retry_after_ms = u32::try_from(retry_after_ms).unwrap_or(u32::MAX);
        Self { retry_after_ms: NonZeroU32::new(retry_after_ms), ..self }
    }

    fn bad_request(detail: String, field: Option<String>) -> Self {
        Self { field, ..Self::new(400, "Bad Request", detail) }
    }
}

impl From<FieldError> for Problem {
    fn from(error: FieldError) -> Self {
        Self::bad_request(error.to_string(), Some(error.field))
    }
}

impl From<BodyError> for Problem {
    fn from(error: BodyError) -> Self {
        let detail = error.to_string();
        let (BodyError::NotJson { field, .. } | BodyError::WrongShape { field, .. }) = error;
        Self::bad_request(detail, field)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.status, self.title)?;
        if self.detail.is_empty() { Ok(()) } else { write!(formatter, ": {}", self.detail) }
    }
}

fn about_blank() -> Cow<'static, str> {
    Cow::Borrowed(ABOUT_BLANK)
}
