//! Alert evaluation and delivery, which run on the metadata leader.

pub(crate) mod actor;
pub(crate) mod attempts;
pub(crate) mod delivering;
pub(crate) mod ledger;
pub(crate) mod receiver_tests;
pub(crate) mod samples;
