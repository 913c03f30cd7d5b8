//! Serves Envoy's rate limit service v3 over gRPC and JSON, in place of
//! [envoyproxy/ratelimit](https://github.com/envoyproxy/ratelimit), called the reference service here.
//!
//! `descriptors` parses and matches the rules, `rule_set` finds the limit of each descriptor, `decision` charges the
//! buckets, `denied_hits` counts reported usage that did not fit, `debts` writes it, and `response` and `statistics`
//! report the result.

#![warn(missing_docs)]

mod claims;
mod connection;
mod debts;
mod decision;
mod denied_hits;
mod descriptors;
mod error;
mod files;
mod health;
mod json;
mod messages;
mod metadata;
mod options;
mod reflection;
mod response;
mod rule_set;
mod service;
mod statistics;
mod unary;
mod uncharged_hits;

pub use descriptors::Rules;
pub use error::RlsError;
pub use files::{LoadError, parse, read};
pub use options::Options;
pub use service::{JsonResponse, Rls};
