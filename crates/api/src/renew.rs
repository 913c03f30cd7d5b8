//! Renewing the permits of a reservation.

use serde::{Deserialize, Serialize};

/// The body of `POST /v1/renew`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
#[non_exhaustive]
pub struct RenewRequest {
    /// The `reservation` of a request that matched a concurrency limit.
    pub reservation: String,
}

impl RenewRequest {
    /// Creates a request to renew `reservation`.
    pub fn new(reservation: impl Into<String>) -> Self {
        Self { reservation: reservation.into() }
    }
}

/// The response to `POST /v1/renew`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RenewAnswer {
    /// The reservation, unchanged.
    pub reservation: String,
    /// Milliseconds until the reservation's first permit expires.
    pub ttl_ms: u64,
}
