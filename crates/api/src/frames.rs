//! The binary protocol of `POST /v1/pipeline`. A frame of requests returns a frame of results in the same order.
//!
//! ```text
//! frame   = version:u8 item*                     version 1, at most 1,000 items
//! request = 0 prefix:text endpoint:text cost:u64 count:u8 (name:text value:text)*      labels sorted by name
//!         | 1 json                               the body of POST /v1/acquire
//! result  = 0 status count:u8 (name:text limit:u64 shard:u32 status)*
//!         | 1 json                               the response to POST /v1/acquire
//!         | 2 json                               a problem document
//! status  = allowed:u8 remaining:u64 retry_after_ms:u64 reset_after_ms:u64
//! text    = length:u8 UTF-8
//! json    = length:u32 UTF-8
//! ```
//!
//! Integers are little-endian. Form 0 covers the common case. Everything else is encoded as JSON, so a new field needs
//! no new version.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{AcquireAnswer, AcquireRequest, Labels, LimitAnswer, MAX_REQUESTS, Problem, parse_json};

/// Media type of a frame.
pub const MEDIA_TYPE: &str = "application/vnd.tollgate.frame";

/// First byte of a frame.
pub const VERSION: u8 = 1;

/// Tags that identify an item's encoding.
const COMPACT: u8 = 0;
const JSON: u8 = 1;
const PROBLEM: u8 = 2;

/// The encoded size of [`CompactStatus`].
const STATUS_BYTES: usize = 25;

/// A malformed frame.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("invalid frame at byte {offset}: {problem}")]
pub struct FrameError {
    offset: usize,
    problem: String,
}

/// The status of a compact result, or of one of its limits. See [`AcquireAnswer`] for their meaning.
#[derive(Clone, Copy, Debug)]
pub struct CompactStatus {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// Units left.
    pub remaining: u64,
    /// Milliseconds until a retry can succeed.
    pub retry_after_ms: u64,
    /// Milliseconds until the bucket is full.
    pub reset_after_ms: u64,
}

/// A limit of a compact result. It counts requests, is enforced, and has decided.
#[derive(Clone, Copy, Debug)]
pub struct CompactLimit<'a> {
    /// The limit's name.
    pub name: &'a str,
    /// The bucket's capacity.
    pub limit: u64,
    /// The bucket's shard.
    pub shard: u32,
    /// The bucket's status.
    pub status: CompactStatus,
}

/// Appends a request to a frame.
#[inline]
pub fn write_request(frame: &mut Vec<u8>, request: &AcquireRequest<'_>) {
    if write_whole(frame, |frame| write_compact_request(frame, request)).is_none() {
        write_json(frame, JSON, request);
    }
}

/// Appends a result to a frame.
pub fn write_result(frame: &mut Vec<u8>, result: &Result<AcquireAnswer, Problem>) {
    match result {
        Ok(answer) => write_answer(frame, answer),
        Err(problem) => write_json(frame, PROBLEM, problem),
    }
}

/// Appends the result of a request that was decided.
pub fn write_answer(frame: &mut Vec<u8>, answer: &AcquireAnswer) {
    if write_compact_answer(frame, answer).is_none() {
        write_json(frame, JSON, answer);
    }
}

/// Appends a compact result without building an [`AcquireAnswer`]. Returns `None`, and appends nothing, if one of the
/// limits is `None` or the result is too large for this form.
#[inline]
pub fn write_compact_result<'a>(
    frame: &mut Vec<u8>,
    status: CompactStatus,
    limits: impl ExactSizeIterator<Item = Option<CompactLimit<'a>>>,
) -> Option<()> {
    write_whole(frame, |frame| {
        let mut head = [COMPACT; STATUS_BYTES + 2];
        head[1..=STATUS_BYTES].copy_from_slice(&status.to_bytes());
        head[STATUS_BYTES + 1] = limits.len().try_into().ok()?;
        frame.extend_from_slice(&head);
        for limit in limits {
            let CompactLimit { name, limit, shard, status } = limit?;
            write_text(frame, name)?;
            let mut tail = [0; 12 + STATUS_BYTES];
            tail[..8].copy_from_slice(&limit.to_le_bytes());
            tail[8..12].copy_from_slice(&shard.to_le_bytes());
            tail[12..].copy_from_slice(&status.to_bytes());
            frame.extend_from_slice(&tail);
        }
        Some(())
    })
}

/// Parses a frame of requests without validating them. The requests borrow their strings from the frame.
///
/// # Errors
/// Fails if the frame is malformed or its version is unsupported.
#[inline]
pub fn read_requests(frame: &[u8]) -> Result<Vec<AcquireRequest<'_>>, FrameError> {
    read_items(frame, |reader| match reader.byte()? {
        COMPACT => reader.request(),
        JSON => reader.json(),
        form => Err(reader.error(format!("unknown request encoding {form}"))),
    })
}

