//! Start of a node that takes itself to be alone, on a directory that was copied.
//!
//! The copy may be from before others joined. It knows no peer to ask, would elect itself, and answer beside the real cluster. But the others keep
//! calling the node, so it gives them a moment.
#![expect(clippy::disallowed_types, reason = "a node without a key has no transport that could listen")]

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::time::timeout;

/// Time in which a peer connects again and checks in.
pub(crate) const PEERS_CALL_WITHIN: Duration = Duration::from_secs(2);

/// Holds the [`origin`] that the directory had at the last start.
const ORIGIN_FILE: &str = "origin";

/// Inode and change time of a file that is written once. No program that copies files can keep them. A snapshot of a whole machine does, so
/// the boot counts, too.
fn origin(data: &Path) -> Option<String> {
    let file = data.join("format").metadata().ok()?;
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    Some(format!("{} {}.{:09} {boot}", file.ino(), file.ctime(), file.ctime_nsec()))
}

/// True if the files may not be those of the last start.
pub(crate) fn is_copy(data: &Path) -> bool {
    fs::read_to_string(data.join(ORIGIN_FILE)).ok() != origin(data)
}

/// Takes the directory for the original from now on. If that fails, the next start waits again.
pub(crate) fn adopt(data: &Path) {
    if let Some(Err(error)) = origin(data).map(|origin| fs::write(data.join(ORIGIN_FILE), origin)) {
        tracing::debug!(%error, "the origin of the data directory was not written");
    }
}

/// Listens for a moment, and returns the address of a node that calls. Nothing is answered.
pub(crate) async fn caller(listen: SocketAddr) -> Option<SocketAddr> {
    let listener = TcpListener::bind(listen).await.ok()?;
    let called = async {
        loop {
            let (mut stream, address) = listener.accept().await.ok()?;
            let mut first = [0; 32];
            let read = timeout(PEERS_CALL_WITHIN / 10, stream.read_exact(&mut first)).await;
            if read.is_ok() && tollgate_transport::begins_handshake(&first) {
                return Some(address);
            }
        }
    };
    timeout(PEERS_CALL_WITHIN, called).await.ok().flatten()
}
