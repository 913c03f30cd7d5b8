//! Alert evaluation and delivery, which run on the metadata leader.

pub(crate) mod actor;
pub(crate) mod attempts;
pub(crate) mod breakers;
pub(crate) mod budget_holds;
pub(crate) mod budget_labels;
mod budget_survey;
pub(crate) mod delivery_attempt;
pub(crate) mod ledger;
pub(crate) mod relay;
pub(crate) mod samples;
pub(crate) mod test_messages;
pub(crate) mod warnings;
