//! The connection between two floor processes. All messages of one turn of the event loop share a write.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};

/// Enough for a bucket's key and a cost, or for a verdict.
const MESSAGE_BYTES: usize = 48;
const REQUEST: [u8; MESSAGE_BYTES] = [0; MESSAGE_BYTES];
const RESPONSE: [u8; MESSAGE_BYTES] = [1; MESSAGE_BYTES];

#[derive(Default)]
pub(super) struct Link {
    queues: Mutex<Queues>,
    has_output: Notify,
}

/// Bounded by the number of client connections, which each have one request in flight.
#[derive(Default)]
struct Queues {
    output: Vec<u8>,
    /// In the order of the requests.
    callers: VecDeque<oneshot::Sender<()>>,
}

impl Link {
    pub(super) fn spawn(stream: TcpStream) -> Arc<Self> {
        let (link, (reader, writer)) = (Arc::new(Self::default()), stream.into_split());
        tokio::spawn(Arc::clone(&link).read(reader));
        tokio::spawn(Arc::clone(&link).write(writer));
        link
    }

    /// Queues a request. The receiver completes when the peer has responded.
    pub(super) fn round_trip(&self) -> oneshot::Receiver<()> {
        let (caller, response) = oneshot::channel();
        let mut queues = self.queues.lock();
        queues.callers.push_back(caller);
        self.send(&mut queues, &REQUEST);
        response
    }

    fn send(&self, queues: &mut Queues, message: &[u8]) {
        if queues.output.is_empty() {
            self.has_output.notify_one();
        }
        queues.output.extend_from_slice(message);
    }

    async fn read(self: Arc<Self>, mut reader: impl AsyncRead + Unpin) -> Result<()> {
        let mut received = Vec::with_capacity(64 << 10);
        while reader.read_buf(&mut received).await? > 0 {
            let (messages, _) = received.as_chunks();
            for message in messages {
                if *message == REQUEST {
                    self.send(&mut self.queues.lock(), &RESPONSE);
                } else {
                    let caller = self.queues.lock().callers.pop_front().context("response without a request")?;
                    caller.send(()).ok();
                }
            }
            received.drain(..messages.len() * MESSAGE_BYTES);
        }
        Ok(())
    }

    async fn write(self: Arc<Self>, mut writer: impl AsyncWrite + Unpin) -> Result<()> {
        let mut batch = Vec::new();
        loop {
            self.has_output.notified().await;
            // Lets the other ready tasks add their messages.
            tokio::task::yield_now().await;
            std::mem::swap(&mut batch, &mut self.queues.lock().output);
            writer.write_all(&batch).await?;
            batch.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn round_trips_complete_in_both_directions_when_messages_are_split() {
        let links = <[_; 2]>::from(tokio::io::duplex(MESSAGE_BYTES + 1)).map(|stream| {
            let (link, (reader, writer)) = (Arc::new(Link::default()), tokio::io::split(stream));
            tokio::spawn(Arc::clone(&link).read(reader));
            tokio::spawn(Arc::clone(&link).write(writer));
            link
        });
        let responses: Vec<_> = links.iter().cycle().take(10).map(|link| link.round_trip()).collect();
        for response in responses {
            tokio::time::timeout(std::time::Duration::from_secs(10), response).await.unwrap().unwrap();
        }
    }
}
