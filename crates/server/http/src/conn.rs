//! Connections: listeners, TLS, bounds, and the fast path that bypasses hyper.

pub(crate) mod admin_socket;
pub(crate) mod attended;
pub(crate) mod checked_heads;
pub(crate) mod connection_table;
mod fast_calls;
mod fast_head;
pub(crate) mod fast_path;
mod http1;
mod interrupt;
pub(crate) mod listener;
pub(crate) mod open_files;
mod output;
pub(crate) mod protocol;
pub(crate) mod shared_stream;
pub(crate) mod tls;
