//! The errors of a request, and their gRPC statuses.

use tollgate_api_service::{AccessError, MemoryExhausted, NotDecided};
use tollgate_telemetry::FrontError;
use tonic::{Code, Status};

/// The reason why a request got no decision.
#[derive(Debug, thiserror::Error)]
pub enum RlsError {
    /// The request is malformed or incomplete.
    #[error("{0}")]
    Invalid(String),
    /// The request exceeds a bound: its value and unit.
    #[error("the request has more than {0} {1}")]
    TooLarge(usize, &'static str),
    /// The request uses a method or an encoding that the service lacks.
    #[error("{0}")]
    Unsupported(&'static str),
    /// The message was still incomplete at the deadline.
    #[error("the request message did not arrive in time")]
    Incomplete,
    /// The caller is not authorized.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The node is overloaded or has no quorum.
    #[error("{0}")]
    Unavailable(String),
}

impl RlsError {
    pub(crate) fn reason(&self) -> FrontError {
        match self {
            Self::Invalid(_) | Self::TooLarge(..) | Self::Unsupported(_) | Self::Incomplete => FrontError::Invalid,
            Self::Access(_) => FrontError::Unauthorized,
            Self::Unavailable(_) => FrontError::Unavailable,
        }
    }

    pub(crate) fn to_status(&self) -> Status {
        let code = match self {
            Self::Invalid(_) => Code::InvalidArgument,
            Self::TooLarge(..) => Code::ResourceExhausted,
            Self::Unsupported(_) => Code::Unimplemented,
            Self::Incomplete => Code::DeadlineExceeded,
            Self::Access(
                AccessError::Rejected(_)
                | AccessError::TokenRequired { .. }
                | AccessError::KeyRequired
                | AccessError::TooManyFailures(_),
            ) => Code::Unauthenticated,
            Self::Access(
                AccessError::NoTokenYet
                | AccessError::Scope(_)
                | AccessError::Bound
                | AccessError::ProxyLabel(_)
                | AccessError::TeamLabel,
            ) => Code::PermissionDenied,
            Self::Access(AccessError::CutOff) | Self::Unavailable(_) => Code::Unavailable,
        };
        Status::new(code, self.to_string())
    }
}

impl From<NotDecided> for RlsError {
    fn from(error: NotDecided) -> Self {
        match error {
            NotDecided::Invalid(_) => Self::Invalid(error.to_string()),
            NotDecided::Refused(_) | NotDecided::TooManyLimits => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<MemoryExhausted> for RlsError {
    fn from(error: MemoryExhausted) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<prost::DecodeError> for RlsError {
    fn from(error: prost::DecodeError) -> Self {
        Self::Invalid(error.to_string())
    }
}
