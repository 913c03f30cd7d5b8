//! Peer messages that forward requests to a lane's leader and report calls to the metadata leader.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_adaptive::{CallKind, CallWindow};
use tollgate_node::PeerMessage;

use crate::lane::BatchId;
use crate::request::{BatchError, BatchGrant, BatchRequest, CallReport, LaneName, LaneStatus, ReportError};

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Question {
    Acquire(BatchRequest),
    Report(BatchId, CallReport),
    Status(LaneName),
    /// May a call be made that was granted elsewhere?
    Permit(LaneName),
    /// Outcome of such a call.
    Observe(LaneName, CallKind, Option<CallReport>),
    /// To the metadata leader: the sender's call counts, rebased to [`SHOWN`], and its scale factor for adaptive
    /// limits, in thousandths.
    Calls(CallWindow, u64),
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Reply {
    Acquire(Result<BatchGrant, BatchError>),
    Report(Result<u32, ReportError>),
    Status(Option<LaneStatus>),
    Permit(Result<CallKind, Duration>),
    Observed,
    Calls,
}

/// The reference time to which call windows are rebased in transit, because the nodes' clocks differ.
pub(crate) const SHOWN: Duration = Duration::from_secs(3_600);

/// Message of a node to another.
pub(crate) type Message = PeerMessage<Question, Reply>;

/// Questions to other nodes, and those of others.
pub(crate) type PeerCalls = tollgate_node::PeerCalls<Question, Reply>;
