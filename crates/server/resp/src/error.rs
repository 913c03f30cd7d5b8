//! Error replies, and their mapping from the errors of the API service.

use std::fmt::Display;

use tollgate_api::FieldError;
use tollgate_api_service::{AccessError, MemoryExhausted, NotDecided, RejectionReason};
use tollgate_node::{AcquireError, SettleReservationError};
use tollgate_telemetry::FrontError;

/// The reason why a command failed.
#[derive(Clone)]
pub(crate) struct CommandError {
    /// The category in the metrics.
    pub(crate) kind: FrontError,
    /// True if correct clients cause this error, so that the metrics omit it.
    pub(crate) is_expected: bool,
    /// Set if the operator must be told, because the error lasts and its receiver may be admitting everything.
    pub(crate) rejection: Option<RejectionReason>,
    /// The reply. Clients choose an exception type by its first word.
    pub(crate) message: String,
}

impl CommandError {
    #[cold]
    pub(crate) fn new(kind: FrontError, code: &str, reason: &dyn Display) -> Self {
        let rejection = (kind == FrontError::Unauthorized).then_some(RejectionReason::Unauthorized);
        Self { kind, is_expected: false, rejection, message: format!("{code} {reason}") }
    }

    /// An error in the command, which a retry cannot fix.
    pub(crate) fn invalid(reason: impl Display) -> Self {
        Self::new(FrontError::Invalid, "ERR", &reason)
    }

    /// An error for a command, or a form of it, that Redis has and Tollgate lacks.
    pub(crate) fn unsupported(reason: impl Display) -> Self {
        Self::invalid(reason).reported_as(RejectionReason::Unsupported)
    }

    pub(crate) fn reported_as(self, reason: RejectionReason) -> Self {
        Self { rejection: Some(reason), ..self }
    }

    /// Marks the error for a probe that client libraries send while they connect, and whose failure they ignore.
    pub(crate) fn expected(self) -> Self {
        Self { is_expected: true, rejection: None, ..self }
    }

    pub(crate) fn arity(command: &str) -> Self {
        Self::invalid(format!("wrong number of arguments for '{command}' command"))
    }

    /// A temporary error, for which HTTP responds with 503.
    pub(crate) fn unavailable(reason: &dyn Display) -> Self {
        Self::new(FrontError::Unavailable, "TRYAGAIN", reason)
    }
}

impl From<FieldError> for CommandError {
    fn from(error: FieldError) -> Self {
        Self::invalid(error)
    }
}

impl From<MemoryExhausted> for CommandError {
    fn from(error: MemoryExhausted) -> Self {
        Self::unavailable(&error)
    }
}

impl From<AccessError> for CommandError {
    fn from(error: AccessError) -> Self {
        let (code, reason): (_, &dyn Display) = match error {
            AccessError::TokenRequired { .. } | AccessError::KeyRequired | AccessError::NoTokenYet => {
                ("NOAUTH", &"Authentication required.")
            }
            AccessError::Rejected(_) | AccessError::TooManyFailures(_) => ("WRONGPASS", &error),
            AccessError::Scope(_) | AccessError::Bound | AccessError::ProxyLabel(_) | AccessError::TeamLabel => {
                ("NOPERM", &error)
            }
            AccessError::CutOff => return Self::unavailable(&error),
        };
        Self::new(FrontError::Unauthorized, code, reason)
    }
}

impl From<NotDecided> for CommandError {
    fn from(error: NotDecided) -> Self {
        match error {
            NotDecided::Invalid(_)
            | NotDecided::TooManyLimits
            | NotDecided::Refused(AcquireError::NeverFits { .. } | AcquireError::TooManyMatches(_)) => {
                Self::invalid(error)
            }
            NotDecided::Refused(AcquireError::WrongType) => {
                Self::new(FrontError::Invalid, "WRONGTYPE", &error).reported_as(RejectionReason::WrongType)
            }
            NotDecided::Refused(AcquireError::NoRoom) => Self::unavailable(&error).reported_as(RejectionReason::NoRoom),
            NotDecided::Refused(
                AcquireError::Overloaded(_)
                | AcquireError::Overdue
                | AcquireError::Unavailable
                | AcquireError::NoQuorum
                | AcquireError::SharedUnavailable
                | AcquireError::RegionPending
                | AcquireError::OutcomeUnknown
                | AcquireError::Stopping,
            ) => Self::unavailable(&error),
        }
    }
}

impl From<SettleReservationError> for CommandError {
    fn from(error: SettleReservationError) -> Self {
        match error {
            SettleReservationError::Unknown
            | SettleReservationError::AlreadySettled
            | SettleReservationError::Expired
            | SettleReservationError::NothingReserved { .. } => Self::invalid(error),
            SettleReservationError::Unavailable => Self::unavailable(&error),
        }
    }
}
