//! Streams batch results as JSON, JSON Lines or CSV.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tollgate_api::MessageAnswer;
use tollgate_jobs::BatchId;
use tollgate_jobs::query::{Found, FoundMessage, MAX_PAGE, Query};
use tollgate_node::Node;

use crate::documents;
use crate::error::JobRequestError;

/// A stream of result chunks. An error ends the stream.
pub type ResultStream = BoxStream<'static, Result<Bytes, JobRequestError>>;

/// The export format of batch results.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ResultFormat {
    /// A JSON object with the results in an array under this key.
    Json(&'static str),
    /// One JSON object per line.
    JsonLines,
    /// CSV (RFC 4180) with a header row.
    Csv,
}

/// The CSV column names.
const COLUMNS: [&str; 12] = [
    "message_id",
    "custom_id",
    "status",
    "prompt",
    "result",
    "error_message",
    "provider",
    "model",
    "attempts",
    "input_tokens",
    "output_tokens",
    "cost_micros",
];

impl ResultFormat {
    /// Media type of the results.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Json(_) => "application/json",
            Self::JsonLines => "application/jsonl",
            Self::Csv => "text/csv; charset=utf-8",
        }
    }

    fn head(self) -> Vec<u8> {
        match self {
            Self::Json(list) => format!("{{\"{list}\":[").into_bytes(),
            Self::JsonLines => Vec::new(),
            Self::Csv => csv_row(&COLUMNS.map(str::to_owned)),
        }
    }

    fn tail(self) -> &'static [u8] {
        match self {
            Self::Json(_) => b"]}",
            Self::JsonLines | Self::Csv => b"",
        }
    }

    fn encode(self, answer: &MessageAnswer, is_first: bool) -> Vec<u8> {
        let json = || serde_json::to_vec(answer).expect("a result serializes to JSON");
        match self {
            Self::Json(_) if is_first => json(),
            Self::Json(_) => [b",", &json()[..]].concat(),
            Self::JsonLines => [&json()[..], b"\n"].concat(),
            Self::Csv => csv_row(&cells(answer)),
        }
    }
}

fn cells(answer: &MessageAnswer) -> [String; 12] {
    let text = |text: &Option<String>| csv_text(text.as_deref().unwrap_or_default());
    [
        answer.message_id.clone(),
        csv_text(&answer.custom_id),
        answer.status.clone(),
        text(&answer.prompt),
        text(&answer.result),
        text(&answer.error_message),
        text(&answer.provider),
        text(&answer.model),
        answer.attempts.to_string(),
        answer.input_tokens.to_string(),
        answer.output_tokens.to_string(),
        answer.cost_micros.to_string(),
    ]
}

/// Escapes text that a spreadsheet would interpret as a formula.
pub fn csv_text(text: &str) -> String {
    if text.starts_with(['=', '+', '-', '@', '\t', '\r']) { format!("'{text}") } else { text.to_owned() }
}

/// Encodes one CSV record.
pub fn csv_row(cells: &[String]) -> Vec<u8> {
    let mut writer = csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(Vec::new());
    writer.write_record(cells).expect("writing to a Vec cannot fail");
    writer.into_inner().expect("writing to a Vec cannot fail")
}

/// Encodes a message and its result, or returns `None` to skip it.
pub type MessageEncoder = fn(&FoundMessage) -> Option<Vec<u8>>;

/// Streams a batch's results so far, in message order.
pub(crate) fn results(node: Arc<Node>, batch: BatchId, format: ResultFormat) -> ResultStream {
    let head = stream::once(async move { Ok(Bytes::from(format.head())) });
    let encode = move |found: &FoundMessage| Some(format.encode(&documents::message(found), found.id.index == 0));
    let tail = stream::once(async move { Ok(Bytes::from_static(format.tail())) });
    head.chain(encoded(node, batch, encode)).chain(tail).boxed()
}

/// Streams a batch's messages through `encode`.
pub(crate) fn encoded(
    node: Arc<Node>,
    batch: BatchId,
    encode: impl Fn(&FoundMessage) -> Option<Vec<u8>> + Clone + Send + 'static,
) -> ResultStream {
    let pages = stream::try_unfold(None, move |after| {
        let (node, encode) = (Arc::clone(&node), encode.clone());
        async move {
            let query = Query::Messages { batch, after, most: MAX_PAGE, with_contents: true };
            let Found::Messages(page) = node.query_jobs(batch.group(), query).await? else { return Ok(None) };
            let Some(last) = page.last().map(|message| message.id.index) else { return Ok(None) };
            let encoded: Vec<_> = page.iter().filter_map(encode).collect();
            Ok(Some((Bytes::from(encoded.concat()), Some(last))))
        }
    });
    pages.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_that_spreadsheets_would_run_are_texts() {
        let cells = ["=1+1", "+1", "-1", "@a", "\ta", "a,b", "say \"hi\"", "two\nlines", ""];
        let written = csv_row(&cells.map(csv_text));
        let expected = "'=1+1,'+1,'-1,'@a,'\ta,\"a,b\",\"say \"\"hi\"\"\",\"two\nlines\",\r\n";
        assert_eq!(String::from_utf8_lossy(&written), expected);
    }
}
