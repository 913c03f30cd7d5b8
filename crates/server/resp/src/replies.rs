//! Encodes replies in RESP2 or RESP3.

use tollgate_api_service::ApiService;
use tollgate_telemetry::{Front, FrontError};

use crate::error::CommandError;

/// A buffer of encoded replies.
#[derive(Default)]
pub(crate) struct Replies {
    pub(crate) bytes: Vec<u8>,
    /// True after `HELLO 3`.
    pub(crate) is_resp3: bool,
    /// Set when a command fails because the node could not decide it.
    pub(crate) has_unavailable: bool,
}

impl Replies {
    pub(crate) fn status(&mut self, text: &str) {
        self.bytes.push(b'+');
        self.line(text.as_bytes());
    }

    /// Writes a script's status. A line break in it would end the reply early.
    pub(crate) fn untrusted_status(&mut self, text: &str) {
        self.bytes.push(b'+');
        self.bytes.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
        self.line(b"");
    }

    /// Writes an error, and counts it in the metrics unless it is expected.
    #[cold]
    pub(crate) fn error(&mut self, api_service: &ApiService, error: &CommandError) {
        if !error.is_expected {
            api_service.telemetry().protocols().error(Front::Resp, error.kind);
        }
        self.has_unavailable |= error.kind == FrontError::Unavailable;

        // A line break in a quoted argument would end the reply early.
        self.bytes.push(b'-');
        self.line(error.message.replace(char::is_control, " ").as_bytes());
    }

    /// Writes an amount, saturating at the largest integer of the protocol.
    pub(crate) fn amount(&mut self, amount: u64) {
        self.integer(i64::try_from(amount).unwrap_or(i64::MAX));
    }

    #[inline]
    pub(crate) fn integer(&mut self, value: i64) {
        self.number(b':', value);
    }

    /// Writes an array of integers.
    #[inline]
    pub(crate) fn integers(&mut self, values: &[i64]) {
        self.array(values.len());
        values.iter().for_each(|value| self.integer(*value));
    }

    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        self.number(b'$', bytes.len() as i64);
        self.line(bytes);
    }

    /// Writes consecutive bulk strings.
    pub(crate) fn texts(&mut self, texts: &[&str]) {
        texts.iter().for_each(|text| self.bulk(text.as_bytes()));
    }

    pub(crate) fn null(&mut self) {
        self.line(if self.is_resp3 { b"_" } else { b"$-1" });
    }

    /// Starts an array. The caller writes its elements.
    #[inline]
    pub(crate) fn array(&mut self, length: usize) {
        self.number(b'*', length as i64);
    }

    pub(crate) fn boolean(&mut self, value: bool) {
        if self.is_resp3 { self.line(if value { b"#t" } else { b"#f" }) } else { self.integer(value.into()) }
    }

    /// Writes a floating-point number that is already formatted.
    pub(crate) fn double(&mut self, text: &str) {
        if self.is_resp3 { self.line(format!(",{text}").as_bytes()) } else { self.bulk(text.as_bytes()) }
    }

    /// Starts a message of a subscription. The caller writes its elements.
    pub(crate) fn push(&mut self, length: usize) {
        self.number(if self.is_resp3 { b'>' } else { b'*' }, length as i64);
    }

    /// Starts a set. The caller writes its members.
    pub(crate) fn set(&mut self, length: usize) {
        self.number(if self.is_resp3 { b'~' } else { b'*' }, length as i64);
    }

    /// Starts a map. The caller writes its keys and values alternately.
    pub(crate) fn map(&mut self, entries: usize) {
        if self.is_resp3 { self.number(b'%', entries as i64) } else { self.array(2 * entries) }
    }

    #[inline(always)]
    fn number(&mut self, marker: u8, value: i64) {
        match value {
            -1 => self.bytes.extend_from_slice(&[marker, b'-', b'1', b'\r', b'\n']),
            0..10 => self.bytes.extend_from_slice(&[marker, b'0' + value as u8, b'\r', b'\n']),
            _ => self.long_number(marker, value),
        }
    }

    fn long_number(&mut self, marker: u8, value: i64) {
        self.bytes.push(marker);
        self.line(itoa::Buffer::new().format(value).as_bytes());
    }

    #[inline]
    fn line(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.bytes.extend_from_slice(b"\r\n");
    }
}
