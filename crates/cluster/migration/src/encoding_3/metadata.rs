//! The state machine of the metadata group in encoding 3.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tollgate_alerts::{Entry, Ledger, Silence};
use tollgate_limiter::{self as limiter, LimitName};
use tollgate_metadata::NodeId;
use tollgate_metadata::header::Header;
use tollgate_metadata::state::{self as current, ClusterState, Duty, Member};
use tollgate_metadata::version::PREVIOUS_VERSION;
use tollgate_raft::codec::{DecodeError, encode};

use super::job_founders::record;
use super::limit::{Limit, Limits};
use super::old_state::{self, OldState};
use crate::version_20::write_metadata;

/// The number of job groups that a migrated cluster gets. It cannot come from the configuration, which may differ between nodes.
const JOB_GROUPS: u32 = 4;

const MAX_NODES: usize = 64;

/// The number of change IDs that were stored to detect retries.
const REMEMBERED_CHANGES: usize = 4_096;

/// The replicated state. The alert ledger has the same layout and rules in both encodings.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct State {
    identity: Option<Identity>,
    nodes: BTreeMap<NodeId, Member>,
    limits: Limits,
    /// The limits of each node's configuration file, as last applied.
    files: BTreeMap<NodeId, BTreeMap<LimitName, Limit>>,
    made: VecDeque<(u128, Outcome)>,
    alerts: Ledger,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Identity {
    cluster: u128,
    secret: [u8; 32],
    shards: u32,
    replication: u32,
    founders: BTreeMap<NodeId, String>,
}

/// The response to a change. It is decoded and never used, because the callers ended with the old processes.
#[derive(Debug, Deserialize, Serialize)]
enum Outcome {
    Done,
    Created,
    UnknownLimit,
    TooManyLimits,
    UnknownNode,
    TooManyNodes,
    OtherData,
    AddressTaken,
    ElsewhereAlready,
    LastNode,
    Alerts(tollgate_alerts::Applied),
}

#[derive(Deserialize)]
enum Command {
    Found(Identity),
    Change(u128, Change),
    Forget(NodeId),
    Alerts(Entry),
}

#[derive(Deserialize)]
enum Change {
    PutLimit(Limit),
    DeleteLimit(LimitName),
    ApplyFile(NodeId, Vec<Limit>),
    Introduce { node: NodeId, peer: String, http: String, instance: u128 },
    AddNode(NodeId, String),
    RemoveNode(NodeId),
    SetDraining(NodeId, bool),
    PutSilence(Silence, i64),
    EndSilence(u64, i64),
}

/// A log entry's command. One type served all groups.
#[derive(Deserialize)]
enum GroupCommand {
    Shard(Impossible),
    Metadata(Command),
}

/// Fails to decode.
#[derive(Deserialize)]
enum Impossible {}

impl OldState for State {
    fn load(&mut self, snapshot: &[u8]) -> Result<usize, DecodeError> {
        let length;
        (*self, length) = old_state::decode_prefix(snapshot)?;
        Ok(length)
    }

    fn save(&self) -> Vec<u8> {
        old_state::encode(self)
    }

    fn apply(&mut self, command: &[u8]) -> Result<(), DecodeError> {
        let GroupCommand::Metadata(command) = old_state::decode(command)?;
        match command {
            Command::Found(identity) => self.found(identity),
            Command::Change(id, change) => self.change_once(id, change),
            Command::Forget(node) => {
                self.files.remove(&node);
                self.nodes.remove(&node);
            }
            Command::Alerts(entry) => drop(self.alerts.apply(&entry)),
        }
        Ok(())
    }

    /// Writes the fields of [`ClusterState`] in their order.
    fn converted(&self) -> Vec<u8> {
        let no_time = None::<i64>;
        let file = |limits: &BTreeMap<LimitName, Limit>| -> BTreeMap<LimitName, limiter::Limit> {
            limits.iter().map(|(name, limit)| (name.clone(), limit.converted())).collect()
        };
        let files: BTreeMap<_, _> = self.files.iter().map(|(node, limits)| (node, (file(limits), no_time))).collect();
        let (made, join_tokens) = (Vec::<()>::new(), Vec::<()>::new());
        let empty = ClusterState::default();

        let header = Header { version: PREVIOUS_VERSION, identity: self.converted_identity(), ..Header::default() };
        let encoded = encode(&(
            (header, &self.nodes, self.limits.converted(), (files, no_time), made, &self.alerts),
            (empty.guard(), join_tokens, empty.tokens(), empty.catalog(), empty.audit()),
        ));
        write_metadata(&encoded).into()
    }
}

