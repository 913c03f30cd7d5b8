//! Uploads of batches as a single JSON document, which may exceed what a node keeps in memory.
//!
//! Settings may follow the messages, so the document is received whole, spooled to an anonymous temporary file if it is large, and parsed twice:
//! for the settings first, and then for the messages, one at a time.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufReader, Read, Seek, Write};
use std::rc::Rc;

use crate::respond::{ProblemResponse, bad_field, problem};
use axum::extract::Request;
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use tempfile::SpooledTempFile;
use tokio::sync::mpsc;
use tollgate_api::{BodyError, JobMessage, Problem, parse_json, parse_value};
use tollgate_job_service::{JobDesk, Upload};

use super::lines::MAX_LINE_BYTES;
use super::problems::refused;
use super::upload::{Digest, checked_part, within, within_time};

/// Maximum size of a document in memory. Larger documents are spooled to a file.
const IN_MEMORY: usize = 1 << 20;

/// Maximum size of the batch settings. Parsing can multiply their memory use.
const MAX_FRAME: usize = 1 << 20;

/// Size limit of a message.
const MAX_MESSAGE: usize = MAX_LINE_BYTES;

/// Number of messages that the parser may read ahead of the upload.
const READ_AHEAD: usize = 2;

/// Disk space that uploads must leave free, mainly for the Raft log.
const RESERVED_BYTES: u64 = 256 << 20;

/// A document that was received.
pub(super) struct Document {
    file: SpooledTempFile,
    digest: Digest,
    /// The field with the messages.
    list: &'static str,
}

impl Document {
    /// Receives a request body. `list` names the field that contains the messages.
    pub(super) async fn receive(desk: &JobDesk, request: Request, list: &'static str) -> Result<Self, ProblemResponse> {
        let mut parts = request.into_body().into_data_stream();
        let mut file = SpooledTempFile::new_in(IN_MEMORY, desk.folder());
        let (mut hasher, mut waiting, mut total) = (blake3::Hasher::new(), BytesMut::new(), 0);
        while let Some(part) = within_time(parts.next()).await? {
            let part = checked_part(part, &mut total)?;
            hasher.update(&part);
            waiting.extend_from_slice(&part);
            if waiting.len() >= IN_MEMORY {
                file = written(desk, file, waiting.split().freeze()).await?;
            }
        }
        file = written(desk, file, waiting.freeze()).await?;
        Ok(Self { file, digest: *hasher.finalize().as_bytes(), list })
    }

    /// Parses the batch settings, skipping the messages.
    pub(super) async fn read_frame<T: DeserializeOwned>(&mut self) -> Result<T, ProblemResponse> {
        let (mut file, list) = (std::mem::replace(&mut self.file, SpooledTempFile::new(0)), self.list);
        let (file, frame) = blocking(move || {
            let frame = read(&mut file, list, &mut |_| Ok(()));
            (file, frame)
        })
        .await;
        self.file = file;
        let frame = frame?.ok_or_else(|| bad_field(list, "is missing"))?;
        parse_json(Value::Object(frame).to_string().as_bytes()).map_err(|error| Problem::from(error).into())
    }

    /// Adds the messages to `upload`. Returns the hash of the document.
    pub(super) async fn upload<T>(self, upload: &mut Upload) -> Result<Digest, ProblemResponse>
    where
        T: DeserializeOwned + Into<JobMessage> + Send + 'static,
    {
        let Self { mut file, digest, list } = self;
        let (sender, mut messages) = mpsc::channel(READ_AHEAD);
        let reading = blocking(move || read(&mut file, list, &mut forward::<T>(list, sender)));
        // This future owns the receiver, so a rejected message closes the channel and stops the parser.
        let taking = async move {
            let mut index = 0;
            while let Some(message) = messages.recv().await {
                let message: T = message.map_err(Problem::from)?;
                upload.push(message.into()).await.map_err(|error| refused(within(error, list, index)))?;
                index += 1;
            }
            Ok::<_, ProblemResponse>(())
        };
        let (read, taken) = futures::join!(reading, taking);
        taken?;
        read?;
        Ok(digest)
    }
}

#[expect(clippy::disallowed_methods, reason = "the HTTP API is not simulated")]
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("reading and writing files does not panic")
}

