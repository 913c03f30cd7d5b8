//! A TCP socket that waits on the runtime, or on the thread of a blocking caller.
#![expect(clippy::disallowed_types, reason = "clients are not part of the simulation")]

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Longest single wait. On some systems the timeout of `poll` is 32 bits of milliseconds.
const MAX_POLL: Duration = Duration::from_secs(3_600);

tokio::task_local! {
    static MAY_BLOCK: ();
}

/// Lets `call` block its thread on a socket, which saves a wake-up of the runtime's thread for each response.
pub(crate) fn allow_blocking<F: Future>(call: F) -> impl Future<Output = F::Output> {
    MAY_BLOCK.scope((), call)
}

/// True within [`allow_blocking`].
pub(super) fn may_block() -> bool {
    MAY_BLOCK.try_with(|()| ()).is_ok()
}

/// A connected socket in non-blocking mode.
pub(super) enum Socket {
    /// Registered with the runtime that opened it.
    Runtime(TcpStream),
    /// Not registered: the calling thread waits in `poll`.
    Thread(std::net::TcpStream),
}

impl Socket {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        if may_block() { stream.into_std().map(Self::Thread) } else { Ok(Self::Runtime(stream)) }
    }

    /// True if the server has neither closed it nor sent data. This asks the kernel, because the runtime's view may be stale.
    pub(super) fn is_quiet(&self) -> bool {
        let descriptor = match self {
            Self::Runtime(stream) => stream.as_fd(),
            Self::Thread(stream) => stream.as_fd(),
        };
        is_ready(descriptor, PollFlags::IN, Duration::ZERO) == Ok(false)
    }

    pub(super) async fn write_all(&mut self, mut bytes: &[u8], until: Instant) -> io::Result<()> {
        let stream = match self {
            Self::Runtime(stream) => return stream.write_all(bytes).await,
            Self::Thread(stream) => stream,
        };
        while !bytes.is_empty() {
            match stream.write(bytes) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    wait(stream.as_fd(), PollFlags::OUT, until).await?
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(super) async fn read(&mut self, buffer: &mut [u8], until: Instant) -> io::Result<usize> {
        let stream = match self {
            Self::Runtime(stream) => return stream.read(buffer).await,
            Self::Thread(stream) => stream,
        };
        loop {
            wait(stream.as_fd(), PollFlags::IN, until).await?;
            match stream.read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                outcome => return outcome,
            }
        }
    }
}

/// Blocks until the socket is ready. After `until` it stays pending, so that the call's timer reports the deadline.
async fn wait(descriptor: BorrowedFd<'_>, events: PollFlags, until: Instant) -> io::Result<()> {
    loop {
        let left = until.saturating_duration_since(Instant::now());
        match is_ready(descriptor, events, left) {
            Ok(true) => return Ok(()),
            Ok(false) if left.is_zero() => return std::future::pending().await,
            Ok(false) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

fn is_ready(descriptor: BorrowedFd<'_>, events: PollFlags, timeout: Duration) -> Result<bool, Errno> {
    let timeout = Timespec::try_from(timeout.min(MAX_POLL)).map_err(|_| Errno::INVAL)?;
    Ok(poll(&mut [PollFd::from_borrowed_fd(descriptor, events)], Some(&timeout))? > 0)
}
