//! Opens the metadata group: standalone, as a founder of a new cluster, by joining one, or from stored data.
//!
//! [`join_cluster`] then registers the node as a member.
//!
//! # Invariants
//!
//! - A founder creates the metadata group only if enough founders respond, and none of them belongs to a cluster.
//! - A data directory that is bound to a cluster never founds another.

mod registration;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tollgate_metadata::view::meta_voters;
use tollgate_peers::founding::{self, FoundingQuorum, FoundingStep};
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::messaging::client::Peers;
use tollgate_peers::messaging::wire::{Pong, Request};
use tollgate_raft::{Founding, NodeId};
use tollgate_transport::{HelloRejection, Instance, PeerAddress};

pub(crate) use self::registration::join_cluster;
use crate::Bootstrap;
use crate::node::hosting::GroupHost;
use crate::node::options::NodeOptions;
use crate::node::start_error::StartError;

/// Timeout of a peer request during bootstrap. No round trip is measured yet, so it exceeds the longest supported one.
const CALL_TIMEOUT: Duration = Duration::from_millis(300);

const RETRY_DELAY: Duration = Duration::from_millis(20);

/// How long a founder retries while its number is registered with other data. Peers remember a removed node for 5 s.
const FOUNDER_NUMBER_REUSE_WAIT: Duration = Duration::from_secs(8);

/// Determines how to open the metadata group. A founder first waits for a quorum.
async fn choose_founding(me: NodeId, options: &NodeOptions, peers: &Peers) -> Result<Founding, StartError> {
    match &options.forming {
        Bootstrap::Alone => Ok(Founding::Voters { voters: BTreeSet::from([me]), after: Duration::ZERO }),
        Bootstrap::Join { contact, address } => {
            connect(peers, *contact, address);
            Ok(Founding::Joined)
        }
        Bootstrap::Founders(founders) => {
            founders.iter().for_each(|(node, address)| connect(peers, *node, address));
            wait_for_quorum(me, founders, peers, options).await
        }
    }
}

fn connect(peers: &Peers, node: NodeId, address: &str) {
    peers.connect(node, PeerAddress { address: address.to_owned(), instance: None });
}

/// Describes a peer that cannot connect to this node's `advertised` address.
fn describe_one_way(node: NodeId, advertised: &str) -> String {
    format!(
        "node {node} cannot reach this node at {advertised}; check --advertise (cluster.advertise), --peer and the firewall"
    )
}

/// Waits until a quorum of founders is reachable.
async fn wait_for_quorum(
    me: NodeId,
    founders: &BTreeMap<NodeId, String>,
    peers: &Peers,
    NodeOptions { startup, peer, .. }: &NodeOptions,
) -> Result<Founding, StartError> {
    let all: BTreeSet<NodeId> = founders.keys().copied().collect();
    let others: Vec<NodeId> = all.iter().copied().filter(|node| *node != me).collect();
    let membership_request = if meta_voters(&all).contains(&me) { Request::IsVoter } else { Request::IsMember };
    let (started, mut wait) = (Instant::now(), startup.wait());
    loop {
        let call =
            |node: NodeId| async move { Some((node, peers.call(node, &Request::Ping, CALL_TIMEOUT).await.ok()?)) };
        let responses = futures::future::join_all(others.iter().copied().map(call)).await;
        let responses: BTreeMap<NodeId, Pong> = responses.into_iter().flatten().collect();
        let rejections: BTreeMap<NodeId, HelloRejection> =
            others.iter().filter_map(|node| Some((*node, peers.rejection(*node)?))).collect();
        let may_be_freed = rejections.values().all(|rejection| *rejection == HelloRejection::OtherData)
            && started.elapsed() < FOUNDER_NUMBER_REUSE_WAIT;

        // The decision logic is in `founding`, which does no I/O.
        match founding::next_step(me, &all, &responses, &rejections, startup.quorum) {
            FoundingStep::Open(Founding::LateFounder) => {
                let formed = responses.iter().filter(|(_, pong)| pong.formed).map(|(node, _)| *node);
                if let Some(founding) = late_or_replaced(formed.collect(), &membership_request, peers).await {
                    return Ok(founding);
                }
            }
            FoundingStep::Open(founding) => return Ok(founding),
            FoundingStep::GiveUp if !may_be_freed => {
                let reasons = rejections.iter().map(|(node, rejection)| (*node, rejection.to_string()));
                return Err(StartError::Refused(reasons.collect()));
            }
            FoundingStep::GiveUp | FoundingStep::Wait => {}
        }

        let missing =
            others.iter().filter(|node| !responses.contains_key(node)).map(|node| match rejections.get(node) {
                Some(rejection) => format!("; rejected by node {node}: {rejection}"),
                None if peers.is_one_way(*node) => format!("; {}", describe_one_way(*node, peer)),
                None => format!("; no response from node {node} at {}", founders[node]),
            });
        let required = if startup.quorum == FoundingQuorum::All { "all" } else { "a quorum of" };
        wait.report(&format!("waiting for {required} founding nodes{}", missing.collect::<String>()));
        sleep(RETRY_DELAY).await;
    }
}

/// Distinguishes a founder that starts late from the replacement of a removed founder, by the members'
/// response to `membership_request`. Returns `None` if no member responds.
async fn late_or_replaced(members: Vec<NodeId>, membership_request: &Request, peers: &Peers) -> Option<Founding> {
    let mut founding = None;
    for member in members {
        match peers.call(member, membership_request, CALL_TIMEOUT).await {
            Ok(Some(false)) => return Some(Founding::Joined),
            Ok(Some(true)) => founding = Some(Founding::LateFounder),
            Ok(None) | Err(_) => {}
        }
    }
    founding
}

/// Opens the metadata group by founding, joining or resuming it.
pub(crate) async fn open_meta(options: &NodeOptions, hosting: &GroupHost) -> Result<Arc<MetaGroup>, StartError> {
    let GroupHost { me, peers, .. } = hosting;
    if options.identity.cluster.is_none() {
        let founding = choose_founding(*me, options, peers).await?;
        return Ok(hosting.open_meta(founding).await?);
    }
    let meta = hosting.open_meta(Founding::Joined).await?;
    connect_known(&meta, peers);

    // Configured addresses override stored ones, because all nodes may have moved.
    options.addresses.iter().for_each(|(node, address)| connect(peers, *node, address));
    Ok(meta)
}

fn connect_known(meta: &MetaGroup, peers: &Peers) {
    meta.state().read(|state| {
        for (node, member) in state.nodes() {
            let address = PeerAddress { address: member.peer.clone(), instance: member.instance.map(Instance) };
            peers.connect(*node, address);
        }
    });
}