async fn written(desk: &JobDesk, mut file: SpooledTempFile, bytes: Bytes) -> Result<SpooledTempFile, ProblemResponse> {
    let folder = desk.folder().to_owned();
    let written = blocking(move || {
        file.write_all(&bytes)?;
        if file.is_rolled() {
            let disk = rustix::fs::statvfs(&folder)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < RESERVED_BYTES {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        Ok(file)
    })
    .await;
    written.map_err(|error: io::Error| {
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let status = if is_full { StatusCode::INSUFFICIENT_STORAGE } else { StatusCode::SERVICE_UNAVAILABLE };
        problem(status, format!("failed to store the upload, so nothing was submitted: {error}")).into()
    })
}

/// Error of reading a document.
#[derive(Debug, PartialEq)]
enum ReadError {
    /// Invalid JSON, or JSON of the wrong shape.
    Wrong(BodyError),
    /// A message or the settings exceed their size limit.
    TooLarge,
    /// I/O error of the temporary file.
    File(String),
}

impl From<ReadError> for ProblemResponse {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Wrong(error) => Problem::from(error).into(),
            ReadError::TooLarge => {
                let (message, frame) = (MAX_MESSAGE >> 20, MAX_FRAME >> 20);
                let detail = format!("a message exceeds {message} MiB, or the batch settings exceed {frame} MiB");
                Problem::new(413, "Content Too Large", detail).into()
            }
            ReadError::File(error) => problem(StatusCode::SERVICE_UNAVAILABLE, error).into(),
        }
    }
}

/// The remaining byte budget for the current part of a document.
#[derive(Clone)]
struct Budget(Rc<Cell<usize>>);

impl Budget {
    fn renew(&self, bytes: usize) {
        self.0.set(bytes);
    }
}

/// A reader that fails when its budget is exhausted.
struct Budgeted<R> {
    reader: R,
    budget: Budget,
}

impl<R: Read> Read for Budgeted<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(bytes)?;
        let left = self.budget.0.get().checked_sub(read).ok_or(io::ErrorKind::FileTooLarge)?;
        self.budget.0.set(left);
        Ok(read)
    }
}

/// A callback for each message. Returning an error stops the parser.
type TakeMessage<'a> = dyn FnMut(Box<RawValue>) -> Result<(), &'static str> + 'a;

/// Parses a document from its beginning, and passes each message of the field `list` on. Returns the other fields; `None` if there is no list.
fn read(
    file: &mut SpooledTempFile,
    list: &'static str,
    take: &mut TakeMessage<'_>,
) -> Result<Option<Map<String, Value>>, ReadError> {
    let budget = Budget(Rc::new(Cell::new(MAX_FRAME)));
    let parsed = file.rewind().map_err(serde_json::Error::io).and_then(|()| {
        let reader = Budgeted { reader: BufReader::new(file), budget: budget.clone() };
        let mut deserializer = serde_json::Deserializer::from_reader(reader);
        let fields = deserializer.deserialize_map(Fields { list, budget, take })?;
        deserializer.end().map(|()| fields)
    });
    parsed.map_err(|error: serde_json::Error| match error.io_error_kind() {
        Some(io::ErrorKind::FileTooLarge) => ReadError::TooLarge,
        Some(_) => ReadError::File(error.to_string()),
        None => ReadError::Wrong(BodyError::from(&error)),
    })
}

/// Parses each message of the field `list`, and sends it.
fn forward<T: DeserializeOwned>(
    list: &'static str,
    sender: mpsc::Sender<Result<T, BodyError>>,
) -> impl FnMut(Box<RawValue>) -> Result<(), &'static str> {
    let mut index = 0;
    move |message| {
        let parsed = parse_value(message.get().as_bytes(), &format!("{list}[{index}]"));
        index += 1;
        sender.blocking_send(parsed).map_err(|_| "the upload was aborted")
    }
}

/// Visitor of a document: see [`read`].
struct Fields<'a, 'b> {
    list: &'static str,
    budget: Budget,
    take: &'a mut TakeMessage<'b>,
}

