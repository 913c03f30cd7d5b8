//! Fast JSON serialization of acquire responses.
//!
//! The output is identical to serde's. Serde writes each name, colon and comma separately and scans constant names for
//! characters to escape, which takes as long as the decision itself.

use serde::Serialize;

use crate::quota_exceeded::QUOTA_EXCEEDED;
use crate::{AcquireAnswer, AcquireResult, AnswerWithStatus, LimitAnswer, QuotaExceeded};

impl AcquireAnswer {
    /// Appends the response as JSON.
    pub fn write_json(&self, text: &mut Vec<u8>) {
        text.push(b'{');
        write_answer(text, self);
        text.push(b'}');
    }

    /// Appends the JSON of the [`AcquireResult`] that this converts to. For a denial, that is the body of a 429.
    pub fn write_result_json(&self, text: &mut Vec<u8>) {
        if self.allowed {
            text.extend_from_slice(b"{\"status\":200,");
        } else if self.limits.iter().all(|limit| is_verbatim(&limit.name)) {
            write_problem(text, self);
        } else {
            return QuotaExceeded::from(self.clone()).write_json(text);
        }
        write_answer(text, self);
        text.push(b'}');
    }
}

/// Appends the fields that [`QuotaExceeded`] adds to a denial. The limit names must not need escaping.
fn write_problem(text: &mut Vec<u8>, denial: &AcquireAnswer) {
    let names =
        || denial.limits.iter().filter(|limit| !limit.allowed && !limit.shadow).map(|limit| &*limit.name).enumerate();
    let mut write = |parts: &[&str]| parts.iter().for_each(|part| text.extend_from_slice(part.as_bytes()));

    write(&[
        r#"{"type":""#,
        QUOTA_EXCEEDED,
        r#"","title":"Quota exceeded","status":429,"detail":"The request was denied"#,
    ]);
    names().for_each(|(index, name)| write(&[if index == 0 { " by " } else { ", " }, name]));
    match denial.retry_after_ms {
        Some(wait_ms) => write(&["; retry in ", itoa::Buffer::new().format(wait_ms), " ms."]),
        None => write(&["; a ban denies all matching requests."]),
    }
    write(&[r#"","violated-policies":["#]);
    names().for_each(|(index, name)| write(&[if index == 0 { "\"" } else { ",\"" }, name, "\""]));
    write(&["],"]);
}

fn is_verbatim(text: &str) -> bool {
    text.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\')
}

impl QuotaExceeded {
    /// Appends the denial as JSON.
    pub fn write_json(&self, text: &mut Vec<u8>) {
        let Self { kind, title, status, detail, violated_policies, answer } = self;
        text.extend_from_slice(b"{\"type\":");
        write_value(text, kind);
        text.extend_from_slice(b",\"title\":");
        write_value(text, title);
        write_number(text, b",\"status\":", u64::from(*status));
        text.extend_from_slice(b",\"detail\":");
        write_value(text, detail);
        text.extend_from_slice(b",\"violated-policies\":");
        write_value(text, violated_policies);
        text.push(b',');
        write_answer(text, answer);
        text.push(b'}');
    }
}

impl AcquireResult {
    /// Appends the result as JSON.
    pub fn write_json(&self, text: &mut Vec<u8>) {
        match self {
            Self::Allowed(AnswerWithStatus { status, answer }) => {
                write_number(text, b"{\"status\":", u64::from(*status));
                text.push(b',');
                write_answer(text, answer);
                text.push(b'}');
            }
            Self::Denied(denial) => denial.write_json(text),
            Self::Failed(problem) => write_value(text, problem),
        }
    }
}

/// Appends the fields of a response, without braces.
fn write_answer(text: &mut Vec<u8>, answer: &AcquireAnswer) {
    let AcquireAnswer {
        allowed,
        remaining,
        retry_after_ms,
        reset_after_ms,
        degraded,
        limits,
        reservation,
        ttl_ms,
        slice,
    } = answer;
    write_flag(text, b"\"allowed\":", *allowed);
    match remaining {
        Some(remaining) => write_number(text, b",\"remaining\":", *remaining),
        None => text.extend_from_slice(b",\"remaining\":null"),
    }

    write_some(text, b",\"retry_after_ms\":", *retry_after_ms);
    write_number(text, b",\"reset_after_ms\":", *reset_after_ms);
    write_flag(text, b",\"degraded\":", *degraded);
    text.extend_from_slice(b",\"limits\":[");
    for (index, limit) in limits.iter().enumerate() {
        if index > 0 {
            text.push(b',');
        }
        write_limit(text, limit);
    }

    text.push(b']');
    if let Some(reservation) = reservation {
        text.extend_from_slice(b",\"reservation\":");
        write_value(text, reservation);
    }
    write_some(text, b",\"ttl_ms\":", *ttl_ms);
    if let Some(slice) = slice {
        text.extend_from_slice(b",\"slice\":");
        write_value(text, slice);
    }
}

fn write_limit(text: &mut Vec<u8>, answer: &LimitAnswer) {
    let LimitAnswer {
        name,
        unit,
        allowed,
        limit,
        remaining,
        used,
        retry_after_ms,
        reset_after_ms,
        shard,
        shadow,
        undecided,
    } = answer;
    text.extend_from_slice(b"{\"name\":");
    if is_verbatim(name) {
        text.push(b'"');
        text.extend_from_slice(name.as_bytes());
        text.push(b'"');
    } else {
        write_value(text, name);
    }
    if let Some(unit) = unit {
        text.extend_from_slice(b",\"unit\":");
        write_value(text, unit);
    }
    write_flag(text, b",\"allowed\":", *allowed);
    write_number(text, b",\"limit\":", *limit);
    write_number(text, b",\"remaining\":", *remaining);
    write_some(text, b",\"used\":", *used);
    write_some(text, b",\"retry_after_ms\":", *retry_after_ms);
    write_number(text, b",\"reset_after_ms\":", *reset_after_ms);
    write_number(text, b",\"shard\":", u64::from(*shard));
    if *shadow {
        text.extend_from_slice(b",\"shadow\":true");
    }
    if *undecided {
        text.extend_from_slice(b",\"undecided\":true");
    }
    text.push(b'}');
}

#[inline(always)]
fn write_number(text: &mut Vec<u8>, name: &[u8], number: u64) {
    text.extend_from_slice(name);
    if number < 10 {
        text.push(b'0' + number as u8);
    } else {
        text.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }
}

/// Appends a numeric field, unless it is `None`.
#[inline(always)]
fn write_some(text: &mut Vec<u8>, name: &[u8], number: Option<u64>) {
    if let Some(number) = number {
        write_number(text, name, number);
    }
}

#[inline(always)]
fn write_flag(text: &mut Vec<u8>, name: &[u8], value: bool) {
    text.extend_from_slice(name);
    if value { text.extend_from_slice(b"true") } else { text.extend_from_slice(b"false") }
}

/// Appends a value using serde, which escapes strings.
fn write_value(text: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(text, value).expect("serializing API types to memory cannot fail");
}
