//! Selects mimalloc as the global allocator, and returns its free memory to the system.

use std::time::Duration;
use std::{io, thread};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A busy node soon needs the same pages again, so a shorter interval would cost page faults.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// Starts a thread that releases free memory. mimalloc itself does so only while pages are allocated or freed, so an idle
/// node would keep the memory of its last peak.
#[expect(clippy::disallowed_methods, reason = "the allocator runs outside the runtime, in real time")]
pub(crate) fn release_in_background() -> io::Result<()> {
    let releasing = thread::Builder::new().name("allocator".to_owned()).spawn(|| {
        loop {
            thread::sleep(RELEASE_INTERVAL);
            mimalloc::collect(true);
        }
    });
    releasing.map(drop)
}
