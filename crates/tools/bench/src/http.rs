//! A blocking HTTP client for setting up and inspecting nodes outside the measured load.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tollgate_test_support::Message;

/// The connect and read timeout.
const DEADLINE: Duration = Duration::from_secs(5);

/// Sends a request and returns the response body, or `Null` if it is not JSON.
///
/// # Errors
/// No response arrives within five seconds, or its status is neither 2xx nor 429.
pub(crate) fn ask(address: SocketAddr, method: &str, path: &str, body: &str) -> Result<Value> {
    ask_with(address, (method, path), "application/json", body)
}

/// The same with a body of another media type.
///
/// # Errors
/// See [`ask`].
pub(crate) fn ask_with(
    address: SocketAddr,
    (method, path): (&str, &str),
    media_type: &str,
    body: &str,
) -> Result<Value> {
    Ok(serde_json::from_slice(&response_body(address, (method, path), media_type, body)?).unwrap_or_default())
}

/// The sum of all series of a node's metric; 0 if it has none yet.
pub(crate) fn metric(address: SocketAddr, name: &str) -> Result<f64> {
    Metrics::scrape(address)?.sum(name)
}

/// A node's metrics at one time.
pub(crate) struct Metrics(String);

impl Metrics {
    pub(crate) fn scrape(address: SocketAddr) -> Result<Self> {
        Ok(Self(String::from_utf8(response_body(address, ("GET", "/metrics"), "text/plain", "")?)?))
    }

    /// See [`metric`].
    pub(crate) fn sum(&self, name: &str) -> Result<f64> {
        let series = self.0.lines().filter(|line| line.split([' ', '{']).next() == Some(name));
        series.map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<f64>()?)).sum()
    }
}

fn response_body(address: SocketAddr, (method, path): (&str, &str), media_type: &str, body: &str) -> Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&address, DEADLINE)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: {media_type}\r\ncontent-length: {length}\r\n\r\n"
    );

    stream.write_all(head.as_bytes())?;
    stream.write_all(body.as_bytes())?;

    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let answer = Message::first_of(&answer).context("the node closed the connection")?;

    // A denial is a valid result.
    let is_fine = answer.status().is_some_and(|status| status.starts_with('2') || status == "429");
    ensure!(is_fine, "{method} {path}: {}\n{:.300}", answer.head, String::from_utf8_lossy(answer.body));
    Ok(answer.body.to_vec())
}
