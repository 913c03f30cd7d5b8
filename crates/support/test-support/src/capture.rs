//! A mock server for all alert receivers. It records requests and sends scripted responses.
#![expect(clippy::disallowed_types, reason = "a server is made of sockets")]

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::Message;

/// How the server responds to a request.
#[derive(Clone, Copy, Debug)]
pub enum Answering {
    /// Responds with success.
    Fine,
    /// Responds with success after this delay.
    Late(Duration),
    /// Responds with this status, headers and body. Each header ends with a line break.
    Says(u16, &'static str, &'static str),
    /// Responds with this status, and echoes the request in the body.
    Echoes(u16),
    /// Never responds.
    Holds,
    /// Closes the connection.
    HangsUp,
}

/// A request as it arrived.
#[derive(Clone, Debug)]
pub struct Seen {
    /// When it arrived.
    pub at: Instant,
    /// The node that sent it.
    pub node: usize,
    /// The receiver that it was for, by its name in the configuration.
    pub receiver: String,
    /// The request line and the headers.
    pub head: String,
    /// The body as it came.
    pub text: String,
    /// The body as JSON, or null if it is not valid JSON.
    pub body: Value,
    /// True if the server acknowledged the request.
    pub is_taken: bool,
}

/// The mock server, which stops when dropped. Paths start with `/n<node>/<receiver>` to identify both parties.
pub struct Capture {
    /// The port that it listens on.
    pub port: u16,
    shared: Arc<Shared>,
    accepting: JoinHandle<()>,
}

#[derive(Default)]
struct Shared {
    seen: Mutex<Vec<Seen>>,
    /// The scripted responses of each receiver. The last one repeats.
    answers: Mutex<BTreeMap<String, VecDeque<Answering>>>,
    is_deaf: AtomicBool,
    /// The number of connections that were accepted and never read.
    unread: AtomicUsize,
}

impl Capture {
    /// Listens on all addresses, so that nodes in other network namespaces reach it.
    pub async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).await.expect("there is a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let shared = Arc::new(Shared::default());
        let accepting = tokio::spawn(accept(listener, Arc::clone(&shared)));
        Self { port, shared, accepting }
    }

    /// Sets a receiver's next responses. The last one repeats.
    pub fn answers(&self, receiver: &str, answers: &[Answering]) {
        self.shared.answers().insert(receiver.to_owned(), answers.iter().copied().collect());
    }

    /// While set, the server accepts new connections but never reads from them.
    pub fn is_deaf(&self, is_deaf: bool) {
        self.shared.is_deaf.store(is_deaf, Ordering::Relaxed);
    }

    /// The number of connections that were accepted and never read.
    pub fn unread(&self) -> usize {
        self.shared.unread.load(Ordering::Relaxed)
    }

    /// All recorded requests, in order.
    pub fn seen(&self) -> Vec<Seen> {
        self.shared.seen().clone()
    }

    /// The requests to one receiver, in order.
    pub fn seen_by(&self, receiver: &str) -> Vec<Seen> {
        self.seen().into_iter().filter(|seen| seen.receiver == receiver).collect()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl Shared {
    fn seen(&self) -> MutexGuard<'_, Vec<Seen>> {
        self.seen.lock()
    }

    fn answers(&self) -> MutexGuard<'_, BTreeMap<String, VecDeque<Answering>>> {
        self.answers.lock()
    }

    fn next_answer(&self, receiver: &str) -> Answering {
        let mut answers = self.answers();
        let Some(answers) = answers.get_mut(receiver) else { return Answering::Fine };
        let next = if answers.len() > 1 { answers.pop_front() } else { answers.front().copied() };
        next.unwrap_or(Answering::Fine)
    }

    /// Remembers a request and returns its number.
    fn remember(&self, seen: Seen) -> usize {
        let mut all = self.seen();
        all.push(seen);
        all.len() - 1
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((connection, _)) = listener.accept().await {
        let shared = Arc::clone(&shared);
        connections.spawn(async move {
            if shared.is_deaf.load(Ordering::Relaxed) {
                shared.unread.fetch_add(1, Ordering::Relaxed);
                pending::<()>().await;
            }
            // Some tests disconnect the sender during a request.
            drop(serve(connection, &shared).await);
        });
    }
}

/// Serves one request; each connection has only one.
async fn serve(mut connection: TcpStream, shared: &Shared) -> std::io::Result<()> {
    let (head, body) = read_request(&mut connection).await?;
    let path = head.split_whitespace().nth(1).unwrap_or_default().to_owned();
    let mut parts = path.trim_start_matches("/n").split('/');
    let node = parts.next().and_then(|node| node.parse().ok()).unwrap_or(0);
    let receiver = parts.next().unwrap_or_default().to_owned();
    // A node queries Alertmanager before it resolves an alert. That query is not a notification.
    if head.starts_with("GET ") {
        return write(&mut connection, 200, "", b"[]").await;
    }
    let answering = shared.next_answer(&receiver);
    let echo = [head.as_bytes(), &body].concat();
    let text = String::from_utf8_lossy(&body).into_owned();
    let body = serde_json::from_str(&text).unwrap_or_default();
    let seen = Seen { at: Instant::now(), node, receiver: receiver.clone(), head, text, body, is_taken: false };
    let number = shared.remember(seen);
    let (status, said) = if receiver == "pagerduty" { (202, "{}") } else { (200, "ok") };
    match answering {
        Answering::Holds => pending().await,
        Answering::HangsUp => return Ok(()),
        Answering::Says(status, headers, body) => {
            return write(&mut connection, status, headers, body.as_bytes()).await;
        }
        Answering::Echoes(status) => return write(&mut connection, status, "", &echo).await,
        Answering::Late(pause) => sleep(pause).await,
        Answering::Fine => {}
    }
    write(&mut connection, status, "", said.as_bytes()).await?;
    shared.seen()[number].is_taken = true;
    Ok(())
}

async fn write(connection: &mut TcpStream, status: u16, headers: &str, body: &[u8]) -> std::io::Result<()> {
    let length = body.len();
    let head = format!("HTTP/1.1 {status} Said\r\ncontent-length: {length}\r\nconnection: close\r\n{headers}\r\n");
    connection.write_all(&[head.as_bytes(), body].concat()).await
}

async fn read_request(connection: &mut TcpStream) -> std::io::Result<(String, Vec<u8>)> {
    let mut request = Vec::new();
    loop {
        if connection.read_buf(&mut request).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(Message { head, body }) = Message::first_of(&request) {
            return Ok((head.to_owned(), body.to_vec()));
        }
    }
}
