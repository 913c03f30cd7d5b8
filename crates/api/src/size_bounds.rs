//! Wire types for the bounds of adaptive batch sizes.

use serde::{Deserialize, Serialize};

use crate::{FieldError, integer};

/// The largest batch size, which is also the maximum of `queue.max_batch_size`.
const MAX_SIZE: u64 = 10_000;

/// The body of `PUT /v1/sizing/bounds/{lane}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct SizeBoundsRequest {
    /// The smallest batch size, 1 to 10,000 items.
    #[serde(deserialize_with = "integer::whole")]
    pub min_size: u64,
    /// The largest batch size, `min_size` to 10,000 items. It replaces `queue.max_batch_size` for the lane.
    #[serde(deserialize_with = "integer::whole")]
    pub max_size: u64,
}

impl SizeBoundsRequest {
    /// Validates both sizes.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        if !(1..=MAX_SIZE).contains(&self.min_size) {
            return Err(FieldError::new("min_size", format!("must be 1 to {MAX_SIZE}")));
        }
        if !(self.min_size..=MAX_SIZE).contains(&self.max_size) {
            return Err(FieldError::new("max_size", format!("must be {} to {MAX_SIZE}", self.min_size)));
        }
        Ok(())
    }
}

/// The batch size bounds of a lane.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SizeBoundsAnswer {
    /// Prefix and endpoint of the lane, such as `app:embed`.
    pub lane: String,
    /// The smallest batch size, in items.
    pub min_size: u64,
    /// The largest batch size, in items.
    pub max_size: u64,
}

/// The response to `GET /v1/sizing/bounds`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SizeBoundsList {
    /// The bounds of up to 1,000 lanes, ordered by lane.
    pub bounds: Vec<SizeBoundsAnswer>,
}
