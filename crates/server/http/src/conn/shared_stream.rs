//! A TCP stream that is read and written while the server watches whether the client has gone.
#![expect(clippy::disallowed_types, reason = "this is where the server owns its connections")]

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, Shutdown};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tollgate_config::Connections;

/// Deadline of a request's head, from its first byte on. It is noticed after at most twice that time.
const HEAD_DEADLINE: Duration = Duration::from_secs(10);

/// A TCP stream. Clones are the same; only one of them may read, and one write.
#[derive(Clone)]
pub(crate) struct SharedStream(Arc<Shared>);

struct Shared {
    stream: TcpStream,
    client_address: IpAddr,
    phase: AtomicU32,
    /// Number of [`InUse`].
    uses: AtomicU32,
    /// Origin of the times below, which are in microseconds.
    opened: Instant,
    /// End of the last answer; 0 before the first.
    used_us: AtomicU64,
    /// Start of a write that waits for the client; 0 if none does.
    blocked_us: AtomicU64,
}

/// Keeps a connection from counting as idle.
pub(crate) struct InUse(SharedStream);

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
        // A client that has gone already is nowhere.
        let client_address = stream.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip());
        Self(Arc::new(Shared {
            stream,
            client_address,
            phase: AtomicU32::new(IDLE),
            uses: AtomicU32::new(0),
            opened: Instant::now(),
            used_us: AtomicU64::new(0),
            blocked_us: AtomicU64::new(0),
        }))
    }

    /// Where the other side is.
    pub(crate) fn client_address(&self) -> IpAddr {
        self.0.client_address
    }

    /// What was read so far was a TLS handshake, and no part of a head.
    pub(crate) fn end_handshake(&self) {
        self.0.phase.store(IDLE, Ordering::Relaxed);
    }

    /// A request's head is complete.
    pub(crate) fn begin_answer(&self) {
        let requests = self.0.phase.load(Ordering::Relaxed) & !PHASE;
        self.0.phase.store(requests.wrapping_add(PHASE + 1) | ANSWERING, Ordering::Relaxed);
    }

    /// The request is answered.
    pub(crate) fn end_answer(&self) {
        self.stamp(&self.0.used_us);
        let requests = self.0.phase.load(Ordering::Relaxed) & !PHASE;
        self.0.phase.store(requests | IDLE, Ordering::Relaxed);
    }

    /// Waits until a request's head takes too long, or the first has not begun. A client that sends nothing between two requests may stay, and
    /// one that never asks anything keeps others out.
    pub(crate) async fn stalled_head(&self) {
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
    pub(crate) fn is_idle(&self) -> bool {
        self.0.phase.load(Ordering::Relaxed) & PHASE == IDLE
    }

    /// Counts the connection as in use until what this returns is dropped: for streamed responses, and requests that share it by HTTP/2.
    pub(crate) fn in_use(&self) -> InUse {
        self.0.uses.fetch_add(1, Ordering::Relaxed);
        InUse(self.clone())
    }

    /// True if no request has come yet.
    pub(crate) fn is_unused(&self) -> bool {
        !self.is_busy() && self.0.used_us.load(Ordering::Relaxed) == 0
    }

    /// Time since the last answer; zero while a request is under way.
    pub(crate) fn idle_time(&self, now: Instant) -> Duration {
        if self.is_busy() { Duration::ZERO } else { self.since(self.0.used_us.load(Ordering::Relaxed), now) }
    }

    fn is_busy(&self) -> bool {
        self.0.phase.load(Ordering::Relaxed) & PHASE == ANSWERING || self.0.uses.load(Ordering::Relaxed) > 0
    }

    /// Waits until the connection has been idle, or its client has taken nothing, for too long.
    pub(crate) async fn timed_out(&self, bounds: Connections) {
        loop {
            tokio::time::sleep(bounds.idle_timeout.min(bounds.write_timeout) / 4).await;
            let is_over = match self.0.blocked_us.load(Ordering::Relaxed) {
                0 => self.idle_time(Instant::now()) >= bounds.idle_timeout,
                blocked_us => self.since(blocked_us, Instant::now()) >= bounds.write_timeout,
            };
            if is_over {
                return;
            }
        }
    }

    /// Ends the connection, whoever reads or writes it.
    pub(crate) fn close(&self) {
        // It fails only if the client has gone already.
        drop(SockRef::from(&self.0.stream).shutdown(Shutdown::Both));
    }

    fn stamp(&self, time_us: &AtomicU64) {
        time_us.store(self.0.opened.elapsed().as_micros().max(1) as u64, Ordering::Relaxed);
    }

    fn since(&self, time_us: u64, now: Instant) -> Duration {
        now.saturating_duration_since(self.0.opened + Duration::from_micros(time_us))
    }

    /// Notes since when writes have been waiting for the client.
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

    /// Waits until the other side has closed its side, or the connection is broken; whatever is there to be read before that.
    pub(crate) async fn closed(&self) {
        // Of what this interest covers, a stream only ever shows that it is closed: data is of another interest.
        while let Ok(ready) = self.0.stream.ready(Interest::PRIORITY).await
            && !ready.is_read_closed()
        {
            tokio::task::yield_now().await;
        }
    }

    /// Does something with the stream when it is ready, and waits again where it was not.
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

/// Reads what there is. Where that does not fill the buffer, there is no more, and the next read waits without asking the kernel again:
/// the stream counts as not ready until something else has come.
fn read_some(stream: &TcpStream, buffer: &mut ReadBuf<'_>) -> io::Result<usize> {
    let mut read_bytes = None;
    let read = stream.try_io(Interest::READABLE, || {
        // Into memory that is not cleared first: hyper's buffer is many times as large as a request.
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
        self.note_write(self.poll_io(cx, TcpStream::poll_write_ready, |stream| stream.try_write_vectored(parts)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Nothing: what is written is with the kernel.
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Nothing: dropping the stream closes it.
    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
