//! Settles and renews [reservations](crate::reservation).
//!
//! The [`settler`] reports the actual usage to each bucket, and the [`renewer`] extends permits. Shards store each
//! settlement until its reservation expires, so `tenant_quotas` rations new reservations when memory runs low.

pub mod renewer;
pub mod settler;
pub(crate) mod tenant_quotas;
