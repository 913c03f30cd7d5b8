//! A shareable TCP stream, which lets the server watch for disconnects and timeouts while it reads and writes.
#![expect(clippy::disallowed_types, reason = "this is where the server owns its connections")]

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tollgate_config::Connections;

use crate::opening::Opening;

/// Timeout for a request head, from its first byte. Detection takes up to twice as long.
const HEAD_DEADLINE: Duration = Duration::from_secs(10);

/// TCP keepalive detects a dead peer after 60 + 3 × 20 s of silence, which equals the default idle timeout. The probes
/// also keep the connection alive in load balancers and NAT gateways.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
const KEEPALIVE_PROBES: u32 = 3;

/// Returns whether a connection that has passed the idle timeout may stay open. It is called repeatedly.
pub type KeepIdle = Arc<dyn Fn() -> bool + Send + Sync>;

/// A handle to a TCP stream. Only one clone may read, and only one may write.
#[derive(Clone)]
pub struct SharedStream(Arc<Shared>);

struct Shared {
    stream: TcpStream,
    client_address: IpAddr,
    phase: AtomicU32,
    /// Number of live [`InUse`] guards.
    uses: AtomicU32,
    /// Origin of the times below, which are in microseconds.
    opened: Instant,
    /// Time at which the last response ended, or 0 before the first.
    used_us: AtomicU64,
    /// Time at which the current write blocked, or 0 if none is blocked.
    blocked_us: AtomicU64,
    /// The arguments of [`SharedStream::keep_idle`]; `None` if the idle timeout always applies.
    keep_idle: Mutex<Option<(KeepIdle, bool)>>,
    /// `None` until the client has sent something.
    opening: Mutex<Option<Opening>>,
}

/// Keeps a connection from counting as idle.
pub struct InUse(SharedStream);

impl Drop for InUse {
    fn drop(&mut self) {
        let Self(stream) = self;
        stream.stamp(&stream.0.used_us);
        stream.0.uses.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Phases of a connection, in the lowest bits of `phase`. The bits above count the requests.
const IDLE: u32 = 0;
const READING_HEAD: u32 = 1;
const ANSWERING: u32 = 2;
const PHASE: u32 = 3;

impl SharedStream {
    pub(crate) fn new(stream: TcpStream) -> Self {
        // The address is unavailable if the client has already disconnected.
        let client_address = stream.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip());
        Self(Arc::new(Shared {
            stream,
            client_address,
            phase: AtomicU32::new(IDLE),
            uses: AtomicU32::new(0),
            opened: Instant::now(),
            used_us: AtomicU64::new(0),
            blocked_us: AtomicU64::new(0),
            keep_idle: Mutex::default(),
            opening: Mutex::default(),
        }))
    }

    /// Returns the peer's IP address.
    #[inline]
    pub fn client_address(&self) -> IpAddr {
        self.0.client_address
    }

    /// Returns the address at which the client has reached this node, unless the system call fails.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.0.stream.local_addr().ok()
    }

    /// Returns the protocol that the client speaks, or `None` if it has sent nothing.
    pub fn opening(&self) -> Option<Opening> {
        *self.0.opening.lock()
    }

    /// Records the protocol inside TLS, which the stream cannot see.
    pub fn set_opening(&self, opening: Opening) {
        *self.0.opening.lock() = Some(opening);
    }

    /// Waits for data without consuming it. Returns false if the connection ends first.
    pub(crate) async fn has_data(&self) -> bool {
        matches!(self.0.stream.peek(&mut [0]).await, Ok(1..))
    }

    /// Marks the request head as complete.
    #[inline]
    pub fn begin_answer(&self) {
        let requests = self.0.phase.load(Ordering::Relaxed) & !PHASE;
        self.0.phase.store(requests.wrapping_add(PHASE + 1) | ANSWERING, Ordering::Relaxed);
    }

    /// Marks the response as complete.
    #[inline]
    pub fn end_answer(&self) {
        self.stamp(&self.0.used_us);
        self.expect_head();
    }

