//! A blocking Redis protocol client that can also send malformed input.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

/// Long enough for debug builds on an overloaded machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A connection that decodes replies to JSON. An error is a string that starts with `-`.
pub struct RespClient(BufReader<TcpStream>);

impl RespClient {
    /// Connects to a host and port.
    pub fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).expect("the server listens");
        stream.set_read_timeout(Some(TIMEOUT)).and(stream.set_nodelay(true)).expect("the options are valid");
        Self(BufReader::new(stream))
    }

    /// Encodes a command whose words are separated by spaces.
    pub fn encode(command: &str) -> String {
        let words: Vec<_> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        format!("*{}\r\n{}", words.len(), words.concat())
    }

    /// The underlying socket.
    pub fn socket(&self) -> &TcpStream {
        self.0.get_ref()
    }

    /// Sends raw bytes.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.socket().write_all(bytes.as_ref()).expect("the server reads");
    }

    /// Sends a command and returns its reply.
    pub fn call(&mut self, command: &str) -> Value {
        self.pipeline(&[command]).remove(0)
    }

    /// Sends commands in one write and returns their replies.
    pub fn pipeline(&mut self, commands: &[impl AsRef<str>]) -> Vec<Value> {
        self.send(commands.iter().map(|command| Self::encode(command.as_ref())).collect::<String>());
        commands.iter().map(|_| self.reply()).collect()
    }

    /// Sends a command on a new connection. Returns `None` if that closes first, as when the node becomes unready.
    pub fn call_once(address: &str, command: &str) -> Option<Value> {
        let mut client = Self::connect(address);
        client.send(Self::encode(command));
        client.try_reply().ok()
    }

    /// Reads a reply that must arrive.
    pub fn reply(&mut self) -> Value {
        self.try_reply().expect("the server replies")
    }

    /// Returns whether the server closes the connection without another reply.
    pub fn is_closed(&mut self) -> bool {
        self.try_reply().is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock)
    }

    /// Reads a reply.
    ///
    /// # Errors
    /// Fails if the connection closes or times out.
    pub fn try_reply(&mut self) -> io::Result<Value> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let line = line.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(match (&line[..1], line[1..].parse::<i64>()) {
            ("-", _) => line.into(),
            ("+", _) => line[1..].into(),
            (":", Ok(number)) => number.into(),
            ("_", _) | ("$", Ok(-1)) => Value::Null,
            ("$", Ok(length)) => {
                let mut bytes = vec![0; length as usize + 2];
                self.0.read_exact(&mut bytes)?;
                String::from_utf8_lossy(&bytes[..length as usize]).into()
            }
            ("*" | ">", Ok(length)) => (0..length).map(|_| self.try_reply()).collect::<io::Result<_>>()?,
            ("%", Ok(length)) => {
                let entry = |_| Ok((self.try_reply()?.as_str().unwrap_or_default().to_owned(), self.try_reply()?));
                Value::Object((0..length).map(entry).collect::<io::Result<_>>()?)
            }
            _ => panic!("malformed reply: {line:?}"),
        })
    }
}
