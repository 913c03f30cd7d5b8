//! Rejects impossible terms and log positions before they reach openraft.
//!
//! Openraft trusts its peers. A term or log index at the integer maximum stops the group on every node that receives
//! it. The failure is permanent because the vote is persisted. Each election increments the term by one, so a term far
//! ahead of the local one cannot be valid.

use openraft::vote::RaftLeaderId;

use crate::NodeId;
use crate::calls::RaftRequest;
use crate::type_config::{AppendEntries, LogId, Vote, term_of};

/// The maximum lead of a peer's term over the local one: an election every 100 ms for 13 years.
const MAX_TERMS_AHEAD: u64 = 1 << 32;

/// The maximum plausible log index: a million entries a second for two thousand years.
const MAX_INDEX: u64 = 1 << 56;

/// Returns whether `sender` could validly send this request to a replica in `own_term`.
pub(crate) fn is_plausible(sender: NodeId, own_term: u64, request: &RaftRequest) -> bool {
    let check = |vote, log| is_vote_plausible(sender, own_term, vote) && is_log_id_plausible(vote, log);
    match request {
        RaftRequest::Append(append) => is_append_plausible(sender, own_term, append),
        RaftRequest::Vote(request) | RaftRequest::PreVote(request) => check(&request.vote, request.last_log_id),
        RaftRequest::TransferLeader(request) => check(request.from_leader(), request.last_log_id().copied()),
        RaftRequest::Snapshot(part) => check(&part.vote, part.meta.last_log_id),
    }
}

/// Returns whether an append request or heartbeat is plausible.
pub(crate) fn is_append_plausible(sender: NodeId, own_term: u64, append: &AppendEntries) -> bool {
    let mut logs = [append.prev_log_id, append.leader_commit].into_iter();
    is_vote_plausible(sender, own_term, &append.vote)
        && logs.all(|log| is_log_id_plausible(&append.vote, log))
        && append.entries.iter().all(|entry| is_log_id_plausible(&append.vote, Some(entry.log_id)))
}

fn is_vote_plausible(sender: NodeId, own_term: u64, vote: &Vote) -> bool {
    *vote.leader_id.node_id() == sender && is_term_plausible(own_term, vote)
}

/// Returns whether the vote's term is plausible for a replica in `own_term`.
pub(crate) fn is_term_plausible(own_term: u64, vote: &Vote) -> bool {
    vote.leader_id.term() <= own_term.saturating_add(MAX_TERMS_AHEAD)
}

/// Returns whether a replica with this vote could hold the entry: its index is in range and its term is no later.
fn is_log_id_plausible(vote: &Vote, log: Option<LogId>) -> bool {
    log.is_none_or(|log| log.index <= MAX_INDEX && term_of(log.leader_id) <= vote.leader_id.term())
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::type_config::leadership;
    use crate::wire::Candidacy;

    fn vote(term: u64, node: NodeId) -> Vote {
        Vote::new(term, node)
    }

    fn log(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(leadership(term, 2), index))
    }

    #[test]
    fn a_request_that_no_replica_could_send_is_rejected() {
        let vote_request = |term, node, last| {
            RaftRequest::Vote(Candidacy { vote: vote(term, node), last_log_id: last, is_transfer: false })
        };
        let append = |prev_log_id, leader_commit| {
            let vote = vote(5, 2);
            RaftRequest::Append(AppendEntries { vote, prev_log_id, entries: Vec::new(), leader_commit })
        };
        for (request, expected) in [
            (vote_request(5, 2, log(4, 100)), true),
            (vote_request(5, 2, None), true),
            (vote_request(5 + MAX_TERMS_AHEAD, 2, None), true),
            (vote_request(u64::MAX, 2, None), false),
            (vote_request(6 + MAX_TERMS_AHEAD, 2, None), false),
            (vote_request(5, 3, None), false),
            (vote_request(5, 2, log(6, 100)), false),
            (vote_request(5, 2, log(4, u64::MAX)), false),
            (append(log(5, 7), log(3, 6)), true),
            (append(log(5, u64::MAX), None), false),
            (append(None, log(5, u64::MAX)), false),
            (append(None, log(6, 1)), false),
        ] {
            assert_eq!(is_plausible(2, 5, &request), expected, "{request:?}");
        }
    }
}
