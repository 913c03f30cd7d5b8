//! Socket options for peer connections.

use std::io;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use super::TcpOptions;

/// Disables Nagle's algorithm and enables dead peer detection. Without it, a connection stays open for minutes after a
/// link fails.
pub(super) fn set_options(stream: &TcpStream, options: &TcpOptions) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(options.keepalive_idle)
        .with_interval(options.keepalive_interval)
        .with_retries(options.keepalive_probes);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(options.unacknowledged_timeout))?;
    Ok(())
}

/// Delays ACKs until the connection is next idle. Linux would otherwise send a packet for each read, because no data
/// flows back to carry the ACK.
pub(super) fn delay_acknowledgements(stream: &TcpStream) {
    // A failure only costs packets.
    #[cfg(target_os = "linux")]
    drop(SockRef::from(stream).set_tcp_quickack(false));
    #[cfg(not(target_os = "linux"))]
    let _ = stream;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_notices_that_its_link_is_dead() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback can be listened on");
        let address = listener.local_addr().expect("it is bound");
        let stream = TcpStream::connect(address).await.expect("it listens");
        set_options(&stream, &TcpOptions::default()).expect("the system knows these options");
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().expect("it can be asked"));
        assert_eq!(socket.tcp_keepalive_time().ok(), Some(Duration::from_secs(5)));
        assert_eq!(socket.tcp_keepalive_interval().ok(), Some(Duration::from_secs(1)));
        assert_eq!(socket.tcp_keepalive_retries().ok(), Some(3));
        #[cfg(target_os = "linux")]
        assert_eq!(socket.tcp_user_timeout().ok(), Some(Some(Duration::from_secs(2))));
    }
}
