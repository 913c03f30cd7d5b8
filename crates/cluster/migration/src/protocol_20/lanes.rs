//! The messages between the lanes of adaptive batching.
//!
//! Their types belong to a crate above this one. A message is therefore read only up to the tag of its request or reply,
//! and its fields are passed on as bytes unless they have changed.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tollgate_adaptive::CallKind;
use tollgate_raft::codec::{self, encode};

use crate::frozen::Frozen;
use crate::version_20::Limit;

/// What precedes the fields of a message, with the call's number.
#[derive(Deserialize, Serialize)]
enum Head<Q, R> {
    Request(u64, Q),
    Response(u64, R),
    Cancel(u64),
}

#[derive(Deserialize, Serialize)]
enum Request {
    Acquire,
    Report,
    Status,
    Permit,
    Observe,
    Calls,
    AcquireWithLimits,
    ReportIsolating,
    Outcomes,
    Denials,
    AcquireInRegion,
    ReportFailure,
}

#[derive(Deserialize, Serialize)]
enum LiveRequest {
    Acquire,
    Report,
    Status,
    Permit,
    Observe,
    Calls,
    Outcomes,
    Denials,
}

#[derive(Deserialize, Serialize)]
enum Reply {
    Acquire,
    /// The advised size, without `is_deferred`.
    Report,
    Status,
    Permit,
    Observed,
    Calls,
    Advice,
}

#[derive(Deserialize, Serialize)]
enum LiveReply {
    Acquire,
    Report,
    Status,
    Permit,
    Observed,
    Calls,
}

/// The prefix and endpoint.
type Lane = (String, String);

/// The fields of a request for items, up to its inline limits.
#[derive(Deserialize, Serialize)]
struct Batch {
    lane: Lane,
    labels: Vec<(String, String)>,
    costs: Costs,
    unit_costs: Vec<(String, u64)>,
    keys: Vec<String>,
    max_wait: Duration,
    attempts: u32,
    priority: Option<u8>,
    tile: u32,
}

#[derive(Deserialize, Serialize)]
enum Costs {
    Same(usize, u64),
    Each(Vec<u64>),
}

/// Decodes the start of `fields`, and returns the rest.
fn split<T: DeserializeOwned>(fields: &[u8]) -> Option<(T, &[u8])> {
    let (value, read) = bincode::serde::decode_from_slice(fields, codec::configuration()).ok()?;
    Some((value, &fields[read..]))
}

fn fields_of(value: &impl Serialize) -> Vec<u8> {
    encode(value).split_off(1)
}

/// Returns whether the fields of an `Observe` end with a report.
fn has_report(fields: &[u8]) -> Option<bool> {
    split::<(Lane, CallKind, Option<()>)>(fields).map(|((.., report), _)| report.is_some())
}

pub(super) fn up(message: &[u8]) -> Option<Vec<u8>> {
    let (head, fields) = split(message.get(1..)?)?;
    let (head, fields) = match head {
        Head::Request(number, request) => {
            let (request, fields) = request_up(&request, fields)?;
            (Head::Request(number, request), fields)
        }
        Head::Response(number, reply) => {
            let (reply, added): (_, &[u8]) = match reply {
                Reply::Acquire => (LiveReply::Acquire, &[]),
                Reply::Report if split::<Result<(), ()>>(fields)?.0.is_ok() => (LiveReply::Report, &[false.into()]),
                Reply::Report | Reply::Advice => (LiveReply::Report, &[]),
                Reply::Status => (LiveReply::Status, &[]),
                Reply::Permit => (LiveReply::Permit, &[]),
                Reply::Observed => (LiveReply::Observed, &[]),
                Reply::Calls => (LiveReply::Calls, &[]),
            };
            (Head::Response(number, reply), [fields, added].concat())
        }
        Head::Cancel(number) => (Head::Cancel(number), Vec::new()),
    };
    Some([encode(&head), fields].concat())
}

fn request_up(request: &Request, fields: &[u8]) -> Option<(LiveRequest, Vec<u8>)> {
    // A live report ends with `is_isolating`.
    let reported = |is_isolating: bool| [fields, &[is_isolating.into()]].concat();
    let acquire = |batch: Batch, inline: Vec<Limit>, region: String| {
        Some((LiveRequest::Acquire, fields_of(&(batch, inline.up()?, region))))
    };
    Some(match request {
        Request::Acquire => acquire(split(fields)?.0, Vec::new(), String::new())?,
        Request::AcquireWithLimits => {
            split(fields).and_then(|((batch, inline), _)| acquire(batch, inline, String::new()))?
        }
        Request::AcquireInRegion => {
            split(fields).and_then(|((batch, inline, region), _)| acquire(batch, inline, region))?
        }
        Request::Report | Request::ReportFailure => (LiveRequest::Report, reported(false)),
        Request::ReportIsolating => (LiveRequest::Report, reported(true)),
        Request::Observe if has_report(fields)? => (LiveRequest::Observe, reported(false)),
        Request::Observe => (LiveRequest::Observe, fields.to_vec()),
        Request::Status => (LiveRequest::Status, fields.to_vec()),
        Request::Permit => (LiveRequest::Permit, fields.to_vec()),
        Request::Calls => (LiveRequest::Calls, fields.to_vec()),
        Request::Outcomes => (LiveRequest::Outcomes, fields.to_vec()),
        Request::Denials => (LiveRequest::Denials, fields.to_vec()),
    })
}

pub(super) fn down(message: &[u8]) -> Option<Vec<u8>> {
    let (head, fields) = split(message.get(1..)?)?;
    let (head, fields) = match head {
        Head::Request(number, request) => {
            let (request, fields) = request_down(&request, fields)?;
            (Head::Request(number, request), fields)
        }
        Head::Response(number, reply) => {
            let reply = match reply {
                LiveReply::Acquire => Reply::Acquire,
                LiveReply::Report => Reply::Advice,
                LiveReply::Status => Reply::Status,
                LiveReply::Permit => Reply::Permit,
                LiveReply::Observed => Reply::Observed,
                LiveReply::Calls => Reply::Calls,
            };
            (Head::Response(number, reply), fields.to_vec())
        }
        Head::Cancel(number) => (Head::Cancel(number), Vec::new()),
    };
    Some([encode(&head), fields].concat())
}

fn request_down(request: &LiveRequest, fields: &[u8]) -> Option<(Request, Vec<u8>)> {
    let (request, fields) = match request {
        LiveRequest::Acquire => {
            let ((batch, inline, region), _): ((Batch, _, String), _) = split(fields)?;
            return Some((Request::AcquireInRegion, fields_of(&(batch, Vec::<Limit>::down(inline)?, region))));
        }
        LiveRequest::Report => match fields.split_last()? {
            (0, fields) => (Request::ReportFailure, fields),
            (_, fields) => (Request::ReportIsolating, fields),
        },
        LiveRequest::Observe if has_report(fields)? => (Request::Observe, fields.split_last()?.1),
        LiveRequest::Observe => (Request::Observe, fields),
        LiveRequest::Status => (Request::Status, fields),
        LiveRequest::Permit => (Request::Permit, fields),
        LiveRequest::Calls => (Request::Calls, fields),
        LiveRequest::Outcomes => (Request::Outcomes, fields),
        LiveRequest::Denials => (Request::Denials, fields),
    };
    Some((request, fields.to_vec()))
}
