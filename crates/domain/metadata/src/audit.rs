//! The audit log: the author, origin and time of each change.
//!
//! A requested change carries its author ([`Signed`]). One Raft entry applies the change and records it atomically.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bincode::enc::write::SizeWriter;
use serde::{Deserialize, Serialize};
use tollgate_adaptive::Mode;
use tollgate_alerts::Silence;
use tollgate_auth::{Scopes, Token};
use tollgate_limiter::{Correction, Limit, LimitId, LimitName, Settled};
use tollgate_llm::CacheScope;

use crate::NodeId;
use crate::guard::GuardEntry;
use crate::provider_change::ProviderChange;
use crate::size_overrides::SizeBounds;
use crate::state::{Change, ClusterState};

/// Maximum number of entries. The oldest is evicted first.
pub const MAX_AUDITED: usize = 10_000;

/// Maximum encoded size of the entries beyond their [`FREE_BYTES`]. Each can hold two versions of a limit. The latest
/// entry is always retained.
pub const MAX_AUDITED_BYTES: usize = 4 << 20;

/// The room of each entry for the names of its fields, so that ordinary entries are evicted only by their number.
pub const FREE_BYTES: usize = 1 << 10;

/// Author of a change.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Author {
    /// The name of the token or other authentication method.
    pub name: String,
    /// The client's address; `None` if the change originated on the node.
    pub address: Option<String>,
    /// Id of the author's token. The change is rejected if the token is revoked before the change is applied.
    pub token: Option<String>,
}

/// A change with its author and request time, in Unix milliseconds.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Signed {
    pub author: Author,
    pub at_ms: i64,
    pub change: Change,
}

/// An entry of the audit log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct AuditEntry {
    /// The sequence number, starting at 1.
    pub number: u64,
    /// Unix milliseconds, on the clock of the node that received the request.
    pub at_ms: i64,
    pub author: Author,
    pub event: AuditEvent,
}

/// A change recorded in the audit log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum AuditEvent {
    /// A limit changed. `before` is `None` for a creation, and `after` is `None` for a deletion. After a rename, `name`
    /// is the new one.
    Limit { name: LimitName, before: Option<Box<Limit>>, after: Option<Box<Limit>> },
    /// A bucket was reset.
    Reset(BucketName),
    /// A node's address was registered before it joined.
    NodeExpected(NodeId, String),
    /// A node's removal started.
    NodeRemoved(NodeId),
    /// A node's drain started (`true`), or its drain or removal was ended (`false`).
    NodeDrained(NodeId, bool),
    /// A single-use join token was created.
    JoinTokenMade(u128),
    /// A node joined with a token: the token's id and the node's instance id.
    NodeJoined(u128, u128),
    /// An API token was created: its id, name and scopes.
    TokenMade(String, String, Scopes),
    /// The API token with this id and name was revoked.
    TokenRevoked(String, String),
    /// The provider with this id was created or updated.
    ProviderPut(String),
    /// The provider with this id was deleted.
    ProviderDeleted(String),
    /// The route with this name was created or updated.
    RoutePut(String),
    /// The route with this name was deleted.
    RouteDeleted(String),
    /// Cached LLM responses were invalidated.
    AnswersInvalidated(CacheScope),
    /// An alert silence was created.
    Silenced(Box<Silence>),
    /// The silence with this id was ended.
    SilenceEnded(u64),
    /// The cluster mode was overridden until the given time, in Unix milliseconds.
    ModeChosen(Mode, i64),
    /// Adaptive batch sizing was frozen (`true`) or resumed (`false`).
    SizesFrozen(bool),
    /// A lane's size bounds were set or removed.
    SizesBounded(String, Option<SizeBounds>),
    /// The cluster version rose.
    UpgradeFinalized,
    /// The replication factor changed.
    ReplicationChanged { before: u32, after: u32 },
    /// A full backup that began at this Unix millisecond was completed.
    FullBackup(i64),
    /// A bucket's usage was corrected.
    Corrected(Box<BucketCorrection>),
    /// The cluster was created from the data directories of another one, or from its backup of this Unix millisecond.
    Recovered { predecessor: u128, backup_ms: Option<i64> },
    /// The pause of a restored cluster was ended.
    Resumed,
}

