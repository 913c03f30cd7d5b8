//! Connections: HTTP/1, HTTP/2, and the fast path that bypasses hyper.

pub(crate) mod admin_socket;
pub(crate) mod cancelling_service;
pub(crate) mod checked_heads;
mod fast_calls;
mod fast_forward_auth;
mod fast_head;
pub(crate) mod fast_path;
mod http1;
mod http2;
mod output;
pub(crate) mod protocol;
mod read_buffer;
mod routing;
pub(crate) mod server;
mod unread_body;
