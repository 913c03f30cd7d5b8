//! Slices: units that a client is granted ahead, to decide requests by itself for a moment.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{Period, PeriodUnit};

/// Slices of a limit for the Tollgate clients. All units of a slice are counted before it is granted, so that no limit is exceeded whatever happens to
/// the client; what a client that dies has not used is lost until it refills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default, expecting = "slices: an object with `max_share` and `ttl`")]
pub struct SlicesDocument {
    /// Largest share of what a bucket has left that one slice takes.
    pub max_share: Share,
    /// Time in which a client may use a slice: 10 ms to 5 s.
    pub ttl: Period,
}

impl Default for SlicesDocument {
    fn default() -> Self {
        Self { max_share: Share { permille: 100 }, ttl: Period::new(200, PeriodUnit::Millisecond) }
    }
}

/// A share: a number from 0.001 to 1, in steps of a thousandth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    permille: u32,
}

impl Share {
    /// The share of so many thousandths, at least 1 and at most 1,000.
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

/// A slice that was granted: the client decides up to `requests` requests like the one that was answered by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a slice")]
pub struct SliceAnswer {
    /// Number of requests.
    pub requests: u64,
    /// Time in which they may pass, in milliseconds, counted from when the client sent its request.
    pub ttl_ms: u64,
    /// Reservation of their units, for `POST /v1/settle`: with the units that were used, as soon as the slice is over.
    pub reservation: String,
}