    /// Marks the bytes read so far as handled, so that they do not count as a partial head.
    #[inline]
    pub fn expect_head(&self) {
        let requests = self.0.phase.load(Ordering::Relaxed) & !PHASE;
        self.0.phase.store(requests | IDLE, Ordering::Relaxed);
    }

    /// Resolves when a request head times out, or the first request does not start in time. Idling between requests is
    /// allowed, but a connection that is never used wastes a slot.
    pub async fn stalled_head(&self) {
        let mut before = IDLE;
        loop {
            tokio::time::sleep(HEAD_DEADLINE).await;
            let phase = self.0.phase.load(Ordering::Relaxed);
            if phase == before && (phase & PHASE == READING_HEAD || phase == IDLE) {
                return;
            }
            before = phase;
        }
    }

    /// True between two requests.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.0.phase.load(Ordering::Relaxed) & PHASE == IDLE
    }

    /// Marks the connection as busy until the guard is dropped. Used for streamed responses and HTTP/2 requests.
    pub fn in_use(&self) -> InUse {
        self.0.uses.fetch_add(1, Ordering::Relaxed);
        InUse(self.clone())
    }

    /// True if no request has come yet.
    pub fn is_unused(&self) -> bool {
        !self.is_busy() && self.0.used_us.load(Ordering::Relaxed) == 0
    }

    /// Resolves if the first request does not arrive in time. HTTP/2 uses it in place of [`Self::stalled_head`].
    pub async fn never_used(&self) {
        tokio::time::sleep(HEAD_DEADLINE).await;
        if !self.is_unused() {
            std::future::pending().await
        }
    }

    /// Returns the time since the last response, or zero while a request is in flight.
    pub(crate) fn idle_time(&self, now: Instant) -> Duration {
        if self.is_busy() { Duration::ZERO } else { self.since(self.0.used_us.load(Ordering::Relaxed), now) }
    }

    fn is_busy(&self) -> bool {
        self.0.phase.load(Ordering::Relaxed) & PHASE == ANSWERING || self.0.uses.load(Ordering::Relaxed) > 0
    }

    /// Exempts the connection from the idle timeout while `condition` holds, for clients that do not expect the server to
    /// close it. It can still be evicted, though only after other connections if it `is_authorized`. A dead peer would
    /// never time out, so also call [`Self::enable_keepalive`].
    #[inline]
    pub fn keep_idle(&self, condition: Option<KeepIdle>, is_authorized: bool) {
        *self.0.keep_idle.lock() = condition.map(|condition| (condition, is_authorized));
    }

    /// Returns whether an authorized connection has a condition for [`Self::keep_idle`], without evaluating it.
    pub(crate) fn is_long_lived(&self) -> bool {
        matches!(*self.0.keep_idle.lock(), Some((_, true)))
    }

    fn may_stay_idle(&self) -> bool {
        let condition = self.0.keep_idle.lock().clone();
        condition.is_some_and(|(holds, _)| holds())
    }

    /// Makes reads fail if the peer disappears without closing the connection.
    pub fn enable_keepalive(&self) {
        let keepalive = TcpKeepalive::new()
            .with_time(KEEPALIVE_IDLE)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(KEEPALIVE_PROBES);
        if let Err(error) = SockRef::from(&self.0.stream).set_tcp_keepalive(&keepalive) {
            tracing::debug!(%error, "failed to enable TCP keepalive");
        }
    }

    /// Resolves when the idle timeout or the write timeout expires.
    pub(crate) async fn timed_out(&self, bounds: Connections) {
        loop {
            tokio::time::sleep(bounds.idle_timeout.min(bounds.write_timeout) / 4).await;
            let is_over = match self.0.blocked_us.load(Ordering::Relaxed) {
                0 => self.idle_time(Instant::now()) >= bounds.idle_timeout && !self.may_stay_idle(),
                blocked_us => self.since(blocked_us, Instant::now()) >= bounds.write_timeout,
            };
            if is_over {
                return;
            }
        }
    }

    /// Shuts down the connection for all clones.
    pub fn close(&self) {
        // This fails only if the client has already disconnected.
        drop(SockRef::from(&self.0.stream).shutdown(Shutdown::Both));
    }

    /// Shuts down only the sending side.
    pub fn close_output(&self) {
        drop(SockRef::from(&self.0.stream).shutdown(Shutdown::Write));
    }

    fn stamp(&self, time_us: &AtomicU64) {
        time_us.store(self.0.opened.elapsed().as_micros().max(1) as u64, Ordering::Relaxed);
    }

    fn since(&self, time_us: u64, now: Instant) -> Duration {
        now.saturating_duration_since(self.0.opened + Duration::from_micros(time_us))
    }

    /// Records when writes block and resume.
    fn note_write<T>(&self, written: Poll<T>) -> Poll<T> {
        match (written.is_ready(), self.0.blocked_us.load(Ordering::Relaxed)) {
            (false, 0) => self.stamp(&self.0.blocked_us),
            (true, 1..) => {
                self.0.blocked_us.store(0, Ordering::Relaxed);
                self.stamp(&self.0.used_us);
            }
            (false, 1..) | (true, 0) => {}
        }
        written
    }

    /// Returns whether [`Self::closed`] would resolve now. It makes no system call.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.0.stream.try_io(Interest::PRIORITY, || Ok(())).is_ok()
    }

    /// Like [`Self::is_closed`], but asks the kernel. A task can run before Tokio has polled for a close.
    pub fn is_closed_in_kernel(&self) -> bool {
        let mut socket = [PollFd::new(&self.0.stream, PollFlags::RDHUP)];
        poll(&mut socket, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Waits until the peer closes its side or the connection fails, even if unread data remains.
    pub async fn closed(&self) {
        // `PRIORITY` interest wakes on a close, but not on ordinary data.
        while let Ok(ready) = self.0.stream.ready(Interest::PRIORITY).await
            && !ready.is_read_closed()
        {
            tokio::task::yield_now().await;
        }
    }

    /// Runs `io` when the stream is ready, and retries on `WouldBlock`.
    fn poll_io<T>(
        &self,
        cx: &mut Context<'_>,
        poll_ready: impl Fn(&TcpStream, &mut Context<'_>) -> Poll<io::Result<()>>,
        mut io: impl FnMut(&TcpStream) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            ready!(poll_ready(&self.0.stream, cx))?;
            match io(&self.0.stream) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                done => return Poll::Ready(done),
            }
        }
    }
}

