//! An open-loop load generator for high rates. It counts latency from the time a request was due.
//!
//! A thread sends, because tokio's timers would add up to a millisecond to each latency and hide shorter stalls.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a load generator takes real time")]

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tollgate_test_support::Message;

use super::generator::{TIMEOUT, block_on};
use super::keys::Keys;
use super::requests::{self, Request};
use super::responses::Format;
use super::workload::Workload;
use crate::process::Server;

/// Sends single decisions over its connections in turn. A request is pipelined if the previous response is late.
pub(crate) struct OpenLoop {
    connections: Vec<TcpStream>,
    request: Request,
    keys: Keys,
    per_second: u32,
}

impl OpenLoop {
    pub(crate) fn connect(server: &Server, workload: &Workload, per_second: u32) -> Result<Self> {
        let connect = |_| {
            let stream = TcpStream::connect(server.address())?;
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            Ok(stream)
        };
        let connections = (0..workload.connections()).map(connect).collect::<Result<_>>()?;
        Ok(Self { connections, request: requests::tollgate(workload), keys: Keys::new(workload.users), per_second })
    }

    /// Sends for `length`, and returns the latency of every request.
    pub(crate) fn run(&mut self, length: Duration) -> Result<Vec<Duration>> {
        let readers = self.connections.iter().map(TcpStream::try_clone).collect::<Result<Vec<_>, _>>()?;
        let (format, interval) = (self.request.response, Duration::from_secs(1) / self.per_second);

        // The delay keeps the start of the thread and the runtime out of the first latencies.
        let start = Instant::now() + Duration::from_millis(3);
        let schedule = (0..(length * self.per_second).as_secs() as u32).map(move |number| start + interval * number);
        std::thread::scope(|scope| {
            let sender = scope.spawn(|| self.send(schedule.clone()));
            let latencies = block_on(async {
                let (mut tasks, count) = (JoinSet::new(), readers.len());
                for (index, reader) in readers.into_iter().enumerate() {
                    let due = (index as u32..schedule.len() as u32)
                        .step_by(count)
                        .map(move |number| start + interval * number);
                    tasks.spawn_local(receive(tokio::net::TcpStream::from_std(reader)?, format, due));
                }
                let results = timeout(TIMEOUT, tasks.join_all()).await.context("no response")?;
                Ok(results.into_iter().collect::<Result<Vec<_>>>()?.concat())
            });
            sender.join().map_err(|_| anyhow!("the sender panicked"))?.and(latencies)
        })
    }

    fn send(&mut self, schedule: impl Iterator<Item = Instant>) -> Result<()> {
        for (due, mut connection) in schedule.zip(self.connections.iter().cycle()) {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            connection
                .write_all(self.request.template.fill(|| self.keys.draw()))
                .context("failed to send on schedule")?;
        }
        Ok(())
    }
}

async fn receive(
    mut stream: impl AsyncRead + Unpin,
    format: Format,
    schedule: impl Iterator<Item = Instant>,
) -> Result<Vec<Duration>> {
    let (mut latencies, mut received) = (Vec::new(), Vec::with_capacity(4 << 10));
    for due in schedule {
        let length = loop {
            if let Some(message) = Message::first_of(&received) {
                let outcome = format.http_outcome(&message, 1)?;
                ensure!(outcome.failures.is_empty(), "a request got no decision: {}", outcome.failures);
                ensure!(outcome.denials == 0, "a request was denied");
                break message.head.len() + "\r\n\r\n".len() + message.body.len();
            }
            ensure!(stream.read_buf(&mut received).await? > 0, "the server closed the connection");
        };
        latencies.push(due.elapsed());
        received.drain(..length);
    }
    Ok(latencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stall_counts_for_every_request_that_was_due() {
        let responses = "HTTP/1.1 200 OK\r\ncontent-length: 16\r\n\r\n{\"allowed\":true}".repeat(2);
        let delays = [2, 1, 0].map(Duration::from_secs);
        let schedule = delays.map(|delay| Instant::now() - delay);
        let receive = |count| receive(responses.as_bytes(), Format::Throttlecrab, schedule.into_iter().take(count));

        let latencies = receive(2).await.unwrap();
        assert!(latencies[0] >= delays[0] && latencies[1] >= delays[1], "{latencies:?}");
        assert!(receive(3).await.is_err(), "a response is missing");
    }
}
