//! Tracks known nodes and decides which connections to admit.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Notify, oneshot};

use crate::hello::Hello;
use crate::{HelloRejection, Instance, Introduction, NodeId, PeerAddress};

/// The maximum number of connections from one node. A node has several only until the dead ones are detected.
const MAX_VISITS: usize = 4;

/// The known peers and their inbound connections.
#[derive(Debug)]
pub(super) struct Roster {
    own: Introduction,
    max_known: usize,
    standings: BTreeMap<NodeId, Standing>,
    /// The open connections from each node that has any.
    visits: BTreeMap<NodeId, Vec<Visit>>,
    next_visit: u64,
}

#[derive(Debug)]
enum Standing {
    Known {
        address: String,
        /// The required data directory ID, or `None` if none is registered.
        instance: Option<Instance>,
        /// The data directory ID in the node's last hello.
        introduced: Option<Instance>,
        /// Whether the cluster registered the node. A node known only from its hello is removed when it disconnects.
        is_told: bool,
    },
    /// A removed node. It cannot reconnect with this instance, or with any instance if this is `None`.
    Forgotten { instance: Option<Instance> },
}

#[derive(Debug)]
struct Visit {
    number: u64,
    instance: Instance,
    incarnation: u64,
    /// Notified to request a liveness probe.
    doubted: Arc<Notify>,
    /// Dropped to close the connection.
    _close: oneshot::Sender<()>,
}

/// An admitted inbound connection.
pub(super) struct Admitted {
    /// The connection ID to pass to [`Roster::leave`].
    pub(super) visit: u64,
    /// Resolves when the connection must close.
    pub(super) closed: oneshot::Receiver<()>,
    /// Notified to request a liveness probe.
    pub(super) doubted: Arc<Notify>,
    /// Whether the node is new or has changed its address.
    pub(super) has_moved: bool,
}

impl Roster {
    pub(super) fn new(own: Introduction, max_known: usize) -> Self {
        Self { own, max_known, standings: BTreeMap::new(), visits: BTreeMap::new(), next_visit: 0 }
    }

    /// Registers a node and returns whether it is new or has moved. Closes connections that use the same number with a
    /// different instance.
    pub(super) fn know(&mut self, node: NodeId, mut peer_address: PeerAddress) -> bool {
        // Prefer the address that a connected node advertised. The cluster's record may be stale.
        let is_same_data = |visit: &Visit| peer_address.instance.is_none_or(|instance| instance == visit.instance);
        if self.visits.get(&node).is_some_and(|visits| visits.iter().any(is_same_data))
            && let Some(address) = self.address(node)
        {
            peer_address.address = address;
        }
        self.note(node, peer_address, true)
    }

    /// Records a node's address. `is_told` is set if it comes from the cluster rather than from the node's hello.
    fn note(&mut self, node: NodeId, PeerAddress { address, instance }: PeerAddress, is_told: bool) -> bool {
        let (instance, introduced, has_moved, is_told) = match self.standings.get(&node) {
            Some(Standing::Known { address: before, instance: known, introduced, is_told: before_told }) => {
                (instance.or(*known), *introduced, *before != address, is_told || *before_told)
            }
            Some(Standing::Forgotten { .. }) | None => (instance, None, true, is_told),
        };
        if let (Some(instance), Some(visits)) = (instance, self.visits.get_mut(&node)) {
            visits.retain(|visit| visit.instance == instance);
        }
        self.standings.insert(node, Standing::Known { address, instance, introduced, is_told });
        has_moved
    }