/// Parses a frame of results.
///
/// # Errors
/// Fails if the frame is malformed or its version is unsupported.
#[inline]
pub fn read_results(frame: &[u8]) -> Result<Vec<Result<AcquireAnswer, Problem>>, FrameError> {
    let mut last_name = Arc::from("");
    read_items(frame, |reader| match reader.byte()? {
        COMPACT => reader.answer(&mut last_name).map(Ok),
        JSON => reader.json().map(Ok),
        PROBLEM => reader.json().map(Err),
        form => Err(reader.error(format!("unknown result encoding {form}"))),
    })
}

/// Appends an item, or nothing if `write` cannot encode it.
#[inline]
fn write_whole(frame: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Option<()>) -> Option<()> {
    let start = frame.len();
    let written = write(frame);
    if written.is_none() {
        frame.truncate(start);
    }
    written
}

fn write_json(frame: &mut Vec<u8>, form: u8, item: &impl Serialize) {
    let json = serde_json::to_vec(item).expect("API types always serialize to JSON");
    frame.push(form);
    // A node's body size limit is far below 4 GiB.
    frame.extend(u32::try_from(json.len()).unwrap_or(u32::MAX).to_le_bytes());
    frame.extend(json);
}

fn write_compact_request(frame: &mut Vec<u8>, request: &AcquireRequest<'_>) -> Option<()> {
    let AcquireRequest { prefix, endpoint, labels, cost, costs, wait_ms: 0, limit: None, limits, slice: 0 } = request
    else {
        return None;
    };
    if !costs.is_empty() || !limits.is_empty() {
        return None;
    }

    frame.push(COMPACT);
    write_text(frame, prefix)?;
    write_text(frame, endpoint)?;
    frame.extend(cost.to_le_bytes());
    frame.push(labels.len().try_into().ok()?);
    labels.iter().flat_map(|(name, value)| [name, value]).try_for_each(|text| write_text(frame, text))
}

fn write_compact_answer(frame: &mut Vec<u8>, answer: &AcquireAnswer) -> Option<()> {
    let AcquireAnswer {
        allowed,
        remaining,
        retry_after_ms,
        reset_after_ms,
        ref limits,
        degraded: false,
        reservation: None,
        ttl_ms: None,
        slice: None,
    } = *answer
    else {
        return None;
    };
    let status = CompactStatus { allowed, remaining: remaining?, retry_after_ms: retry_after_ms?, reset_after_ms };
    write_compact_result(frame, status, limits.iter().map(compact_limit))
}

fn compact_limit(answer: &LimitAnswer) -> Option<CompactLimit<'_>> {
    let LimitAnswer {
        ref name,
        allowed,
        limit,
        remaining,
        retry_after_ms,
        reset_after_ms,
        shard,
        unit: None,
        used: None,
        shadow: false,
        undecided: false,
    } = *answer
    else {
        return None;
    };
    let status = CompactStatus { allowed, remaining, retry_after_ms: retry_after_ms?, reset_after_ms };
    Some(CompactLimit { name, limit, shard, status })
}

impl CompactStatus {
    #[inline]
    fn to_bytes(self) -> [u8; STATUS_BYTES] {
        let numbers = [self.remaining, self.retry_after_ms, self.reset_after_ms].map(u64::to_le_bytes);
        let mut bytes = [self.allowed.into(); STATUS_BYTES];
        bytes[1..].copy_from_slice(numbers.as_flattened());
        bytes
    }
}

#[inline]
fn write_text(frame: &mut Vec<u8>, text: &str) -> Option<()> {
    frame.push(text.len().try_into().ok()?);
    frame.extend_from_slice(text.as_bytes());
    Some(())
}

fn read_items<'a, T>(
    frame: &'a [u8],
    mut read_item: impl FnMut(&mut Reader<'a>) -> Result<T, FrameError>,
) -> Result<Vec<T>, FrameError> {
    let mut reader = Reader { rest: frame, frame_bytes: frame.len() };
    let version = reader.byte()?;
    if version != VERSION {
        return Err(reader.error(format!("version {version} is unknown: use version {VERSION}, or JSON")));
    }

    let mut items = Vec::new();
    while !reader.rest.is_empty() {
        if items.len() == MAX_REQUESTS {
            return Err(reader.error(format!("more than {MAX_REQUESTS} items")));
        }
        items.push(read_item(&mut reader)?);
    }
    Ok(items)
}

/// The unread part of a frame.
struct Reader<'a> {
    rest: &'a [u8],
    frame_bytes: usize,
}

