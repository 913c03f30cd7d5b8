//! A persistent HTTP/1.1 connection for one route.

use std::io::{self, Write};

use tokio::time::Instant;

use super::response::{Parser, Response};
use super::socket::Socket;

/// Bytes per read: enough for a decision on a dozen limits.
const READ_BYTES: usize = 4 << 10;

/// Carries one request at a time.
pub(super) struct Connection {
    pub(super) socket: Socket,
    /// The last request. Its first `head_bytes` are the same for all requests.
    output: Vec<u8>,
    head_bytes: usize,
    input: Box<[u8]>,
}

impl Connection {
    /// `head` is the request line and all headers except `Content-Length`.
    pub(super) fn new(socket: Socket, head: Vec<u8>) -> Self {
        Self { socket, head_bytes: head.len(), output: head, input: vec![0; READ_BYTES].into() }
    }

    /// Sends a request and reads its response. After an error or a cancellation, the connection must be dropped.
    pub(super) async fn request(&mut self, body: &[u8], until: Instant) -> io::Result<Response> {
        self.output.truncate(self.head_bytes);
        write!(self.output, "content-length: {}\r\n\r\n", body.len())?;
        self.output.extend_from_slice(body);
        self.socket.write_all(&self.output, until).await?;

        let mut parser = Parser::default();
        loop {
            let received = self.socket.read(&mut self.input, until).await?;
            if let Some(response) = parser.feed(&self.input[..received]).map_err(io::Error::other)? {
                return Ok(response);
            }
            // A server that sends continuously must not keep the call's timer from being polled.
            if Instant::now() >= until {
                return std::future::pending().await;
            }
        }
    }
}