impl<'de> Visitor<'de> for Fields<'_, '_> {
    type Value = Option<Map<String, Value>>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "an object with `{}`", self.list)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut fields, mut has_list) = (Map::new(), false);
        while let Some(name) = map.next_key::<String>()? {
            let is_repeated = if name == self.list {
                map.next_value_seed(List(&self.budget, self.take))?;
                std::mem::replace(&mut has_list, true)
            } else {
                fields.insert(name.clone(), map.next_value()?).is_some()
            };
            if is_repeated {
                return Err(de::Error::custom(format!("duplicate field `{name}`")));
            }
        }
        Ok(has_list.then_some(fields))
    }
}

/// Visitor of the list of messages, each of which has a budget of its own.
struct List<'a, 'b>(&'a Budget, &'a mut TakeMessage<'b>);

impl<'de> DeserializeSeed<'de> for List<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for List<'_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of messages")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut messages: A) -> Result<(), A::Error> {
        let Self(budget, take) = self;
        budget.renew(MAX_MESSAGE);
        while let Some(message) = messages.next_element()? {
            take(message).map_err(de::Error::custom)?;
            budget.renew(MAX_MESSAGE);
        }
        budget.renew(MAX_FRAME);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Fields = Option<Map<String, Value>>;

    fn read_all(text: &str) -> (Result<Fields, ReadError>, Result<Vec<String>, ReadError>) {
        let mut file = SpooledTempFile::new(4);
        file.write_all(text.as_bytes()).expect("a temporary file can be written");
        let frame = read(&mut file, "messages", &mut |_| Ok(()));
        let (sender, mut messages) = mpsc::channel(9);
        let read = read(&mut file, "messages", &mut forward::<String>("messages", sender));
        let texts = std::iter::from_fn(|| messages.blocking_recv()).collect::<Result<_, _>>().map_err(ReadError::Wrong);
        (frame, read.and(texts))
    }

    #[test]
    fn messages_are_told_from_what_stands_around_them() {
        let (frame, messages) = read_all(r#"{"priority": 1, "messages": ["a", "b"], "metadata": {"messages": 7}}"#);
        let frame = frame.map(|frame| frame.map(Value::Object));
        assert_eq!(frame, Ok(Some(serde_json::json!({"priority": 1, "metadata": {"messages": 7}}))));
        assert_eq!(messages, Ok(vec!["a".to_owned(), "b".to_owned()]));
        assert_eq!(read_all("{}"), (Ok(None), Ok(Vec::new())));
    }

    #[test]
    fn errors_name_what_is_wrong_and_quote_little() {
        let wrong = |text: &str| {
            let (frame, messages) = read_all(text);
            match frame.err().or(messages.err()) {
                Some(ReadError::Wrong(error)) => error.to_string(),
                other => panic!("{other:?}"),
            }
        };
        for (text, expected) in [
            (r#"{"messages": ["a", 7]}"#, "messages[1]: invalid type: integer `7`"),
            (r#"{"messages": {"messages": ["a"]}}"#, "expected a list of messages"),
            (r#"{"messages": ["a"], "messages": ["b"]}"#, "duplicate field `messages`"),
            (r#"["a"]"#, "an object with `messages`"),
            (r#"{"messages": ["a"]} x"#, "the body is not JSON: trailing characters"),
            (r#"{"messages": ["a""#, "the body is not JSON: EOF"),
        ] {
            let error = wrong(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(wrong(&format!("{{\"messages\": \"{}\"}}", "x".repeat(100_000))).len() < 1_000);
    }

    #[test]
    fn no_part_of_a_document_takes_more_memory_than_it_may() {
        let message = |bytes| format!("{{\"messages\": [\"a\", \"{}\"]}}", "x".repeat(bytes));
        let frame = |bytes| format!("{{\"messages\": [\"a\"], \"metadata\": \"{}\"}}", "x".repeat(bytes));
        assert!(read_all(&message(MAX_MESSAGE - 100)).1.is_ok());
        assert_eq!(read_all(&message(MAX_MESSAGE)).0, Err(ReadError::TooLarge));
        assert!(read_all(&frame(MAX_FRAME - 100)).0.is_ok());
        assert_eq!(read_all(&frame(MAX_FRAME)).0, Err(ReadError::TooLarge));
    }
}
