//! Serves the Sentinel commands of one connection, and tells it when a master is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;
use tollgate_api_service::RejectionReason;
use tollgate_listener::{ClientIo, SharedStream};
use tollgate_node::NodeId;

use super::Sentinel;
use super::endpoint::{Arrival, Endpoint};
use super::roster::Peer;
use super::subscriptions::Subscriptions;
use super::visits::Visit;
use crate::arguments::{shown, unknown_subcommand};
use crate::error::CommandError;
use crate::frames::Words;
use crate::libraries;
use crate::replies::Replies;
use crate::session::Session;

/// Interval at which a subscribed connection checks the peers.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// One connection's view of the sentinel.
pub(crate) struct SentinelClient<'a> {
    sentinel: &'a Sentinel,
    socket: &'a SharedStream,
    is_secure: bool,
    server_name: Option<String>,
    visit: Visit<'a>,
    /// True once the connection has sent a command that only a sentinel serves.
    is_in_use: bool,
    /// The service name in the last request that had one.
    name: Option<String>,
    subscriptions: Subscriptions,
    /// The peers that were serving at the last check. A subscriber may be using any of them as its master.
    masters: BTreeMap<NodeId, Endpoint>,
}

/// No node is known to be ready, so the connection must close. Every client library then asks its next sentinel, but some
/// give up after an error or a null.
pub(crate) struct NoMaster;

impl<'a> SentinelClient<'a> {
    pub(crate) fn new(sentinel: &'a Sentinel, socket: &'a SharedStream, io: &ClientIo) -> Self {
        Self {
            sentinel,
            socket,
            is_secure: matches!(io, ClientIo::Tls(_)),
            server_name: io.server_name().map(str::to_owned),
            visit: sentinel.visits.begin(socket.client_address()),
            is_in_use: false,
            name: None,
            subscriptions: Subscriptions::default(),
            masters: BTreeMap::new(),
        }
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.is_in_use
    }