/// A correction of a bucket, and its effect.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct BucketCorrection {
    pub bucket: BucketName,
    pub correction: Correction,
    pub effect: Settled,
    /// The spend in the ledger, if the correction reconciled a budget with it.
    pub ledger: Option<u64>,
}

/// The human-readable identity of a bucket.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct BucketName {
    pub limit: String,
    pub prefix: String,
    pub labels: BTreeMap<String, String>,
}

/// The audit log.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Audit {
    /// Number of the latest entry.
    latest: u64,
    /// The encoded size of all entries.
    bytes: usize,
    entries: VecDeque<AuditEntry>,
}

impl Audit {
    /// Number of the latest entry; 0 if there is none.
    pub fn latest(&self) -> u64 {
        self.latest
    }

    /// Returns the entries, oldest first.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &AuditEntry> + ExactSizeIterator {
        self.entries.iter()
    }

    pub(crate) fn add(&mut self, author: &Author, at_ms: i64, event: AuditEvent) {
        self.latest += 1;
        let entry = AuditEntry { number: self.latest, at_ms, author: author.clone(), event };
        self.bytes += entry.encoded_bytes();
        self.entries.push_back(entry);
        while self.entries.len() > MAX_AUDITED
            || self.bytes > MAX_AUDITED_BYTES + self.entries.len() * FREE_BYTES && self.entries.len() > 1
        {
            let oldest = self.entries.pop_front().expect("the audit log is not empty");
            self.bytes -= oldest.encoded_bytes();
        }
    }

    pub(crate) fn encoded_bytes(&self) -> usize {
        self.bytes
    }
}

impl AuditEntry {
    fn encoded_bytes(&self) -> usize {
        let mut size = SizeWriter::default();
        let configuration = bincode::config::standard().with_fixed_int_encoding();
        bincode::serde::encode_into_writer(self, &mut size, configuration)
            .expect("measuring the encoded size cannot fail");
        size.bytes_written
    }
}

/// The state that the audit log needs from before a change.
pub(crate) enum Before {
    /// The current values of the limits that the change may affect.
    Limits(BTreeMap<LimitName, Option<(LimitId, Box<Limit>)>>),
    /// Events that do not depend on the resulting state.
    Events(Vec<AuditEvent>),
}

impl Before {
    pub(crate) fn new(state: &ClusterState, change: &Change) -> Self {
        let limits = |names: &mut dyn Iterator<Item = &LimitName>| {
            Self::Limits(names.map(|name| (name.clone(), limit(state, name))).collect())
        };
        let made = |id: &String, token: &Token| AuditEvent::TokenMade(id.clone(), token.name.clone(), token.scopes);
        let event = match change {
            Change::PutLimit(limit) => return limits(&mut [&limit.name].into_iter()),
            Change::PutLimits(list) => return limits(&mut list.iter().map(|limit| &limit.name)),
            Change::DeleteLimit(name) => return limits(&mut [name].into_iter()),
            Change::ApplyFile(node, file) => {
                let names = file.limits.iter().map(|limit| &limit.name);
                return limits(&mut names.chain(state.names_in_file(*node)));
            }
            Change::NoteReset(bucket) => AuditEvent::Reset(bucket.clone()),
            Change::NoteJoinToken(token) => AuditEvent::JoinTokenMade(*token),
            Change::UseJoinToken(used) => AuditEvent::NodeJoined(used.token, used.instance),
            Change::AddNode(node, peer) => AuditEvent::NodeExpected(*node, peer.clone()),
            Change::RemoveNode(node) => AuditEvent::NodeRemoved(*node),
            Change::CancelRemoval(node) => AuditEvent::NodeDrained(*node, false),
            Change::RaiseVersion(_) => AuditEvent::UpgradeFinalized,
            Change::SetReplication(after) if *after == state.replication() => return Self::Events(Vec::new()),
            Change::SetReplication(after) => {
                AuditEvent::ReplicationChanged { before: state.replication(), after: *after }
            }
            Change::NoteBackup(taken_ms) => AuditEvent::FullBackup(*taken_ms),
            Change::Resume(_) => return Self::Events(Vec::from_iter(state.is_paused().then_some(AuditEvent::Resumed))),
            Change::NoteCorrection(noted) => AuditEvent::Corrected(noted.clone()),
            Change::SetDraining(node, draining) => AuditEvent::NodeDrained(*node, *draining),
            Change::AddToken(id, token) => made(id, token),
            Change::AddTokens(tokens) => {
                return Self::Events(tokens.iter().map(|(id, token)| made(id, token)).collect());
            }
            Change::RevokeToken(id) => {
                let known = state.tokens().iter().find(|(other, _)| other == id);
                AuditEvent::TokenRevoked(id.clone(), known.map(|(_, token)| token.name.clone()).unwrap_or_default())
            }
            Change::Provider(ProviderChange::Put(id, ..)) => AuditEvent::ProviderPut(id.clone()),
            Change::Provider(ProviderChange::Delete(id)) => AuditEvent::ProviderDeleted(id.clone()),
            Change::Provider(ProviderChange::PutRoute(name, _)) => AuditEvent::RoutePut(name.clone()),
            Change::Provider(ProviderChange::DeleteRoute(name)) => AuditEvent::RouteDeleted(name.clone()),
            Change::Provider(ProviderChange::Invalidate(scope)) => AuditEvent::AnswersInvalidated(scope.clone()),
            Change::PutSilence(silence, _) => AuditEvent::Silenced(Box::new(silence.clone())),
            Change::EndSilence(number, _) => AuditEvent::SilenceEnded(*number),
            Change::Guard(GuardEntry::Chosen { mode, choice, .. }) => AuditEvent::ModeChosen(*mode, choice.until_ms),
            Change::Guard(GuardEntry::Sizes { are_frozen, .. }) => AuditEvent::SizesFrozen(*are_frozen),
            Change::Guard(GuardEntry::Bounds { lane, to }) => AuditEvent::SizesBounded(lane.clone(), *to),
            Change::Guard(GuardEntry::Ruled { .. } | GuardEntry::Load(_) | GuardEntry::Breaker { .. })
            | Change::Provider(ProviderChange::Configured(..))
            | Change::Introduce { .. }
            | Change::Locate { .. }
            | Change::NoteTokenUse(..)
            | Change::Signed(_) => return Self::Events(Vec::new()),
        };
        Self::Events(vec![event])
    }

