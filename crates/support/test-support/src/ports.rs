//! Ports for servers that cannot listen on port 0 and report the port they got.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;

/// Below the ephemeral ports of Linux and macOS, so the kernel never assigns one of them to another socket.
const PORTS: Range<u16> = 20_000..30_000;

/// A TCP port on `127.0.0.1` that is free, and that no other call returns while this process lives, not even in another process.
///
/// # Panics
/// If a thousand random ports are all taken.
#[must_use]
pub fn free_port() -> u16 {
    let mut candidates = std::iter::repeat_with(|| fastrand::u16(PORTS)).take(1_000);
    candidates.find(|port| reserve(*port)).expect("there is a free port")
}

/// The UDP port of the same number serves as a lock, which the kernel releases when the process ends.
fn reserve(port: u16) -> bool {
    let Ok(lock) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) else { return false };
    std::mem::forget(lock);
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_reserved_while_no_server_listens_on_it() {
        let port = free_port();
        assert!(!reserve(port));
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a server can listen on it");
    }

    #[test]
    fn a_port_with_a_listener_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("there is a free port");
        assert!(!reserve(listener.local_addr().expect("it is bound").port()));
    }
}
