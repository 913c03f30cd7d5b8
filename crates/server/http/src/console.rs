//! Serves the web console: its files, and the sessions of its users.

mod cookie;
mod files;
pub(crate) mod middleware;
pub(crate) mod session;
