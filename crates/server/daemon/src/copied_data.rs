//! Detects a standalone node that starts from a stale copy of its data directory.
//!
//! A copy taken before other nodes joined lists no peers. The node would elect itself and serve requests independently
//! of the real cluster. Its peers keep reconnecting, so the node briefly listens for them first.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// Maximum time that a peer needs to reconnect and check in.
pub(crate) const PEERS_CALL_WITHIN: Duration = Duration::from_secs(2);

/// Holds the [`origin`] that the directory had at the last start.
const ORIGIN_FILE: &str = "origin";

/// Identifies the directory by the inode and change time of a write-once file, which copying cannot preserve. A machine
/// snapshot does preserve them, so the boot ID is included.
fn origin(data: &Path) -> Option<String> {
    let file = data.join("format").metadata().ok()?;
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    Some(format!("{} {}.{:09} {boot}", file.ino(), file.ctime(), file.ctime_nsec()))
}

/// True if the directory may have been copied or restored since the last start.
pub(crate) fn is_copy(data: &Path) -> bool {
    fs::read_to_string(data.join(ORIGIN_FILE)).ok() != origin(data)
}

/// Records the directory as the original. If that fails, the next start waits again.
pub(crate) fn adopt(data: &Path) {
    if let Some(Err(error)) = origin(data).map(|origin| fs::write(data.join(ORIGIN_FILE), origin)) {
        tracing::debug!(%error, "failed to write origin file in data directory");
    }
}
