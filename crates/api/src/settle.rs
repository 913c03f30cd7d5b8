//! Wire types for settlement, which reports the actual usage of a reservation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{FieldError, UnitCosts, integer, unit_costs};

/// Maximum length of a reservation ID, in bytes. Nodes issue shorter ones.
pub const MAX_RESERVATION_BYTES: usize = 256 << 10;

/// The body of `POST /v1/settle`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct SettleRequest {
    /// The `reservation` returned by `POST /v1/reserve`.
    #[cfg_attr(feature = "openapi", schema(pattern = "^[!-~]+$", max_length = 262144))]
    pub reservation: String,
    /// Actual usage in `requests`. Unused units are refunded, and any excess is charged. Equivalent to
    /// `actuals.requests`.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub actual: Option<u64>,
    /// Actual usage by unit, such as `{"tokens": 950}`. A reserved unit that is not reported counts as fully spent.
    #[serde(default, deserialize_with = "unit_costs::owned", skip_serializing_if = "UnitCosts::is_empty")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::costs))]
    pub actuals: UnitCosts<'static>,
}

impl SettleRequest {
    /// Creates a settlement for a usage of `actual` requests.
    pub fn new(reservation: impl Into<String>, actual: u64) -> Self {
        Self { reservation: reservation.into(), actual: Some(actual), actuals: UnitCosts::default() }
    }

    /// Returns the actual usage in requests, if reported.
    pub fn actual_requests(&self) -> Option<u64> {
        self.actuals.requests.or(self.actual)
    }

    /// Checks that usage is reported, and that the reservation is 1 to [`MAX_RESERVATION_BYTES`] bytes of printable
    /// ASCII without spaces.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.actual.is_none() && self.actuals.is_empty() {
            return Err(FieldError::new("actual", "is missing: report the usage in `actual` or `actuals`"));
        }
        self.actuals.validate("actuals")?;
        self.actuals.validate_beside("actual", self.actual)?;
        let name = self.reservation.as_bytes();
        if (1..=MAX_RESERVATION_BYTES).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic) {
            return Ok(());
        }
        Err(FieldError::new("reservation", "must be the `reservation` returned by a reserve request"))
    }
}

/// The response to `POST /v1/settle`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a settle response")]
pub struct SettleAnswer {
    /// The reservation that is now settled.
    pub reservation: String,
    /// Requests that were reserved.
    pub reserved: u64,
    /// Requests that were spent.
    pub actual: u64,
    /// Requests refunded, rounded to the nearest integer. With several buckets, this is the smallest refund. It is less
    /// than the unused amount if the bucket has since refilled, and 0 if the units were counted as spent after a crash.
    pub returned: u64,
    /// Requests charged beyond the reservation. With several buckets, this is the largest charge. Permits incur no
    /// extra charge.
    pub charged: u64,
    /// The settlement of each reserved unit other than `requests`. Omitted if there is none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub units: BTreeMap<String, SettledUnits>,
}

/// The result of a settlement for one unit, such as `tokens`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the outcome for one unit")]
pub struct SettledUnits {
    /// Units that were reserved.
    pub reserved: u64,
    /// Units that were spent.
    pub actual: u64,
    /// Units that were refunded.
    pub returned: u64,
    /// Units that were charged beyond the reservation.
    pub charged: u64,
}
