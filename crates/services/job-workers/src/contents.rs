//! Reads messages with their payloads and responses from a job group.

use tollgate_jobs::MessageId;
use tollgate_jobs::query::{Found, FoundMessage, MAX_PAGE, Query};
use tollgate_node::{JobError, Node};

/// Reads messages in pages that fit in a peer message. Skips missing ones.
///
/// # Errors
/// Fails if the job group is unavailable.
pub async fn read_messages(node: &Node, group: u8, ids: &[MessageId]) -> Result<Vec<FoundMessage>, JobError> {
    read_with(node, group, ids, |message| message).await
}

/// Like [`read_messages`], but converts each page before it reads the next.
pub(crate) async fn read_with<T>(
    node: &Node,
    group: u8,
    ids: &[MessageId],
    convert: impl Fn(FoundMessage) -> T,
) -> Result<Vec<T>, JobError> {
    let (mut messages, mut rest) = (Vec::new(), ids);
    while !rest.is_empty() {
        let Found::Messages(page) =
            node.jobs().query(group, Query::TheseMessages(rest[..rest.len().min(MAX_PAGE)].to_vec())).await?
        else {
            break;
        };
        let Some(last) = page.last() else { break };
        let read = rest.iter().position(|id| *id == last.id).map_or(rest.len(), |place| place + 1);
        rest = &rest[read..];
        messages.extend(page.into_iter().map(&convert));
    }
    Ok(messages)
}
