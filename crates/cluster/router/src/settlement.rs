//! Settles and renews reservations.

pub mod renewer;
pub mod settler;
pub(crate) mod tenant_quotas;
