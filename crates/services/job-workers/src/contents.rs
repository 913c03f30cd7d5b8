//! Messages with what they ask and their answers.

use tollgate_jobs::MessageId;
use tollgate_jobs::query::{Found, FoundMessage, Query};
use tollgate_node::{JobError, Node};

/// Reads messages of a group, as far as they are there, in pages that fit between nodes.
///
/// # Errors
/// A group that does not answer.
pub async fn read_messages(node: &Node, group: u8, ids: &[MessageId]) -> Result<Vec<FoundMessage>, JobError> {
    let (mut messages, mut rest) = (Vec::new(), ids);
    while !rest.is_empty() {
        let Found::Messages(page) = node.query_jobs(group, Query::TheseMessages(rest.to_vec())).await? else { break };
        let Some(last) = page.last() else { break };
        let read = rest.iter().position(|id| *id == last.id).map_or(rest.len(), |place| place + 1);
        rest = &rest[read..];
        messages.extend(page);
    }
    Ok(messages)
}
