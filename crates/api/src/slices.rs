//! Wire types for slices: units that a client receives in advance and spends locally.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{Period, PeriodUnit};

/// The slice settings of a limit. A slice is charged in full before it is granted, so the limit holds even if the
/// client fails. If a client crashes, its unused units are lost until the bucket refills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default, expecting = "an object such as `{}`, with optional `max_share` and `ttl`")]
pub struct SlicesDocument {
    /// Maximum fraction of a bucket's remaining units in one slice, 0.001 to 1. Default: `0.1`.
    pub max_share: Share,
    /// Maximum lifetime of a slice, `10ms` to `5s`. Default: `200ms`.
    pub ttl: Period,
}

impl Default for SlicesDocument {
    fn default() -> Self {
        Self { max_share: Share { permille: 100 }, ttl: Period::new(200, PeriodUnit::Millisecond) }
    }
}

/// A fraction from 0.001 to 1, in steps of 0.001.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    permille: u32,
}

impl Share {
    /// Creates a share from thousandths, clamped to between 1 and 1,000.
    pub fn of_permille(permille: u32) -> Self {
        Self { permille: permille.clamp(1, 1_000) }
    }

    /// The share in thousandths.
    pub const fn permille(self) -> u32 {
        self.permille
    }
}

impl Serialize for Share {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(f64::from(self.permille) / 1_000.0)
    }
}

impl<'de> Deserialize<'de> for Share {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let share = f64::deserialize(deserializer)?;
        if (0.001..=1.0).contains(&share) {
            Ok(Self::of_permille((share * 1_000.0).round() as u32))
        } else {
            Err(de::Error::invalid_value(de::Unexpected::Float(share), &"a share from 0.001 to 1"))
        }
    }
}

/// A granted slice, which lets the client allow further identical requests locally.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a slice")]
pub struct SliceAnswer {
    /// Number of requests that the client may allow locally.
    pub requests: u64,
    /// Lifetime of the slice in milliseconds, measured from when the client sent its request.
    pub ttl_ms: u64,
    /// The slice's reservation. As soon as the slice ends, pass it to `POST /v1/settle` with the units used.
    pub reservation: String,
}
