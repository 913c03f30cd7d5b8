//! Matches request labels against a limit's `match` ([`Selector`]) and groups them by its `by` ([`Grouping`]).

mod grouping;
mod selector;

pub use grouping::Grouping;
pub use selector::{Pattern, Patterns, Selector};
