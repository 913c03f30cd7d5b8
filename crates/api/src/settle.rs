//! Settling a reservation: telling what was really spent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{FieldError, UnitCosts, integer, unit_costs};

/// Longest name of a reservation, in bytes; those that nodes give are shorter.
pub const MAX_RESERVATION_BYTES: usize = 256 << 10;

/// The body of `POST /v1/settle`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct SettleRequest {
    /// The `reservation` of the answer to a reserve.
    #[cfg_attr(feature = "openapi", schema(pattern = "^[!-~]+$", max_length = 262144))]
    pub reservation: String,
    /// Requests really spent; what was reserved beyond it is given back, what is missing is charged. The same as `actuals.requests`.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub actual: Option<u64>,
    /// Units really spent, by unit, such as `{"tokens": 950}`. Of a unit that is named neither here nor by `actual`, all that was reserved is
    /// spent.
    #[serde(default, deserialize_with = "unit_costs::owned", skip_serializing_if = "UnitCosts::is_empty")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::costs))]
    pub actuals: UnitCosts<'static>,
}

impl SettleRequest {
    /// A settlement at so many requests.
    pub fn new(reservation: impl Into<String>, actual: u64) -> Self {
        Self { reservation: reservation.into(), actual: Some(actual), actuals: UnitCosts::default() }
    }

    /// The requests really spent; `None` if no figure is given.
    pub fn actual_requests(&self) -> Option<u64> {
        self.actuals.requests.or(self.actual)
    }

    /// Checks that the reservation could be one, 1 to [`MAX_RESERVATION_BYTES`] of printable ASCII without spaces, and that something is
    /// said of it.
    ///
    /// # Errors
    /// Names the field.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.actual.is_none() && self.actuals.is_empty() {
            return Err(FieldError::new("actual", "is missing: say how much was spent, here or in `actuals`"));
        }
        self.actuals.validate("actuals")?;
        self.actuals.validate_beside("actual", self.actual)?;
        let name = self.reservation.as_bytes();
        if (1..=MAX_RESERVATION_BYTES).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic) {
            return Ok(());
        }
        Err(FieldError::new("reservation", "must be the `reservation` that a reserve answered with"))
    }
}

/// The answer to `POST /v1/settle`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the answer to a settle")]
pub struct SettleAnswer {
    /// The reservation that is now settled.
    pub reservation: String,
    /// Requests that were reserved.
    pub reserved: u64,
    /// Requests that were spent.
    pub actual: u64,
    /// Requests that came back to the bucket, to the nearest whole one, of several limits' buckets to the one that got the fewest. Fewer than were not spent
    /// where the bucket has refilled meanwhile, and none where what it gave counts as spent since a crash.
    pub returned: u64,
    /// Requests that were charged beyond the reservation, of several limits' buckets to the one that was charged the most. Permits are
    /// charged nothing.
    pub charged: u64,
    /// The same figures of every other unit that was reserved, by its name; absent where there is none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub units: BTreeMap<String, SettledUnits>,
}

/// Outcome of a settlement for the units of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the outcome for one unit")]
pub struct SettledUnits {
    /// Units that were reserved.
    pub reserved: u64,
    /// Units that were spent.
    pub actual: u64,
    /// Units that came back.
    pub returned: u64,
    /// Units that were charged beyond the reservation.
    pub charged: u64,
}
