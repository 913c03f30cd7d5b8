//! Parses and matches the descriptor rules of Envoy's rate limit service.
//!
//! The file format, the matching order and the error texts are those of
//! [envoyproxy/ratelimit](https://github.com/envoyproxy/ratelimit), called the reference service here.

mod fields;
mod parse;
mod paths;
mod rate;
mod rules;
#[cfg(test)]
mod tests;
mod values;

pub(crate) use parse::{RepeatedDomains, RulesError};
pub(crate) use rate::{Rate, TimeUnit};
pub use rules::Rules;
pub(crate) use rules::{Domain, Match, Name, Rule};