impl State {
    fn converted_identity(&self) -> Option<current::Identity> {
        let Identity { cluster, secret, shards, replication, founders } = self.identity.clone()?;
        let mut identity = current::Identity { cluster, secret, shards, job_groups: JOB_GROUPS, replication, founders };

        // A node that an operator added and that never started has no instance.
        let staying = self.nodes.iter().filter(|(_, member)| member.duty != Duty::Leaving);
        let started = staying.filter_map(|(node, member)| Some((*node, member.instance?)));
        record(&mut identity, &started.collect());
        Some(identity)
    }

    fn found(&mut self, identity: Identity) {
        if self.identity.is_none() {
            for (node, peer) in &identity.founders {
                self.nodes.insert(*node, Member { peer: peer.clone(), ..Member::default() });
            }
            self.identity = Some(identity);
        }
    }

    fn change_once(&mut self, id: u128, change: Change) {
        if self.made.iter().any(|(made, _)| *made == id) {
            return;
        }

        match change {
            Change::PutLimit(limit) => self.limits.put(limit),
            Change::DeleteLimit(name) => self.limits.remove(&name),
            Change::ApplyFile(node, limits) => self.apply_file(node, limits),
            Change::Introduce { node, peer, http, instance } => self.introduce(node, peer, http, instance),
            Change::AddNode(node, peer) => self.add_node(node, peer),
            Change::RemoveNode(node) => self.set_duty(node, Duty::Leaving),
            Change::SetDraining(node, true) => self.set_duty(node, Duty::Draining),
            Change::SetDraining(node, false) => self.set_duty(node, Duty::Serving),
            Change::PutSilence(silence, at_ms) => drop(self.alerts.apply(&Entry::Silence { silence, at_ms })),
            Change::EndSilence(silence, at_ms) => drop(self.alerts.apply(&Entry::EndSilence { silence, at_ms })),
        }

        if self.made.len() >= REMEMBERED_CHANGES {
            self.made.pop_front();
        }
        self.made.push_back((id, Outcome::Done));
    }

    /// Applies what differs from the node's previous file. A node's first file only adds missing limits.
    fn apply_file(&mut self, node: NodeId, limits: Vec<Limit>) {
        let file: BTreeMap<_, _> = limits.into_iter().map(|limit| (limit.name.clone(), limit)).collect();
        let before = self.files.insert(node, file.clone());
        let is_first = before.is_none();
        let before = before.unwrap_or_default();

        for name in before.keys().filter(|name| !file.contains_key(*name)) {
            self.limits.remove(name);
        }
        for limit in file.into_values().filter(|limit| before.get(&limit.name) != Some(limit)) {
            if !(is_first && self.limits.contains(&limit.name)) {
                self.limits.put(limit);
            }
        }
    }

    fn introduce(&mut self, node: NodeId, peer: String, http: String, instance: u128) {
        let is_accepted = match self.nodes.get(&node) {
            Some(member) => member.instance.is_none_or(|known| known == instance),
            None => self.nodes.len() < MAX_NODES,
        };
        if is_accepted {
            let member = self.nodes.entry(node).or_default();
            *member = Member { peer, http: Some(http), instance: Some(instance), duty: member.duty };
        }
    }

    fn add_node(&mut self, node: NodeId, peer: String) {
        let is_taken = self.nodes.iter().any(|(other, member)| *other != node && member.peer == peer);
        let is_accepted = match self.nodes.get(&node) {
            Some(member) => member.instance.is_none(),
            None => self.nodes.len() < MAX_NODES,
        };
        if is_accepted && !is_taken {
            self.nodes.entry(node).or_default().peer = peer;
        }
    }

    fn set_duty(&mut self, node: NodeId, duty: Duty) {
        let is_last = !self.nodes.iter().any(|(other, member)| *other != node && member.duty != Duty::Leaving);
        if let Some(member) = self.nodes.get_mut(&node)
            && member.duty != Duty::Leaving
            && !(duty == Duty::Leaving && is_last)
        {
            member.duty = duty;
        }
    }
}
