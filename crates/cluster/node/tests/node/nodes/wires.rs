//! A transport that drops selected frames, imitates other releases, and records what nodes do with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tollgate_migration::{read_notice, read_request};
use tollgate_peers::messaging::wire::{Notice, Request};
use tollgate_transport::{HelloRejection, MemoryTransport, NodeId, PeerAddress, Transport};

/// A frame starts with its kind and the id of its call.
const HEADER_BYTES: usize = 17;
const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const NOTICE: u8 = 5;

#[derive(Clone, Default)]
pub(crate) struct Wires(Arc<Mutex<WireState>>);

#[derive(Default)]
pub(crate) struct WireState {
    /// Senders and receivers between which all frames are lost.
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// Messages are lost if their description starts with one of these.
    pub(crate) lost: Vec<String>,
    /// The cluster version that a node reports to its peers instead of its own.
    pub(crate) versions: BTreeMap<u64, u32>,
    pub(crate) refusals: BTreeMap<u64, HelloRejection>,
    /// Descriptions such as `Lease 2>1` or `reconnect 1>3`.
    pub(crate) log: Vec<String>,
    check_ins: BTreeSet<(u64, Bytes)>,
}

impl Wires {
    pub(crate) fn attach(&self, me: u64, inner: MemoryTransport) -> Arc<dyn Transport> {
        Arc::new(Wire { me, inner, wires: self.clone() })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, WireState> {
        self.0.lock()
    }

    pub(crate) fn lose(&self, prefixes: &[&str]) {
        self.state().lost = prefixes.iter().map(|prefix| (*prefix).to_owned()).collect();
    }

    /// Cuts a node off in both directions.
    pub(crate) fn isolate(&self, node: u64) {
        self.state().cut.extend((1..10).flat_map(|other| [(node, other), (other, node)]));
    }

    /// Counts and removes the log's descriptions that start with `prefix`.
    pub(crate) fn take(&self, prefix: &str) -> usize {
        self.state().log.extract_if(.., |line| line.starts_with(prefix)).count()
    }
}

struct Wire {
    me: u64,
    inner: MemoryTransport,
    wires: Wires,
}

impl Wire {
    /// Logs an action, and returns whether it is lost.
    fn record(&self, action: &str, peer: NodeId) -> bool {
        let (line, mut state) = (format!("{action} {}>{}", self.me, peer.0), self.wires.state());
        let is_lost = state.lost.iter().any(|prefix| line.starts_with(prefix));
        state.log.push(line);
        is_lost
    }
}

fn kind_of(frame: &[u8]) -> Option<&'static str> {
    Some(match frame[0] {
        REQUEST => match read_request(&frame[HEADER_BYTES..]).ok()??.0 {
            Request::Raft(_) => "Raft",
            Request::Lease { .. } => "Lease",
            Request::Change(..) => "Change",
            Request::Move(..) => "Move",
            Request::Import(_) => "Import",
            Request::Jobs(..) => "Jobs",
            Request::CheckIn(..) => "CheckIn",
            Request::Version => "Version",
            Request::InvalidateDenial(_) => "Invalidate",
            Request::AlertOptions => "AlertOptions",
            Request::Notify(_) => "Notify",
            Request::BudgetHolds => "BudgetHolds",
            _ => return None,
        },
        NOTICE => match read_notice(&frame[HEADER_BYTES..]).ok()?? {
            Notice::Status { .. } => "Status",
            Notice::InvalidateDenial { .. } => "Refunded",
            Notice::Sample { .. } => "Sample",
            _ => return None,
        },
        _ => return None,
    })
}

impl Transport for Wire {
    fn send(&self, to: NodeId, mut frame: Bytes) {
        let (kind, call) = (kind_of(&frame), frame.slice(1..HEADER_BYTES));
        if kind.is_some_and(|kind| self.record(kind, to)) || self.wires.state().cut.contains(&(self.me, to.0)) {
            return;
        }

        // A check-in and its response both end with the sender's version, and so does the response to `Version`.
        let mut state = self.wires.state();
        let is_response = frame[0] == RESPONSE && state.check_ins.remove(&(to.0, call.clone()));
        let is_awaited = matches!(kind, Some("CheckIn" | "Version")) && state.check_ins.insert((self.me, call));
        let is_request = is_awaited && kind == Some("CheckIn");
        if let Some(version) = state.versions.get(&self.me).filter(|_| is_request || is_response) {
            frame = [&frame[..frame.len() - 4], &version.to_le_bytes()].concat().into();
        }
        self.inner.send(to, frame);
    }

    fn max_frame_bytes(&self) -> usize {
        self.inner.max_frame_bytes()
    }

    fn connect(&self, peer: NodeId, _: PeerAddress) {
        self.record("connect", peer);
    }

    fn reconnect(&self, peer: NodeId) {
        self.record("reconnect", peer);
    }

    fn forget(&self, peer: NodeId) {
        self.record("forget", peer);
    }

    fn rejection(&self, peer: NodeId) -> Option<HelloRejection> {
        self.wires.state().refusals.get(&peer.0).copied()
    }
}
