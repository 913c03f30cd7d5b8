//! Exchanges traffic reports with all peers. Every node thus has the baselines and the daily totals when it becomes
//! the metadata leader.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_alerts::Values;
use tollgate_alerts::sample::Requests;
use tollgate_alerts::traffic::{DailyTraffic, KeySpikes, REPORT_PERIOD_S, TrafficReport};
use tollgate_node::{Node, NodeId, NodeStatus, PeerPart, PeerService, decode};

use crate::Telemetry;
use crate::traffic_file::TrafficFile;

/// Maximum number of unread reports: two from each node of the largest cluster. Overflow drops the oldest.
const MAX_UNREAD: usize = 128;

/// One node's side of the exchange.
pub(super) struct TrafficExchange {
    inbox: Arc<Inbox>,
    /// The start of the current period, and this node's samples and requests since then.
    since: Instant,
    samples: u64,
    requests: Requests,
    spikes: KeySpikes,
    scores: Values,
    file: TrafficFile,
}

#[derive(Default)]
struct Inbox(Mutex<VecDeque<(NodeId, TrafficReport)>>);

impl PeerService for Inbox {
    fn receive(&self, from: NodeId, message: &[u8]) {
        match decode(message) {
            Ok(report) => {
                let mut unread = self.0.lock();
                if unread.len() >= MAX_UNREAD {
                    unread.pop_front();
                }
                unread.push_back((from, report));
            }
            Err(error) => tracing::warn!(from, %error, "failed to decode traffic report"),
        }
    }
}

impl TrafficExchange {
    /// Restores the daily totals from `file`, and starts receiving reports.
    pub(super) fn start(telemetry: &Telemetry, node: &Node, file: TrafficFile) -> Self {
        *telemetry.daily_traffic.lock() = file.load();
        let inbox = Arc::new(Inbox::default());
        node.serve_peers(PeerPart::Traffic, Arc::<Inbox>::clone(&inbox));
        let (requests, spikes, scores) = Default::default();
        Self { inbox, since: Instant::now(), samples: 0, requests, spikes, scores, file }
    }

    /// Adds one second's requests, and returns the spike scores of the cluster's keys.
    pub(super) fn tick(
        &mut self,
        telemetry: &Telemetry,
        node: &Node,
        members: &[NodeStatus],
        requests: &Requests,
    ) -> Values {
        self.requests.add(requests);
        self.samples += 1;
        let own = (self.samples >= REPORT_PERIOD_S).then(|| self.take_report(telemetry));
        let mut reports = std::mem::take(&mut *self.inbox.0.lock());
        reports.extend(own.clone().map(|report| (node.number(), report)));
        self.update_daily(&mut telemetry.daily_traffic.lock(), node, reports.make_contiguous());
        reports.into_iter().for_each(|(from, report)| self.spikes.record(from, report));

        if let Some(report) = own {
            let peers = members.iter().filter(|peer| peer.id != node.number() && peer.alive);
            peers.for_each(|peer| node.notify_peer(PeerPart::Traffic, peer.id, &report));
            self.spikes.retain_nodes(|id| members.iter().any(|member| member.id == id));
            self.scores = self.spikes.step();
        }
        self.scores.clone()
    }

    fn take_report(&mut self, telemetry: &Telemetry) -> TrafficReport {
        let span_ms = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        (self.since, self.samples) = (Instant::now(), 0);
        let Requests { allowed, denied, failed, .. } = std::mem::take(&mut self.requests);
        let mut report = TrafficReport { span_ms, allowed, denied, failed, ..TrafficReport::default() };
        telemetry.keys.take(&mut report);
        report
    }

    /// Adds reports to the daily totals, and saves them once per period. Does nothing unless a digest is configured.
    fn update_daily(&mut self, daily: &mut DailyTraffic, node: &Node, reports: &[(NodeId, TrafficReport)]) {
        if node.alerts().options().digest.is_none() {
            return;
        }
        if let Some(day) = node.alerts().read(|ledger| ledger.digested().map(str::to_owned)) {
            daily.close(&day);
        }
        for (from, report) in reports {
            daily.add(report);
            if *from == node.number() {
                daily.observe(report.span_ms);
                self.file.save(daily.clone());
            }
        }
    }
}
