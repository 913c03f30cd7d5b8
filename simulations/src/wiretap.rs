//! Classifies the frames between nodes, so that faults can target one kind of message and oracles can check responses.

use std::collections::{BTreeMap, BTreeSet};

use tollgate_migration::{read_notice, read_request};
use tollgate_node::NodeId;
use tollgate_peers::messaging::wire::{Notice, Request};
use tollgate_shard::{ShardRequest, ShardResponse};

use crate::kernel::Ms;
use crate::network::Link;
use crate::oracles::durability::{Claim, Durability};
use crate::raft_format::GroupRequest;

/// The transport's codes for the kinds of frames.
const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const NOTICE: u8 = 5;

/// The purpose of a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Topic {
    /// A vote or a pre-vote.
    Vote,
    /// Log entries.
    Append,
    /// An append without entries, which also reports commits.
    Heartbeat,
    Snapshot,
    /// A leadership transfer.
    Transfer,
    Lease,
    /// A metadata change.
    Change,
    /// A query of a shard's clock.
    Clock,
    /// A change of a shard's replicas.
    Move,
    Acquire,
    /// The confirmation of a hold.
    Confirm,
    /// A refund that has no response.
    Refund,
    /// A settlement or a renewal.
    Settle,
    /// The release of a permit, or a reset.
    Return,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Message {
    Request(Topic),
    Response(Topic),
}

/// What happens to a frame that matches a rule.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Effect {
    Drop,
    Delay(Ms),
    /// It arrives on time, and again after this delay.
    Repeat(Ms),
    /// It arrives, and its sender crashes within a millisecond. Such a rule applies once.
    CrashSender,
}

/// A fault of all frames with one kind of message. `None` matches any node or group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Rule {
    pub(crate) message: Message,
    pub(crate) effect: Effect,
    pub(crate) from: Option<NodeId>,
    pub(crate) to: Option<NodeId>,
    pub(crate) group: Option<u32>,
}

impl Rule {
    pub(crate) const fn request(topic: Topic, effect: Effect) -> Self {
        Self { message: Message::Request(topic), effect, from: None, to: None, group: None }
    }

    pub(crate) const fn response(topic: Topic, effect: Effect) -> Self {
        Self { message: Message::Response(topic), ..Self::request(topic, effect) }
    }

    fn matches(&self, (from, to): Link, messages: &[Message], group: Option<u32>) -> bool {
        messages.contains(&self.message)
            && self.from.is_none_or(|node| node == from)
            && self.to.is_none_or(|node| node == to)
            && (self.group.is_none() || self.group == group)
    }
}

/// A request that may get a response.
#[derive(Clone, Copy)]
struct Call {
    topic: Topic,
    group: Option<u32>,
    claim: Option<Claim>,
}

/// Sees every frame at the moment that it is sent.
#[derive(Default)]
pub(crate) struct Wiretap {
    /// The first matching rule applies.
    pub(crate) rules: Vec<Rule>,
    /// The number of frames that have matched a rule.
    pub(crate) hits: u64,
    /// The nodes that [`Effect::CrashSender`] has selected.
    pub(crate) crashing: BTreeSet<NodeId>,
    pub(crate) durability: Durability,
    /// By caller and call ID. They are retained for the whole run, because a repeated request gets another response.
    calls: BTreeMap<(NodeId, u128), Call>,
}

impl Wiretap {
    /// Inspects a frame, and returns the effect of the rule that it matches.
    pub(crate) fn inspect(&mut self, link: Link, frame: &[u8]) -> Option<Effect> {
        let (kind, rest) = frame.split_first()?;
        let (id, body) = rest.split_first_chunk().map(|(id, body)| (u128::from_le_bytes(*id), body))?;
        let (messages, group) = match *kind {
            REQUEST => {
                let call = self.classify(body)?;
                self.calls.insert((link.0, id), call);
                (vec![Message::Request(call.topic)], call.group)
            }
            RESPONSE => {
                let call = self.calls.get(&(link.1, id))?;
                if let Some((group, claim)) = call.group.zip(call.claim) {
                    self.durability.check(link.0, group, claim, body);
                }
                (vec![Message::Response(call.topic)], call.group)
            }
            NOTICE if !self.rules.is_empty() => (forwarded(body), None),
            _ => return None,
        };

        let index = self.rules.iter().position(|rule| rule.matches(link, &messages, group))?;
        let effect = self.rules[index].effect;
        self.hits += 1;
        if effect == Effect::CrashSender {
            self.rules.remove(index);
            self.crashing.insert(link.0);
        }
        Some(effect)
    }

    fn classify(&self, request: &[u8]) -> Option<Call> {
        if let Some((group, request)) = GroupRequest::of(request) {
            let topic = match request {
                GroupRequest::Append(_) => Topic::Append,
                GroupRequest::Vote(_) | GroupRequest::PreVote(_) => Topic::Vote,
                GroupRequest::Transfer(..) => Topic::Transfer,
                GroupRequest::Snapshot(_) => Topic::Snapshot,
            };
            return Some(Call { topic, group: Some(group), claim: Claim::of(&request) });
        }

        // Only rules need the other requests, and decoding all of them would slow every run.
        if self.rules.is_empty() {
            return None;
        }
        let topic = match read_request(request).ok()??.0 {
            Request::Raft(_) => Topic::Heartbeat,
            Request::Lease { .. } => Topic::Lease,
            Request::Change(..) => Topic::Change,
            Request::ShardTime(_) => Topic::Clock,
            Request::Move(..) => Topic::Move,
            _ => return None,
        };
        Some(Call { topic, group: None, claim: None })
    }
}

/// Returns the shard requests and responses in a notice.
fn forwarded(notice: &[u8]) -> Vec<Message> {
    let Ok(Some(Notice::Batch(batch))) = read_notice(notice) else { return Vec::new() };
    let requests = batch.requests.iter().filter_map(|ask| match ask.request {
        ShardRequest::Confirm(_) => Some(Topic::Confirm),
        ShardRequest::Refund(_) | ShardRequest::Release(_) => Some(Topic::Refund),
        ShardRequest::Settle(_) | ShardRequest::Renew(..) | ShardRequest::Correct(..) => Some(Topic::Settle),
        ShardRequest::Return(..) | ShardRequest::Reset(..) => Some(Topic::Return),
        ShardRequest::Acquire(..) | ShardRequest::AcquireAll(_) | ShardRequest::Count(_) | ShardRequest::Check(..) => {
            Some(Topic::Acquire)
        }
        ShardRequest::Departed(..) | ShardRequest::StillWaits(_) | ShardRequest::Credit(_) => None,
    });
    let responses = batch.responses.iter().filter_map(|answer| match answer.response {
        ShardResponse::Acquired(_) | ShardResponse::AcquiredAll(_) | ShardResponse::Counted(_) => Some(Topic::Acquire),
        ShardResponse::Confirmed(_) => Some(Topic::Confirm),
        ShardResponse::Settled(_) => Some(Topic::Settle),
        ShardResponse::Done(_) => Some(Topic::Return),
        ShardResponse::Credited { .. } => None,
    });
    requests.map(Message::Request).chain(responses.map(Message::Response)).collect()
}