/// Reads the available bytes. A short read means that the socket is drained, so it clears readiness and saves the next
/// read a system call.
fn read_some(stream: &TcpStream, buffer: &mut ReadBuf<'_>) -> io::Result<usize> {
    let mut read_bytes = None;
    let read = stream.try_io(Interest::READABLE, || {
        // Avoid zeroing the buffer, which is much larger than a typical request.
        let bytes = stream.try_read_buf(buffer)?;
        read_bytes = Some(bytes);
        if bytes > 0 && buffer.remaining() > 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(bytes) }
    });
    read_bytes.map_or(read, Ok)
}

impl AsyncRead for SharedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = ready!(self.poll_io(cx, TcpStream::poll_read_ready, |stream| read_some(stream, buffer)))?;
        debug_assert!(read <= buffer.filled().len(), "what was read is in the buffer");
        let phase = self.0.phase.load(Ordering::Relaxed);
        if phase == IDLE && read > 0 {
            let filled = buffer.filled();
            self.0.opening.lock().get_or_insert_with(|| Opening::of(&filled[filled.len() - read..]));
        }
        if phase & PHASE == IDLE {
            self.0.phase.store(phase | READING_HEAD, Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.note_write(self.poll_io(cx, TcpStream::poll_write_ready, |stream| stream.try_write(bytes)))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // TLS usually writes one record, and `send` is cheaper than `writev`, which passes through the file layer.
        if let [only] = parts {
            return self.poll_write(cx, only);
        }
        self.note_write(self.poll_io(cx, TcpStream::poll_write_ready, |stream| stream.try_write_vectored(parts)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing, because writes are unbuffered.
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Does nothing. Dropping the stream closes it.
    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
