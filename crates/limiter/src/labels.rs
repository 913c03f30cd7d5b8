//! Values of a request's labels: whether they fit a limit's `match` ([`Selector`]), and how they count in its `by` ([`Grouping`]).

mod grouping;
mod selector;

pub use grouping::Grouping;
pub use selector::{Pattern, Patterns, Selector};
