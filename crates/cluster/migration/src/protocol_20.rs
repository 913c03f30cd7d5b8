//! The messages that release 0.4.0 exchanges with its peers.
//!
//! A node sends them until the cluster version has risen, and reads them at any time: a peer that has just started does
//! not know the version yet. The variants that 0.4.0 sends only to even older peers have no counterpart.
//!
//! No message is stored, so the release after this one replaces the whole module.

mod alerts;
mod counters;
mod lanes;
mod notice;
mod request;
mod shard;

use std::convert::identity;

use tollgate_peers::messaging::dialect::TranslateResponse;
use tollgate_peers::messaging::wire::{Notice, Request};
use tollgate_raft::codec::{DecodeError, decode, encode};

use crate::frozen::{self, Frozen};
use crate::marker::unmarked;

/// Decodes a peer's request, and returns it with the translation of its response. Returns `None` if it has no
/// counterpart.
///
/// # Errors
/// Fails if the request is malformed, or belongs to a later release.
pub fn read_request(received: &[u8]) -> Result<Option<(Request, TranslateResponse)>, DecodeError> {
    if let Some(live) = unmarked(received) {
        return Ok(Some((decode(live)?, identity)));
    }
    let request: request::Request = decode(received)?;
    let (_, down) = request.response_translations();
    Ok(request.up().map(|request| (request, down)))
}

/// Decodes a peer's notice. Returns `None` if it has no counterpart.
///
/// # Errors
/// Fails like [`read_request`].
pub fn read_notice(received: &[u8]) -> Result<Option<Notice>, DecodeError> {
    match unmarked(received) {
        Some(live) => decode(live).map(Some),
        None => Ok(decode::<notice::Notice>(&notice::with_whole_sample(received))?.up()),
    }
}

pub(crate) fn write_request(live: &[u8]) -> Option<(Vec<u8>, TranslateResponse)> {
    let request = request::Request::down(decode(live).ok()?)?;
    Some((encode(&request), request.response_translations().0))
}

pub(crate) fn write_notice(live: &[u8]) -> Option<Vec<u8>> {
    frozen::down::<notice::Notice>(live)
}
