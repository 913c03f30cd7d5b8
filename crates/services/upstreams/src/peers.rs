//! Peer messages that forward requests to a lane's leader and report calls to the metadata leader.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_adaptive::{CallKind, CallWindow};
use tollgate_node::PeerMessage;

use crate::lane::BatchId;
use crate::penalties::Denials;
use crate::request::{
    BatchError, BatchGrant, BatchRequest, CallReport, LaneName, LaneStatus, ReportAdvice, ReportError,
};

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum PeerRequest {
    /// With the name of the sender's region, which is empty if it has none.
    Acquire(BatchRequest, String),
    Report(BatchId, CallReport),
    Status(LaneName),
    /// Checks the circuit breaker for a call whose units are granted elsewhere.
    Permit(LaneName),
    /// Reports the outcome of a call allowed by `Permit`.
    Observe(LaneName, CallKind, Option<CallReport>),
    /// To the metadata leader: the sender's call counts, rebased to [`SHOWN`], and its scale factor for adaptive
    /// limits, in thousandths.
    Calls(CallWindow, u64),
    /// Reports whether each of several single requests failed. The reply is `Observed`.
    Outcomes(LaneName, Vec<bool>),
    /// To every node: the sender's denials since its last message. The sender does not wait for the reply.
    Denials(Denials),
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Reply {
    Acquire(Result<BatchGrant, BatchError>),
    Report(Result<ReportAdvice, ReportError>),
    Status(Option<LaneStatus>),
    Permit(Result<CallKind, Duration>),
    Observed,
    Calls,
}

/// The reference time to which call windows are rebased in transit, because the nodes' clocks differ.
pub(crate) const SHOWN: Duration = Duration::from_secs(3_600);

/// A lane request or reply between nodes.
pub(crate) type Message = PeerMessage<PeerRequest, Reply>;

/// The in-flight lane requests to and from peers.
pub(crate) type PeerCalls = tollgate_node::PeerCalls<PeerRequest, Reply>;