    #[inline]
    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscriptions.count() > 0
    }

    /// `SENTINEL`. Every service name is valid, but `MASTERS` can list only the known ones.
    pub(crate) async fn command(
        &mut self,
        session: &Session<'_>,
        mut words: Words<'_>,
        replies: &mut Replies,
    ) -> Result<Result<(), NoMaster>, CommandError> {
        let (subcommand, name) = (words.next().unwrap_or_default(), words.next().map(shown));
        if libraries::probes_server_type(session.lib_name()) {
            return Err(CommandError::invalid("use the standalone mode of this client library").expected());
        }
        self.begin_use();

        let known = subcommand.to_ascii_lowercase();
        match (known.as_slice(), name.as_deref(), words.len()) {
            (b"masters", None, 0) => self.masters(session, replies).await,
            (b"master", Some(name), 0) => {
                let Some(master) = self.master().await else { return Ok(Err(NoMaster)) };
                self.describe_masters([name].into_iter(), &master, "master", replies);
            }
            (b"get-master-addr-by-name", Some(_), 0) => {
                let Some(Endpoint { host, port }) = self.master().await else { return Ok(Err(NoMaster)) };
                replies.array(2);
                replies.texts(&[&host, &port.to_string()]);
            }
            (b"replicas" | b"slaves", Some(_), 0) => replies.array(0),
            (b"sentinels", Some(_), 0) => {
                let (peers, arrival) = (self.sentinel.roster.peers().await, self.arrival());
                let endpoints: Vec<_> = peers.iter().filter_map(|peer| endpoint(&arrival, peer)).collect();
                replies.array(endpoints.len());
                for endpoint in endpoints {
                    describe(&format!("{}:{}", endpoint.host, endpoint.port), &endpoint, "sentinel", &[], replies);
                }
            }
            _ => {
                let supported = "MASTERS, and MASTER, GET-MASTER-ADDR-BY-NAME, REPLICAS or SENTINELS with a name";
                return Err(unknown_subcommand(subcommand, supported));
            }
        }
        self.name = name.or(self.name.take());
        Ok(Ok(()))
    }

    /// `SUBSCRIBE` and `PSUBSCRIBE`.
    pub(crate) async fn subscribe(
        &mut self,
        is_pattern: bool,
        words: Words<'_>,
        replies: &mut Replies,
    ) -> Result<(), CommandError> {
        let was_subscribed = self.is_subscribed();
        self.subscriptions.add(is_pattern, words, replies)?;
        self.begin_use();
        if !was_subscribed {
            self.masters = self.serving_peers(&self.sentinel.roster.peers().await);
        }
        Ok(())
    }

    /// `UNSUBSCRIBE` and `PUNSUBSCRIBE`.
    pub(crate) fn unsubscribe(&mut self, is_pattern: bool, words: Words<'_>, replies: &mut Replies) {
        self.subscriptions.remove(is_pattern, words, replies);
    }

    /// Waits until a peer stops serving, and writes the messages that name this node in its place. Jedis changes its master
    /// only after such a message. This is cancel safe.
    pub(crate) async fn announce_loss(&mut self, replies: &mut Replies) {
        let lost = loop {
            sleep(POLL_INTERVAL).await;
            if let Some(lost) = self.take_lost().await {
                break lost;
            }
        };

        let (own, names) = (self.own(), &self.sentinel.options.names);
        for name in names.iter().chain(self.name.iter().filter(|name| !names.contains(name))) {
            let message = format!("{name} {} {} {} {}", lost.host, lost.port, own.host, own.port);
            self.subscriptions.publish(&message, replies);
        }
    }

    /// Returns a peer that has stopped serving, once this node is ready to replace it.
    async fn take_lost(&mut self) -> Option<Endpoint> {
        let (node, peers) = (self.sentinel.roster.node(), self.sentinel.roster.peers().await);
        self.masters.append(&mut self.serving_peers(&peers));

        // A peer that has only missed a survey is not lost.
        let alive = node.alive_nodes();
        let has_stopped = |id: &NodeId| peers.iter().any(|peer| peer.id == *id && !peer.report.is_serving);
        let lost = *self.masters.keys().find(|id| !alive.contains(*id) || has_stopped(id))?;
        if node.is_ready() { self.masters.remove(&lost) } else { None }
    }

    /// The address of a lost master is only informative, so a peer counts even if the client cannot use that.
    fn serving_peers(&self, peers: &[Peer]) -> BTreeMap<NodeId, Endpoint> {
        let (alive, arrival) = (self.sentinel.roster.node().alive_nodes(), self.arrival());
        let serving = peers.iter().filter(|peer| peer.report.is_serving && alive.contains(&peer.id));
        let bound = |peer: &Peer| {
            let bound = peer.report.listening.bound;
            Endpoint { host: bound.ip().to_string(), port: bound.port() }
        };
        serving.map(|peer| (peer.id, endpoint(&arrival, peer).unwrap_or_else(|| bound(peer)))).collect()
    }

    fn begin_use(&mut self) {
        self.is_in_use = true;
        self.visit.exclude();
    }

    async fn masters(&mut self, session: &Session<'_>, replies: &mut Replies) {
        let (master, own) = (self.master().await, self.own());
        let is_listed_in_vain = master.as_ref() == Some(&own) && self.visit.is_fruitless();
        if is_listed_in_vain && libraries::searches_masters(session.lib_name()) {
            session.report(b"SENTINEL MASTERS", RejectionReason::SentinelName);
        }

        let names = &self.sentinel.options.names;
        let (endpoint, flags) = master.map_or((own, "master,s_down"), |master| (master, "master"));
        replies.array(names.len());
        self.describe_masters(names.iter().map(String::as_str), &endpoint, flags, replies);
    }

    async fn master(&self) -> Option<Endpoint> {
        if self.sentinel.roster.is_serving() {
            return Some(self.own());
        }
        let (peers, arrival) = (self.sentinel.roster.peers().await, self.arrival());
        let alive = self.sentinel.roster.node().alive_nodes();
        let mut serving = peers.iter().filter(|peer| peer.report.is_serving && alive.contains(&peer.id));
        serving.find_map(|peer| endpoint(&arrival, peer))
    }

    fn describe_masters<'n>(
        &self,
        names: impl Iterator<Item = &'n str>,
        master: &Endpoint,
        flags: &str,
        replies: &mut Replies,
    ) {
        let nodes = self.sentinel.roster.node().cluster_status().nodes.len();
        let [others, quorum] = [nodes.saturating_sub(1), nodes / 2 + 1].map(|count| count.to_string());
        let fields =
            [["config-epoch", "0"], ["num-slaves", "0"], ["num-other-sentinels", &others], ["quorum", &quorum]];
        names.for_each(|name| describe(name, master, flags, &fields, replies));
    }

    fn own(&self) -> Endpoint {
        self.arrival().own(self.sentinel.options.advertised.as_ref())
    }

    fn arrival(&self) -> Arrival {
        let local = self.socket.local_address().unwrap_or(self.sentinel.options.bound);
        Arrival { local, is_secure: self.is_secure, server_name: self.server_name.clone() }
    }
}

fn endpoint(arrival: &Arrival, peer: &Peer) -> Option<Endpoint> {
    arrival.peer(&peer.report.listening, &peer.peer_address)
}

/// Writes the fields of an instance. Predis reads the first five by their position.
fn describe(name: &str, endpoint: &Endpoint, flags: &str, others: &[[&str; 2]], replies: &mut Replies) {
    replies.map(5 + others.len());
    replies.texts(&[
        "name",
        name,
        "ip",
        &endpoint.host,
        "port",
        &endpoint.port.to_string(),
        "runid",
        "",
        "flags",
        flags,
    ]);
    replies.texts(others.as_flattened());
}
