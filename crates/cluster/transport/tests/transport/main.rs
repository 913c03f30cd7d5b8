//! Integration tests over loopback sockets and the in-memory network, including malformed input.

mod calls;
mod membership;
mod nodes;
mod probes;
mod strangers;
mod tcp;
mod trust;
