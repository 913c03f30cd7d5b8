//! Reads the messages of a batch page by page.

use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tollgate_jobs::query::{Found, FoundMessage, MAX_PAGE, Query};
use tollgate_jobs::{BatchId, Refusal};
use tollgate_node::Node;

use crate::error::JobRequestError;

/// Pages of messages with their contents, each of about 1 MiB. An error ends the stream.
pub(crate) type Pages = BoxStream<'static, Result<Vec<FoundMessage>, JobRequestError>>;

/// Reads from `indexes.start` to the end of a batch of `indexes.end` messages. Fails if the results expire or the
/// batch is deleted meanwhile, so that a partial download never looks complete.
pub(crate) fn pages(node: Arc<Node>, batch: BatchId, indexes: Range<u32>) -> Pages {
    let pages = stream::try_unfold((node, indexes), move |(node, indexes)| async move {
        if indexes.is_empty() {
            return Ok(None);
        }
        let query = Query::Messages { batch, after: indexes.start.checked_sub(1), most: MAX_PAGE, with_contents: true };
        let Found::Messages(page) = node.jobs().query(batch.group(), query).await? else {
            return Err(JobRequestError::from(Refusal::UnknownBatch));
        };
        if page.iter().any(|found| found.details.is_emptied) {
            return Err(Refusal::ResultsExpired.into());
        }
        let next = page.last().ok_or(Refusal::UnknownBatch)?.id.index + 1;
        Ok(Some((page, (node, next..indexes.end))))
    });
    pages.boxed()
}