impl<'a> Reader<'a> {
    #[inline]
    fn request(&mut self) -> Result<AcquireRequest<'a>, FrameError> {
        let (prefix, endpoint, cost, count) = (self.text()?, self.text()?, self.number()?, self.byte()?);
        let mut labels = Vec::with_capacity(count.into());
        for _ in 0..count {
            labels.push((Cow::Borrowed(self.text()?), Cow::Borrowed(self.text()?)));
        }
        let labels = Labels::from_sorted(labels).ok_or_else(|| self.error("labels are unsorted or repeated"))?;
        Ok(AcquireRequest { prefix: prefix.into(), labels, cost, ..AcquireRequest::new(endpoint) })
    }

    fn answer(&mut self, last_name: &mut Arc<str>) -> Result<AcquireAnswer, FrameError> {
        Ok(AcquireAnswer {
            allowed: self.byte()? == 1,
            remaining: Some(self.number()?),
            retry_after_ms: Some(self.number()?),
            reset_after_ms: self.number()?,
            limits: (0..self.byte()?).map(|_| self.limit(last_name)).collect::<Result<_, _>>()?,
            degraded: false,
            reservation: None,
            ttl_ms: None,
            slice: None,
        })
    }

    fn limit(&mut self, last_name: &mut Arc<str>) -> Result<LimitAnswer, FrameError> {
        // Most results of a frame name the same limit, and share one allocation of its name.
        let name = self.text()?;
        if **last_name != *name {
            *last_name = name.into();
        }

        Ok(LimitAnswer {
            name: Arc::clone(last_name),
            limit: self.number()?,
            shard: u32::from_le_bytes(self.array()?),
            allowed: self.byte()? == 1,
            remaining: self.number()?,
            retry_after_ms: Some(self.number()?),
            reset_after_ms: self.number()?,
            unit: None,
            used: None,
            shadow: false,
            undecided: false,
        })
    }

    fn json<T: Deserialize<'a>>(&mut self) -> Result<T, FrameError> {
        let length = u32::from_le_bytes(self.array()?);
        parse_json(self.bytes(length as usize)?).map_err(|error| self.error(error.to_string()))
    }

    #[inline]
    fn text(&mut self) -> Result<&'a str, FrameError> {
        let length = self.byte()?;
        str::from_utf8(self.bytes(length.into())?).map_err(|_| self.error("string is not UTF-8"))
    }

    #[inline]
    fn number(&mut self) -> Result<u64, FrameError> {
        self.array().map(u64::from_le_bytes)
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, FrameError> {
        self.array().map(u8::from_le_bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        Ok(self.bytes(N)?.try_into().expect("the slice has the requested length"))
    }

    #[inline]
    fn bytes(&mut self, length: usize) -> Result<&'a [u8], FrameError> {
        self.rest.split_off(..length).ok_or_else(|| self.error("frame is truncated"))
    }

    #[cold]
    fn error(&self, problem: impl Into<String>) -> FrameError {
        FrameError { offset: self.frame_bytes - self.rest.len(), problem: problem.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &[u8] = b"\x01\x00\x03app\x01e\x02\0\0\0\0\0\0\0\x01\x04user\x0242";

    #[test]
    fn a_request_has_the_documented_bytes() {
        let request = parse_json(br#"{"endpoint": "e", "cost": 2, "labels": {"user": "42"}}"#).expect("a request");
        let mut frame = vec![VERSION];
        write_request(&mut frame, &request);
        assert_eq!(frame, REQUEST);
        assert_eq!(read_requests(REQUEST), Ok(vec![request]));
    }

    #[test]
    fn a_malformed_frame_is_refused_with_the_place_and_the_cause() {
        let too_many = [REQUEST, &REQUEST[1..].repeat(MAX_REQUESTS)].concat();
        for (frame, expected) in [
            (&b""[..], "0: frame is truncated"),
            (b"{}", "1: version 123 is unknown: use version 1, or JSON"),
            (b"\x01\x02", "2: unknown request encoding 2"),
            (b"\x01\x00\x01\xff", "4: string is not UTF-8"),
            (b"\x01\x01\xff\xff\xff\xff{}", "6: frame is truncated"),
            (b"\x01\x00\x00\x00\0\0\0\0\0\0\0\0\x02\x01a\x00\x01a\x00", "19: labels are unsorted or repeated"),
            (&too_many, "24001: more than 1000 items"),
        ] {
            let error = read_requests(frame).expect_err(expected);
            assert_eq!(error.to_string(), format!("invalid frame at byte {expected}"));
        }
        assert!((2..REQUEST.len()).all(|length| read_requests(&REQUEST[..length]).is_err()));
    }
}