    /// Returns the audit events, given the state after the change.
    pub(crate) fn events(self, state: &ClusterState) -> Vec<AuditEvent> {
        match self {
            Self::Events(events) => events,
            Self::Limits(limits) => {
                // A renamed limit keeps its ID.
                let mut earlier: BTreeMap<_, _> = limits.values().flatten().cloned().collect();
                let later: BTreeSet<_> = limits.keys().filter_map(|name| Some(limit(state, name)?.0)).collect();
                let events = limits.into_iter().filter_map(|(name, before)| {
                    let (before, after) = match limit(state, &name) {
                        Some((id, after)) => (earlier.remove(&id), Some(after)),
                        None => (before.filter(|(id, _)| !later.contains(id)).map(|(_, before)| before), None),
                    };
                    (before != after).then_some(AuditEvent::Limit { name, before, after })
                });
                events.collect()
            }
        }
    }
}

fn limit(state: &ClusterState, name: &LimitName) -> Option<(LimitId, Box<Limit>)> {
    state.limits().get(name.as_str()).map(|(id, limit)| (id, Box::new(Limit::clone(limit))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A trail to which `count` entries with a text of `bytes` were added.
    fn trail(count: usize, bytes: usize) -> Audit {
        let author = Author { name: "ann".to_owned(), address: None, token: None };
        let mut audit = Audit::default();
        for _ in 0..count {
            audit.add(&author, 7, AuditEvent::RoutePut("r".repeat(bytes)));
        }
        assert_eq!(audit.encoded_bytes(), audit.entries().map(AuditEntry::encoded_bytes).sum::<usize>());
        audit
    }

    #[test]
    fn the_oldest_entries_are_evicted_beyond_the_maximum_count_or_size() {
        for (count, bytes, kept) in
            [(MAX_AUDITED + 1, 10, MAX_AUDITED), (50, 1 << 19, 8), (3, 2 * MAX_AUDITED_BYTES, 1)]
        {
            let audit = trail(count, bytes);
            let numbers: Vec<_> = audit.entries().map(|entry| entry.number as usize).collect();
            assert_eq!(numbers, (count - kept + 1..=count).collect::<Vec<_>>(), "{bytes} bytes each");
        }
    }
}
