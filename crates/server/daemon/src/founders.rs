//! Surveys the other founders before a node on an empty data directory takes part in creating a cluster.
//!
//! Founders derive their cluster's ID from `cluster.nodes`, and connect only to nodes with that ID. A recovered cluster
//! has another one, so only a probe finds it.

mod decision;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{OptionFuture, join_all};
use tokio::time::{Instant, sleep};
use tollgate_node::Startup;
use tollgate_transport::{ClusterId, ForeignCaller, NodeId, ProbeError, TcpTransport, probe_standing};

pub(crate) use self::decision::Outcome;
use self::decision::{Finding, Peer, Step, Survey};
use crate::peering::ASK_TIMEOUT;

/// Delay between two rounds of probes.
const ROUND: Duration = Duration::from_millis(50);

/// A founder that has no data.
pub(crate) struct Founder<'a> {
    pub(crate) me: u64,
    /// The peer addresses of all founders.
    pub(crate) founders: &'a BTreeMap<u64, String>,
    /// The ID that those addresses yield.
    pub(crate) cluster: ClusterId,
    pub(crate) transport: &'a TcpTransport,
    /// The time within which a running node that knows this one calls it.
    pub(crate) call_period: Duration,
}

impl Founder<'_> {
    /// Probes the other founders until it is clear how this node enters a cluster.
    pub(crate) async fn survey(&self, startup: &Startup) -> Outcome {
        let (started, mut wait, mut quorum_since) = (Instant::now(), startup.wait(), None);
        loop {
            // A caller that arrives during this round is considered by the next one.
            let has_listened = started.elapsed() >= self.call_period;
            let survey = self.probe_all().await;
            quorum_since = survey.has_quorum(startup.quorum).then(|| quorum_since.unwrap_or_else(Instant::now));
            let quorum_age = quorum_since.filter(|_| has_listened).map(|since| since.elapsed());
            match survey.next_step(startup.quorum, quorum_age) {
                Step::Done(outcome) => return outcome,
                Step::Wait(cause) => wait.report(&cause),
            }

            // A founder that was started without `cluster.nodes` must notice the others, or it would become standalone.
            let strangers = survey.listed.iter().filter(|peer| !peer.is_in(self.cluster));
            let calls = strangers.map(|peer| self.transport.call(NodeId(peer.number), &peer.address));
            tokio::join!(join_all(calls), sleep(ROUND));
        }
    }

    async fn probe_all(&self) -> Survey {
        let others = self.founders.iter().filter(|(node, _)| **node != self.me);
        let listed = join_all(others.map(|(node, address)| self.probe(*node, address.clone())));
        let caller = OptionFuture::from(self.caller().map(|(node, address)| self.probe(node.0, address)));
        let (listed, caller) = tokio::join!(listed, caller);
        Survey { cluster: self.cluster, listed, caller }
    }

    /// Returns a node that calls this one as a member, and is not one of its fellow founders.
    fn caller(&self) -> Option<(NodeId, String)> {
        match self.transport.foreign_caller(ForeignCaller::is_named).now_or_never() {
            Some(ForeignCaller::Named { node, address, .. }) => Some((node, address)),
            Some(ForeignCaller::Unnamed(_)) | None => {
                self.transport.callers().into_iter().find(|(node, _)| !self.founders.contains_key(&node.0))
            }
        }
    }

    async fn probe(&self, number: u64, address: String) -> Peer {
        let finding = match probe_standing(&address, &self.transport.trust(), ASK_TIMEOUT).await {
            Ok((node, standing)) => Finding::Node(node, standing),
            Err(error @ (ProbeError::Rejected { .. } | ProbeError::OtherProtocol { .. })) => {
                Finding::Rejection(error.to_string())
            }
            Err(error @ ProbeError::Failed { .. }) => Finding::Failure(error.to_string()),
            // A proxy accepts connections while its node is down.
            Err(
                ProbeError::CannotConnect { .. }
                | ProbeError::Timeout { .. }
                | ProbeError::NotANode { .. }
                | ProbeError::Reset { .. },
            ) => Finding::Silence,
        };
        Peer { number, address, finding }
    }
}
