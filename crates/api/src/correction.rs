//! Wire types for correcting the usage of a bucket.

use serde::{Deserialize, Serialize};

use crate::BucketAnswer;

/// The body of `PATCH /v1/buckets/{limit}`. Exactly one field is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `used` or `adjust`")]
pub struct CorrectionRequest {
    /// The bucket's new usage, at most its capacity. Open reservations can then no longer be refunded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<u64>,
    /// Units to add to the usage, or to free if negative. Its magnitude is at most the capacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adjust: Option<i64>,
}

/// The effect of a correction, in the limit's unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the effect of a correction")]
pub struct CorrectionAnswer {
    /// Units by which the usage fell.
    pub freed: u64,
    /// Units by which the usage rose.
    pub charged: u64,
    /// The bucket afterwards. Omitted if it could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub bucket: Option<BucketAnswer>,
}

/// The body of `POST /v1/buckets/{limit}/credits`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `units` and `id`")]
pub struct CreditsRequest {
    /// Units to add to the capacity of the current window; at least 1.
    pub units: u64,
    /// Identifies the purchase, such as the number of an invoice: 1 to 256 bytes. An ID adds units to a bucket only
    /// once, and is remembered for 400 days.
    pub id: String,
}

/// The effect of granting credits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the effect of granting credits")]
pub struct CreditsAnswer {
    /// Units that this request has added. It is 0 if the ID has added them before.
    pub granted: u64,
    /// The bucket afterwards. Omitted if it could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub bucket: Option<BucketAnswer>,
}

/// The body of `POST /v1/buckets/{limit}/reconcile`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct ReconcileRequest {
    /// Report the difference, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// Also free the worst cases of calls that a crash has interrupted, although the provider may bill them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub free_lost: bool,
}

/// A budget's usage beside the ledger, in the limit's unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the result of a reconciliation")]
pub struct ReconcileAnswer {
    /// The limit's unit, such as `cost_micros`.
    pub unit: String,
    /// The bucket's usage beforehand, at most its capacity.
    pub used: u64,
    /// The spend that the ledger has for the bucket, without the calls that a crash has interrupted.
    pub ledger: u64,
    /// False if `ledger` may include calls that the bucket does not count. The usage is never raised for those.
    pub is_exact: bool,
    /// The reservations of the calls that were in flight. They stay charged.
    pub in_flight: u64,
    /// The worst cases of interrupted calls that stay charged. It is 0 with `free_lost`.
    #[serde(default)]
    pub lost: u64,
    /// Units by which the usage fell, or would in a dry run.
    pub freed: u64,
    /// Units by which the usage rose, or would in a dry run.
    pub charged: u64,
}