    /// Returns a node's address, if known.
    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        match self.standings.get(&node)? {
            Standing::Known { address, .. } => Some(address.clone()),
            Standing::Forgotten { .. } => None,
        }
    }

    /// Returns whether a node has an open connection to this one.
    pub(super) fn is_visiting(&self, node: NodeId) -> bool {
        self.visits.get(&node).is_some_and(|visits| !visits.is_empty())
    }

    /// Returns the addresses of the nodes that have an open connection to this one.
    pub(super) fn visitors(&self) -> BTreeMap<NodeId, String> {
        let visiting = self.visits.keys().filter(|node| self.is_visiting(**node));
        visiting.filter_map(|node| Some((*node, self.address(*node)?))).collect()
    }

    /// Forgets a node and closes its connections.
    pub(super) fn forget(&mut self, node: NodeId) {
        let instance = match self.standings.get(&node) {
            Some(Standing::Known { instance, introduced, .. }) => instance.or(*introduced),
            Some(Standing::Forgotten { instance }) => *instance,
            None => None,
        };
        self.standings.insert(node, Standing::Forgotten { instance });
        self.visits.remove(&node);
    }

    /// Validates a hello, admits its sender and records the advertised address.
    pub(super) fn admit(&mut self, hello: &Hello) -> Result<Admitted, HelloRejection> {
        self.judge(hello)?;
        let has_moved = self.note(hello.from, PeerAddress { address: hello.address.clone(), instance: None }, false);
        if let Some(Standing::Known { introduced, .. }) = self.standings.get_mut(&hello.from) {
            *introduced = Some(hello.instance);
        }
        let number = self.next_visit;
        self.next_visit += 1;
        let (close, closed) = oneshot::channel();
        let doubted = Arc::new(Notify::new());
        let Hello { instance, incarnation, .. } = *hello;
        let visit = Visit { number, instance, incarnation, doubted: Arc::clone(&doubted), _close: close };
        let visits = self.visits.entry(hello.from).or_default();
        visits.push(visit);
        if visits.len() > MAX_VISITS {
            visits.remove(0);
        }
        Ok(Admitted { visit: number, closed, doubted, has_moved })
    }

    /// Closes all inbound connections, which forces peers to reconnect.
    pub(super) fn close_all(&mut self) {
        for visits in self.visits.values_mut() {
            visits.clear();
        }
    }

    /// Records a closed connection. Returns whether the node was removed from the roster as a result.
    pub(super) fn leave(&mut self, node: NodeId, number: u64) -> bool {
        let Some(visits) = self.visits.get_mut(&node) else { return false };
        visits.retain(|visit| visit.number != number);
        if !visits.is_empty() {
            return false;
        }

        // Remove unregistered nodes, so that made-up node IDs cannot fill the roster and lock out real ones.
        self.visits.remove(&node);
        let is_unknown = matches!(self.standings.get(&node), Some(Standing::Known { is_told: false, .. }));
        if is_unknown {
            self.standings.remove(&node);
        }
        is_unknown
    }

    fn judge(&self, hello: &Hello) -> Result<(), HelloRejection> {
        hello.check(&self.own)?;
        match self.standings.get(&hello.from) {
            Some(Standing::Known { instance: Some(known), .. }) if *known == hello.instance => self.check_copy(hello),
            Some(Standing::Known { instance: Some(_), .. }) => Err(HelloRejection::OtherData),
            Some(Standing::Known { instance: None, .. }) => self.check_number(hello),
            Some(Standing::Forgotten { instance }) if instance.is_none_or(|forgotten| forgotten == hello.instance) => {
                Err(HelloRejection::Forgotten)
            }
            Some(Standing::Forgotten { .. }) | None if self.is_full() => Err(HelloRejection::TooManyNodes),
            Some(Standing::Forgotten { .. }) | None => Ok(()),
        }
    }

    fn check_number(&self, hello: &Hello) -> Result<(), HelloRejection> {
        let mut visits = self.visits.get(&hello.from).into_iter().flatten();
        let is_taken = visits.any(|visit| visit.instance != hello.instance);
        if is_taken { Err(HelloRejection::NumberTaken) } else { self.check_copy(hello) }
    }

    /// Rejects a second process with the same data, and probes the first one's connections in case it has exited.
    fn check_copy(&self, hello: &Hello) -> Result<(), HelloRejection> {
        let visits = self.visits.get(&hello.from).into_iter().flatten();
        let others: Vec<&Visit> = visits.filter(|visit| visit.incarnation != hello.incarnation).collect();
        others.iter().for_each(|visit| visit.doubted.notify_one());
        if others.is_empty() { Ok(()) } else { Err(HelloRejection::CopiedData) }
    }

    fn is_full(&self) -> bool {
        let known = self.standings.values().filter(|standing| matches!(standing, Standing::Known { .. }));
        known.count() >= self.max_known
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterId;

    const NODE: NodeId = NodeId(1);
    const DATA: Instance = Instance(11);
    const OTHER_DATA: Instance = Instance(12);

    fn roster() -> Roster {
        let address = "own:7000".to_owned();
        let (cluster, node, instance) = (ClusterId(7), NodeId(9), Instance(9));
        Roster::new(Introduction { cluster, node, instance, incarnation: 1, address }, 2)
    }

    fn hello(from: NodeId, instance: Instance) -> Hello {
        let (cluster, to, address) = (ClusterId(7), NodeId(9), "node:7000".to_owned());
        Hello { cluster, from, to, instance, incarnation: 1, address }
    }

    fn at(address: &str, instance: Option<Instance>) -> PeerAddress {
        PeerAddress { address: address.to_owned(), instance }
    }

    fn is_closed(admitted: &mut Admitted) -> bool {
        admitted.closed.try_recv() == Err(oneshot::error::TryRecvError::Closed)
    }

    /// True if a node may come in with these data; it leaves at once.
    fn check(roster: &mut Roster, instance: Instance, expected: Result<(), HelloRejection>) {
        let admitted = roster.admit(&hello(NODE, instance)).map(|admitted| admitted.visit);
        assert_eq!(admitted.map(drop), expected);
        if let Ok(visit) = admitted {
            roster.leave(NODE, visit);
        }
    }

    #[test]
    fn a_known_node_comes_in_only_with_its_data() {
        let mut roster = roster();
        roster.know(NODE, at("node:7000", Some(DATA)));
        check(&mut roster, DATA, Ok(()));
        check(&mut roster, OTHER_DATA, Err(HelloRejection::OtherData));
        roster.know(NODE, at("node:7000", None));
        check(&mut roster, OTHER_DATA, Err(HelloRejection::OtherData));
        roster.know(NODE, at("node:7000", Some(OTHER_DATA)));
        check(&mut roster, OTHER_DATA, Ok(()));
    }

    #[test]
    fn a_number_belongs_to_who_has_it_until_it_leaves() {
        let mut roster = roster();
        let first = roster.admit(&hello(NODE, DATA)).expect("the number is free");
        check(&mut roster, OTHER_DATA, Err(HelloRejection::NumberTaken));
        check(&mut roster, DATA, Ok(()));
        roster.leave(NODE, first.visit);
        check(&mut roster, OTHER_DATA, Ok(()));
    }

    #[test]
    fn who_is_connected_with_other_data_than_it_should_have_is_sent_away() {
        let mut roster = roster();
        let mut wrong = roster.admit(&hello(NODE, OTHER_DATA)).expect("nobody said which data it has");
        roster.know(NODE, at("node:7000", Some(DATA)));
        assert!(is_closed(&mut wrong));
        check(&mut roster, DATA, Ok(()));
    }

    #[test]
    fn a_forgotten_node_comes_back_only_as_a_new_one_or_when_it_is_known_again() {
        let mut roster = roster();
        let mut admitted = roster.admit(&hello(NODE, DATA)).expect("the number is free");
        roster.forget(NODE);
        assert!(is_closed(&mut admitted));
        check(&mut roster, DATA, Err(HelloRejection::Forgotten));
        check(&mut roster, OTHER_DATA, Ok(()));
        roster.forget(NODE);
        roster.know(NODE, at("node:7000", None));
        check(&mut roster, OTHER_DATA, Ok(()));
    }

    #[test]
    fn a_node_that_never_told_its_data_is_forgotten_with_any() {
        let mut roster = roster();
        roster.know(NODE, at("node:7000", None));
        roster.forget(NODE);
        check(&mut roster, DATA, Err(HelloRejection::Forgotten));
        check(&mut roster, OTHER_DATA, Err(HelloRejection::Forgotten));
    }

    #[test]
    fn a_node_moves_when_it_says_or_is_said_to_be_elsewhere() {
        let mut roster = roster();
        assert!(roster.know(NODE, at("elsewhere:7000", None)));
        assert!(!roster.know(NODE, at("elsewhere:7000", None)));
        assert!(roster.admit(&hello(NODE, DATA)).is_ok_and(|admitted| admitted.has_moved));
        assert!(roster.admit(&hello(NODE, DATA)).is_ok_and(|admitted| !admitted.has_moved));
        assert!(!roster.know(NODE, at("node:7000", Some(DATA))));
        assert!(!roster.know(NODE, at("stored:7000", Some(DATA))), "its own word holds while it is connected");
    }

    #[test]
    fn strangers_find_no_room_beyond_the_limit_and_known_nodes_do() {
        let mut roster = roster();
        roster.know(NodeId(2), at("two:7000", None));
        roster.know(NodeId(3), at("three:7000", None));
        check(&mut roster, DATA, Err(HelloRejection::TooManyNodes));
        roster.know(NODE, at("node:7000", None));
        check(&mut roster, DATA, Ok(()));
    }
}
