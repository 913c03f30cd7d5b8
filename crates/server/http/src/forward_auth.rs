//! `/v1/forward_auth`: decides a visitor's request on behalf of a reverse proxy.
//!
//! Proxies usually admit the visitor after a 5xx. Therefore, no input that a visitor controls may cause one: unusual
//! input is normalized, and ambiguous input is denied.

mod label_values;
pub(crate) mod limit_warnings;
mod path_parameters;
pub(crate) mod route;
pub(crate) mod service;
pub(crate) mod subrequest;
